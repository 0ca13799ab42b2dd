//! An application ends up with each acknowledged command exactly once, while its containers,
//! sidecars and pods are killed.
//!
//! `DECREE_LONG=1` raises the number of faults to 50 containers, 50 sidecars and 10 pods.

mod application;
mod clients;
mod faults;
mod watch;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use decree_e2e::checkers::fold::Fold;
use decree_e2e::client::history::ClientResult;
use decree_e2e::fixtures::agents::{Agent, is_serving};
use decree_e2e::test_run::short_or_long;
use decree_e2e::util::random::{SeededRng, seed};
use decree_e2e::util::threads::join;
use decree_e2e::{Namespace, TestCluster};
use serde_json::Value;

use application::{AGENTS, Application, Backend, COMMANDS_PER_SNAPSHOT};
use clients::{Load, Posted};
use faults::{Fault, FaultCounts, Injector};
use watch::{InDoubtDelivery, Resolution, Watch};

const ENGINE: &str = "tally";
const POSTS: usize = 2000;
const SHORT: FaultCounts = FaultCounts { containers: 6, sidecars: 6, pods: 2 };
const LONG: FaultCounts = FaultCounts { containers: 50, sidecars: 50, pods: 10 };
/// Time allowed after the last fault for all agents to serve again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(300);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_in_memory_counter_applies_each_command_once_despite_kills() -> Result<()> {
    let in_doubt = run_with_faults(Application::CounterInMemory, false)?;
    ensure!(!in_doubt.is_empty(), "no delivery was in doubt, so nothing was tested");
    Ok(())
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_on_disk_counter_applies_each_command_once_despite_kills() -> Result<()> {
    let in_doubt = run_with_faults(Application::CounterOnDisk, false)?;
    ensure!(!in_doubt.is_empty(), "no delivery was in doubt, so nothing was tested");
    Ok(())
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_counter_with_http_snapshots_applies_each_command_once_despite_kills() -> Result<()> {
    run_with_faults(Application::CounterInMemory, true).map(drop)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_counter_with_volume_snapshots_applies_each_command_once_despite_kills() -> Result<()> {
    run_with_faults(Application::CounterOnDisk, true).map(drop)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn opa_with_command_snapshots_applies_each_command_once_despite_kills() -> Result<()> {
    run_with_faults(Application::Opa, true).map(drop)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn batches_from_kafka_apply_each_command_once_despite_kills() -> Result<()> {
    let in_doubt = run_with_faults(Application::BatchingCounter(Backend::Kafka), false)?;
    ensure!(!in_doubt.is_empty(), "no delivery was in doubt, so nothing was tested");
    Ok(())
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn batches_from_raft_apply_each_command_once_despite_kills() -> Result<()> {
    let in_doubt = run_with_faults(Application::BatchingCounter(Backend::Raft), false)?;
    ensure!(!in_doubt.is_empty(), "no delivery was in doubt, so nothing was tested");
    Ok(())
}

fn fault_counts(application: Application) -> FaultCounts {
    let fault_counts = short_or_long(SHORT, LONG);
    // Two pods in quick succession would take the group's majority with them.
    if application.uses_raft() { FaultCounts { pods: 1, ..fault_counts } } else { fault_counts }
}

fn run_with_faults(application: Application, snapshots: bool) -> Result<Vec<InDoubtDelivery>> {
    TestCluster::of_test()?.in_namespace("once", |namespace| {
        let service = application.start(namespace, ENGINE, snapshots)?;
        let seed = seed();
        let fault_counts = fault_counts(application);
        let start = Instant::now();
        println!("{application:?}: seed {seed}, {fault_counts:?}");
        let load = Load::new(application, &service, seed, POSTS);
        let watch = Watch::new(namespace, ENGINE);
        let mut injector = Injector { namespace, engine: ENGINE, application, rng: SeededRng::new(seed) };

        let (run, verified) = std::thread::scope(|scope| {
            scope.spawn(|| watch.run());
            let clients = load.start(scope);
            let first = if snapshots { post_until_snapshot(namespace, &load) } else { Ok(0) };
            let faults = first.and_then(|first| injector.run(fault_counts, &load, first..POSTS));
            load.stop();
            let posted = clients.into_iter().map(join);
            let posted = posted.collect::<Result<Vec<_>>>();
            let run =
                faults.and_then(|faults| Ok((faults, posted?.into_iter().flatten().collect::<Vec<_>>())));
            let verified = run.as_ref().map(|(_, posted)| verify(namespace, application, posted));
            let verified = verified.unwrap_or(Ok(()));
            watch.stop();
            (run, verified)
        });
        let (faults, posted) = run?;
        let in_doubt = report(&faults, &posted, &watch, start)?;
        verified?;
        let status = namespace.get_json("decisionengine", ENGINE)?["status"].take();
        ensure!(status["snapshots"].is_array() == snapshots, "{status}");
        watch.ensure_never_diverged()?;
        Ok(in_doubt)
    })
}

/// Waits for a snapshot that the agents can restore after a fault, and returns the number of posts that it took.
///
/// Killing the agent that takes a snapshot delays the next attempt by 15 s, so the faults can prevent every later one.
fn post_until_snapshot(namespace: &Namespace, load: &Load<'_>) -> Result<usize> {
    load.release(COMMANDS_PER_SNAPSHOT);
    namespace.wait("the first snapshot", RECOVERY_TIMEOUT, || {
        let status = namespace.get_json("decisionengine", ENGINE)?["status"].take();
        ensure!(status["snapshots"].is_array(), "{status}");
        Ok(Some(COMMANDS_PER_SNAPSHOT))
    })
}

/// Waits until all agents are ready and have the same digest, and returns them with it.
///
/// A pod's `Ready` condition lags behind a fault, so a pod that has it may yet be restarted or replaced.
fn wait_recovered(namespace: &Namespace) -> Result<(Vec<Agent>, Value)> {
    namespace.wait("all agents to recover", RECOVERY_TIMEOUT, || {
        let pods = namespace.agent_pods(ENGINE)?;
        let serving = pods.iter().filter(|pod| is_serving(pod)).count();
        ensure!(serving == AGENTS && pods.len() == AGENTS, "{serving} of {} pods serve", pods.len());
        let agents = pods.iter().map(Agent::of_pod).collect::<Result<Vec<_>>>()?;
        let statuses = agents.iter().map(Agent::status).collect::<Result<Vec<_>>>()?;
        let digest = &statuses[0]["replica"]["digest"];
        let has_recovered =
            |status: &Value| status["ready"] == true && status["replica"]["digest"] == *digest;
        ensure!(digest.is_object() && statuses.iter().all(has_recovered), "{statuses:?}");
        Ok(Some((agents, digest.clone())))
    })
}

/// Checks that every agent's state equals a fold over the log, which contains each acknowledged post once.
fn verify(namespace: &Namespace, application: Application, posted: &[Posted]) -> Result<()> {
    let (agents, digest) = wait_recovered(namespace)?;
    let expected: Vec<String> = if application.uses_raft() {
        // No independent tool reads that log, so one agent's order is the reference.
        application.tokens(&agents[0])?
    } else {
        let fold = Fold::of_topic(namespace.cluster(), &namespace.log_topic(ENGINE))?;
        println!(
            "the log has {} commands and {} repeats; digest {digest}",
            fold.commands.len(),
            fold.duplicates
        );
        fold.commands.iter().filter_map(|command| application.token(command)).collect()
    };
    if let Application::BatchingCounter(_) = application {
        let sizes =
            agents.iter().map(|agent| application.largest_batch(agent)).collect::<Result<Vec<_>>>()?;
        ensure!(
            sizes.iter().any(|size| *size > 1) && sizes.iter().all(|size| *size <= 50),
            "batches: {sizes:?}"
        );
    }

    ensure_posted_once(&expected, posted)?;
    for agent in &agents {
        let tokens = application.tokens(agent)?;
        let differ = tokens.iter().zip(&expected).position(|(one, other)| one != other);
        ensure!(
            differ.is_none() && tokens.len() == expected.len(),
            "{} has {} tokens where the log has {}; the first that differs is {differ:?}",
            agent.pod,
            tokens.len(),
            expected.len()
        );
        println!("{}: {} tokens, equal to the log", agent.pod, tokens.len());
    }
    namespace.wait_reported_digests_equal(ENGINE, Duration::from_secs(60))
}

fn ensure_posted_once(expected: &[String], posted: &[Posted]) -> Result<()> {
    let mut times: BTreeMap<&str, usize> = BTreeMap::new();
    for token in expected {
        *times.entry(token).or_default() += 1;
    }
    for post in posted {
        let times = times.remove(post.token.as_str()).unwrap_or(0);
        match post.result {
            ClientResult::Acknowledged => {
                ensure!(times == 1, "{} was acknowledged and appears {times} times", post.token)
            }
            ClientResult::Refused => bail!("{} was refused: {}", post.token, post.last),
            ClientResult::Unknown => bail!("{} got no response: {}", post.token, post.last),
        }
    }
    ensure!(times.is_empty(), "tokens that no client posted: {times:?}");
    ensure!(posted.len() == POSTS, "{} of {POSTS} were posted", posted.len());
    Ok(())
}

fn report(
    faults: &[Fault],
    posted: &[Posted],
    watch: &Watch<'_>,
    start: Instant,
) -> Result<Vec<InDoubtDelivery>> {
    let repeated = posted.iter().filter(|post| post.attempts > 1).count();
    let slowest = posted.iter().map(|post| post.took).max().context("find a post")?;
    println!(
        "{} faults and {} posts in {:.0} s; {repeated} posts were sent more than once, the slowest took {:.1} s",
        faults.len(),
        posted.len(),
        start.elapsed().as_secs_f64(),
        slowest.as_secs_f64()
    );
    let in_doubt = watch.in_doubt(faults)?;
    println!("{} deliveries were in doubt:", in_doubt.len());
    let mut kinds: BTreeMap<Resolution, Vec<&InDoubtDelivery>> = BTreeMap::new();
    for delivery in &in_doubt {
        kinds.entry(delivery.resolution).or_default().push(delivery);
    }
    for (resolution, in_doubt) in kinds {
        let longest =
            in_doubt.iter().max_by_key(|delivery| delivery.took).context("find an in-doubt delivery")?;
        println!(
            "  {}: {resolution}; the longest took {:.1} s, in {}",
            in_doubt.len(),
            longest.took.as_secs_f64(),
            longest.pod
        );
    }
    Ok(in_doubt)
}
