//! Repeated rollouts under load with operator kills, followed by a drain of the leader's node.
//!
//! No acknowledged command is lost, the voter count never exceeds the limit, no member ID is reused, and a
//! quorum of voters always holds every committed entry. New pods get certificates from a different CA than
//! the members that they join.
//!
//! The test runs two rollouts, or ten with `DECREE_LONG=1`. The `failover` benchmark measures how long clients
//! wait when a pod is deleted.

mod rotation;
mod watch;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::client::Client;
use decree_e2e::client::history::{Change, ClientResult, History, ObservedState};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::manifests;
use decree_e2e::test_run::short_or_long;
use decree_e2e::util::random::{SeededRng, seed};
use decree_e2e::workload::posting::{Posted, Posting, Tally};
use decree_e2e::{Namespace, install};
use serde_json::{Value, json};

use super::{operator, repair};
use rotation::NextCa;
use watch::Watch;

const ENGINE: &str = "tally";
const AGENTS: usize = 3;
const SHORT: u64 = 2;
const LONG: u64 = 10;
const GROUP_TIMEOUT: Duration = Duration::from_secs(300);
const PROGRESS_COMMANDS: usize = 20;
/// The operator is killed at a random time within this window after a rollout starts.
const KILL_WINDOW_MS: u64 = 15_000;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn rollouts_with_operator_kills_and_a_drain_lose_no_command() -> Result<()> {
    repair::in_namespace("rollouts", |namespace| {
        let seed = seed();
        let times = short_or_long(SHORT, LONG);
        println!("seed {seed}: {times} rollouts");
        let next = NextCa::announce(namespace.cluster())?;
        let service = start(namespace)?;
        let posting = Posting {
            service: &service,
            path: "/increment",
            name: "rollouts",
            clients: 4,
            pace: Duration::from_millis(50),
            retry_timeout: Duration::from_secs(120),
        };
        let watch = Watch::new(namespace, ENGINE, AGENTS);
        let mut rng = SeededRng::new(seed);
        let (rolled, posted) = watch.during(|| {
            posting.during(|tally| {
                next.activate(namespace.cluster())?;
                (1..=times).try_for_each(|n| roll(namespace, &mut rng, n, tally))?;
                drain(namespace, tally)
            })
        })?;
        let () = rolled;
        let observations = watch.observations()?;
        println!(
            "{} acknowledged, the slowest took {:.1?}; {observations}",
            posted.acknowledged.len(),
            posted.slowest
        );
        posted.ensure_all_acknowledged()?;
        let agents = namespace.wait_agents(ENGINE, AGENTS, GROUP_TIMEOUT)?;
        namespace.wait_equal_digests(&agents, Duration::from_secs(60))?;
        agents.iter().try_for_each(|agent| ensure_applied_once(agent, &posted))
    })
}

fn start(namespace: &Namespace) -> Result<Client> {
    let mut pods = manifests::counters(ENGINE, AGENTS);
    pods["spec"]["strategy"]["rollingUpdate"] = json!({"maxSurge": 1, "maxUnavailable": 0});
    namespace.apply_counter_group(ENGINE, AGENTS, &pods)?;
    namespace.wait_group(ENGINE, AGENTS, AGENTS, GROUP_TIMEOUT)?;
    let service = format!("http://{}", namespace.service_address(ENGINE)?);
    // A short timeout makes requests to a deleted pod retry quickly.
    Ok(Client::with_timeout(service, Duration::from_secs(2)))
}

/// Runs one rollout, during which either all operator replicas are killed or the leading one is deleted.
fn roll(namespace: &Namespace, rng: &mut SeededRng, number: u64, tally: &Tally) -> Result<()> {
    let cluster = namespace.cluster();
    let deployment = format!("deployment/{ENGINE}");
    tally.wait_more(PROGRESS_COMMANDS, Duration::from_secs(60))?;
    let started = std::time::Instant::now();
    namespace.restart(&deployment)?;
    std::thread::sleep(Duration::from_millis(rng.below(KILL_WINDOW_MS)));
    let lost = if number % 2 == 1 {
        operator::kill(cluster)?;
        None
    } else {
        Some(operator::lose_leader(cluster)?)
    };
    namespace.wait_rollout(&deployment)?;
    namespace.wait_group(ENGINE, AGENTS, AGENTS, GROUP_TIMEOUT)?;
    let what = match lost {
        None => "all operators were killed".to_owned(),
        Some(lost) => {
            // The group may recover first, because a Lease outlasts its holder.
            let leader = namespace.wait("another operator to lead", Duration::from_secs(60), || {
                let leader = install::leader(cluster)?;
                Ok((leader != lost).then_some(leader))
            })?;
            format!("{leader} took over from {lost}")
        }
    };
    println!("rollout {number} took {:.1?}; {what}", started.elapsed());
    Ok(())
}

/// Drains the node of the group's leader, then uncordons it.
fn drain(namespace: &Namespace, tally: &Tally) -> Result<()> {
    let cluster = namespace.cluster();
    let started = std::time::Instant::now();
    let leader = namespace.wait("a leader", GROUP_TIMEOUT, || namespace.leader_pod(ENGINE).map(Some))?;
    let node = leader["spec"]["nodeName"].as_str().context("find the leader's node")?;
    cluster.kubectl(&["drain", node, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=180s"])?;
    namespace.wait_group(ENGINE, AGENTS, AGENTS, GROUP_TIMEOUT)?;
    let remaining = namespace.agent_pods(ENGINE)?;
    ensure!(remaining.iter().all(|pod| pod["spec"]["nodeName"] != node), "an agent is still on {node}");
    println!("{node} was drained and the group recovered after {:.1?}", started.elapsed());
    cluster.kubectl(&["uncordon", node])?;
    tally.wait_more(PROGRESS_COMMANDS, Duration::from_secs(60))
}

fn ensure_applied_once(agent: &Agent, posted: &Posted) -> Result<()> {
    let application = agent.application(manifests::COUNTER_PORT);
    let bodies: Vec<String> = serde_json::from_value(application.get_json("/tokens")?)?;
    let token = |body: &String| {
        let body: Value = serde_json::from_str(body).with_context(|| format!("parse {body:?}"))?;
        body["token"].as_str().map(str::to_owned).with_context(|| format!("find a token in {body}"))
    };
    let tokens = bodies.iter().map(token).collect::<Result<Vec<_>>>()?;
    let mut history = History::default();
    for id in &posted.acknowledged {
        history.record(Change::Append { token: id.clone() }, ClientResult::Acknowledged);
    }
    let contradictions = history.contradictions(&ObservedState { tokens, ..ObservedState::default() });
    ensure!(contradictions.is_empty(), "{}: {}", agent.pod, contradictions.join("\n"));
    Ok(())
}
