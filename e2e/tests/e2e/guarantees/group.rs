//! The Raft backend, without Kafka, neither loses nor duplicates an acknowledged command when members are
//! restarted, replaced, added or removed.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, bail, ensure};
use decree_e2e::client::history::{Change, ClientResult, History, ObservedState};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::{Agent, status_of};
use decree_e2e::fixtures::manifests;
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

pub(super) const ENGINE: &str = "tally";
pub(super) const VOTERS: usize = 3;
const CLIENTS: usize = 4;
const PACE: Duration = Duration::from_millis(50);
/// Applications delay one response by `RESPONSE_DELAY`, while `LATER_COMMANDS` more commands are proposed.
const RESPONSE_DELAY: Duration = Duration::from_secs(15);
const LATER_COMMANDS: usize = 20;
/// Maximum attempts. On a slow machine, the leader can change or the delay can expire too early.
const ROUNDS: usize = 5;
/// How long a client retries a request.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
/// Time allowed for a group to become healthy after a membership change.
pub(super) const GROUP_TIMEOUT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn three_pods_become_three_voters_and_apply_the_same_commands() -> Result<()> {
    TestCluster::of_test()?.in_namespace("group", |namespace| {
        let service = start(namespace)?;
        let mut history = posts(&service, "first", 20);
        history.append(commit_while_applications_block(namespace, &service)?);
        let failed = history.count(ClientResult::Refused) + history.count(ClientResult::Unknown);
        ensure!(failed == 0, "some posts were not acknowledged: {history:?}");
        let agents = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
        verify(namespace, &agents, &history)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn deleting_the_leader_under_load_loses_no_command() -> Result<()> {
    TestCluster::of_test()?.in_namespace("group", |namespace| {
        let service = start(namespace)?;
        let history = under_load(&service, "leader", |progress| {
            for _ in 0..2 {
                progress.wait(20)?;
                let leader = leader(namespace)?.pod;
                namespace.delete_pod(&leader)?;
                wait_healthy(namespace, VOTERS, &BTreeSet::from([leader]))?;
            }
            progress.wait(20)
        })?;
        let agents = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
        verify(namespace, &agents, &history)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn membership_follows_a_rollout_and_scaling_without_losing_commands() -> Result<()> {
    TestCluster::of_test()?.in_namespace("group", |namespace| {
        let service = start(namespace)?;
        let deployment = format!("deployment/{ENGINE}");
        let history = under_load(&service, "rollout", |progress| {
            let before = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
            let gone: BTreeSet<String> = before.into_iter().map(|agent| agent.pod).collect();
            namespace.restart(&deployment)?;
            namespace.wait_rollout(&deployment)?;
            wait_healthy(namespace, VOTERS, &gone)?;
            progress.wait(20)?;
            for pods in [5, VOTERS, 1, VOTERS] {
                namespace.scale(&deployment, pods)?;
                namespace.wait_agents(ENGINE, pods, GROUP_TIMEOUT)?;
                wait_healthy(namespace, pods, &gone)?;
                progress.wait(20)?;
            }
            Ok(())
        })?;
        let agents = namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
        verify(namespace, &agents, &history)
    })
}

/// Checks that the same leader keeps committing commands while one command blocks every application.
fn commit_while_applications_block(namespace: &Namespace, service: &Client) -> Result<History> {
    let mut history = History::default();
    for round in 1..=ROUNDS {
        let (posted, observed) = try_commit_while_applications_block(namespace, service, round)?;
        history.append(posted);
        match observed {
            Ok(()) => return Ok(history),
            Err(error) => println!("round {round} was inconclusive: {error:#}"),
        }
    }
    bail!("in {ROUNDS} rounds no leader committed commands while the applications were blocked")
}

/// Runs one attempt. Returns the posts and whether the behavior was observed.
fn try_commit_while_applications_block(
    namespace: &Namespace,
    service: &Client,
    round: usize,
) -> Result<(History, Result<()>)> {
    let leader = leader(namespace)?;
    let application = leader.application(manifests::COUNTER_PORT);
    let is_delaying = || Ok::<_, anyhow::Error>(application.get_json("/health")?["holding"] == 1);
    let group = || Ok::<_, anyhow::Error>(leader.status()?["group"].take());
    let until = SystemTime::now() + RESPONSE_DELAY;
    let delayed_path = format!("/increment?hold-until={}", until.duration_since(UNIX_EPOCH)?.as_millis());
    std::thread::scope(|scope| {
        let send = |path: &str, token: String| {
            let path = path.to_owned();
            let sent = token.clone();
            (token, scope.spawn(move || post_to(service, &path, &sent, RETRY_TIMEOUT).0))
        };
        let mut posted = vec![send(&delayed_path, format!("held-{round}"))];
        let before = namespace.wait("the application to delay a response", RESPONSE_DELAY, || {
            if is_delaying()? { group().map(Some) } else { Ok(None) }
        });
        posted.extend((0..LATER_COMMANDS).map(|n| send("/increment", format!("behind-{round}-{n}"))));
        let observed = before.and_then(|before| {
            let wanted =
                before["committed"].as_u64().context("find the commit position")? + LATER_COMMANDS as u64;
            let after = namespace.wait("later commands to be committed", RESPONSE_DELAY, || {
                let now = group()?;
                ensure!(now["committed"].as_u64() >= Some(wanted), "{now}");
                Ok(Some(now))
            })?;
            ensure!(is_delaying()?, "the application had already responded");
            ensure!(after["term"] == before["term"], "the term changed: {before}, {after}");
            Ok(())
        });
        let mut history = History::default();
        for (token, thread) in posted {
            let result = join(thread)?;
            history.record(Change::Append { token }, result);
        }
        Ok((history, observed))
    })
}

/// Creates the engine, group and pods, waits until all are voters, and returns a client for the engine's
/// Service.
pub(super) fn start(namespace: &Namespace) -> Result<Client> {
    let mut pods = manifests::counters(ENGINE, VOTERS);
    pods["spec"]["strategy"]["rollingUpdate"] = json!({"maxSurge": 1, "maxUnavailable": 0});
    start_with(namespace, &pods)
}

/// Like [`start`], with another workload.
pub(super) fn start_with(namespace: &Namespace, pods: &Value) -> Result<Client> {
    namespace.apply_counter_group(ENGINE, VOTERS, pods)?;
    namespace.wait_agents(ENGINE, VOTERS, GROUP_TIMEOUT)?;
    wait_healthy(namespace, VOTERS, &BTreeSet::new())?;
    namespace.service_client(ENGINE)
}

/// Waits until the group has `pods` members and the desired number of voters, with no member from `gone`.
pub(super) fn wait_healthy(namespace: &Namespace, pods: usize, gone: &BTreeSet<String>) -> Result<()> {
    let wanted = VOTERS.min(pods);
    namespace.wait(&format!("a group of {pods} with {wanted} voters"), GROUP_TIMEOUT, || {
        let group = namespace.get_json("consensusgroup", ENGINE)?;
        let status = &group["status"];
        let members = status["members"].as_array().context("find members")?;
        let voters = members.iter().filter(|member| member["role"] == "Voter").count();
        let ids: BTreeSet<&str> = members.iter().filter_map(|member| member["id"].as_str()).collect();
        let stale = members.iter().any(|member| gone.contains(member["pod"].as_str().unwrap_or_default()));
        ensure!(ids.len() == members.len(), "duplicate member ID: {status}");
        ensure!(voters <= VOTERS, "{voters} voters: {status}");
        let is = |condition, value| status_of(&group, condition) == Some(value);
        let is_settled =
            is("Ready", "True") && is("Quorum", "True") && status_of(&group, "Reconciling").is_none();
        ensure!(members.len() == pods && voters == wanted && !stale && is_settled, "{status}");
        Ok(Some(()))
    })
}

/// The current leader according to the sidecars, because the group's status lags.
pub(super) fn leader(namespace: &Namespace) -> Result<Agent> {
    namespace.wait("a leader", GROUP_TIMEOUT, || Agent::of_pod(&namespace.leader_pod(ENGINE)?).map(Some))
}

fn post(service: &Client, token: &str, retry_timeout: Duration) -> (ClientResult, Duration) {
    post_to(service, "/increment", token, retry_timeout)
}

fn post_to(service: &Client, path: &str, token: &str, retry_timeout: Duration) -> (ClientResult, Duration) {
    let request = Request::post_token(path, token);
    let start = Instant::now();
    (service.send_with_retries(&request, retry_timeout).result(), start.elapsed())
}

pub(super) fn posts(service: &Client, name: &str, count: usize) -> History {
    let mut history = History::default();
    for number in 0..count {
        let token = format!("{name}-{number}");
        let (result, _) = post(service, &token, RETRY_TIMEOUT);
        history.record(Change::Append { token }, result);
    }
    history
}

/// The number of acknowledged posts.
pub(super) struct Progress(AtomicUsize);

impl Progress {
    /// Waits for `more` further acknowledgments.
    pub(super) fn wait(&self, more: usize) -> Result<()> {
        let wanted = self.0.load(Ordering::SeqCst) + more;
        decree_e2e::util::wait::until(format!("{more} more posts"), RETRY_TIMEOUT, || {
            let now = self.0.load(Ordering::SeqCst);
            if now >= wanted { Ok(Some(())) } else { Err(anyhow!("{now} of {wanted}")) }
        })
    }
}

/// Posts continuously while `work` runs, and fails unless every post is acknowledged.
pub(super) fn under_load(
    service: &Client,
    name: &str,
    work: impl FnOnce(&Progress) -> Result<()>,
) -> Result<History> {
    let history = with_load(service, name, RETRY_TIMEOUT, work)?;
    let failed = history.count(ClientResult::Refused) + history.count(ClientResult::Unknown);
    ensure!(failed == 0, "some posts were not acknowledged");
    Ok(history)
}

/// Posts continuously while `work` runs. Clients retry each post for up to `retry_timeout`.
pub(super) fn with_load(
    service: &Client,
    name: &str,
    retry_timeout: Duration,
    work: impl FnOnce(&Progress) -> Result<()>,
) -> Result<History> {
    let stop = AtomicBool::new(false);
    let progress = Progress(AtomicUsize::new(0));
    let write = |client: usize| {
        let mut history = History::default();
        let mut slowest = Duration::ZERO;
        for number in 0.. {
            if stop.load(Ordering::SeqCst) {
                break;
            }
            let token = format!("{name}-{client}-{number}");
            let (result, took) = post(service, &token, retry_timeout);
            slowest = slowest.max(took);
            if result == ClientResult::Acknowledged {
                progress.0.fetch_add(1, Ordering::SeqCst);
            }
            history.record(Change::Append { token }, result);
            std::thread::sleep(PACE);
        }
        (history, slowest)
    };
    let (work_result, written) = std::thread::scope(|scope| {
        let write = &write;
        let threads: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || write(client))).collect();
        let work_result = stop_after(&stop, || work(&progress));
        let written = threads.into_iter().map(join);
        (work_result, written.collect::<Result<Vec<_>>>())
    });
    let mut history = History::default();
    let mut slowest = Duration::ZERO;
    for (one, slow) in written? {
        history.append(one);
        slowest = slowest.max(slow);
    }
    let acknowledged = history.count(ClientResult::Acknowledged);
    let unknown = history.count(ClientResult::Unknown);
    println!("{name}: {acknowledged} acknowledged, {unknown} unknown, the slowest took {slowest:?}");
    work_result?;
    Ok(history)
}

/// The tokens in an agent's application, in order.
pub(super) fn tokens(agent: &Agent) -> Result<Vec<String>> {
    let application = agent.application(manifests::COUNTER_PORT);
    let tokens: Vec<Value> = serde_json::from_value(application.get_json("/tokens")?)?;
    Ok(tokens.iter().filter_map(|token| token.as_str().map(str::to_owned)).collect())
}

/// Checks that every pod has each acknowledged post once, in the same order.
pub(super) fn verify(namespace: &Namespace, agents: &[Agent], history: &History) -> Result<()> {
    namespace.wait_equal_digests(agents, Duration::from_secs(60))?;
    let mut first: Option<Vec<String>> = None;
    for agent in agents {
        let tokens = tokens(agent)?;
        let found = ObservedState { tokens: tokens.clone(), ..ObservedState::default() };
        let contradictions = history.contradictions(&found);
        ensure!(contradictions.is_empty(), "{}: {}", agent.pod, contradictions.join("\n"));
        println!("{}: {} tokens", agent.pod, tokens.len());
        let first = first.get_or_insert_with(|| tokens.clone());
        ensure!(*first == tokens, "{} has a different order than the first agent", agent.pod);
    }
    Ok(())
}
