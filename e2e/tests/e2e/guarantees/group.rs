//! The Raft backend, without Kafka, neither loses nor duplicates an acknowledged command when members are
//! restarted, replaced, added or removed.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, bail, ensure};
use decree_e2e::client::history::{Change, ClientResult, Found, History};
use decree_e2e::client::{Client, Request};
use decree_e2e::fixtures::agents::{Agent, status_of};
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

pub(super) const ENGINE: &str = "tally";
pub(super) const VOTERS: usize = 3;
const CLIENTS: usize = 4;
const PACE: Duration = Duration::from_millis(50);
/// Applications delay one response by `HELD`, while `BEHIND` more commands are proposed.
const HELD: Duration = Duration::from_secs(15);
const BEHIND: usize = 20;
/// Maximum attempts. On a slow machine, the leader can change or the delay can expire too early.
const ROUNDS: usize = 5;
/// How long a client retries a request.
const PATIENCE: Duration = Duration::from_secs(300);
/// Time allowed for a group to become healthy after a membership change.
pub(super) const WHOLE: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn three_pods_become_three_voters_and_count_the_same() -> Result<()> {
    TestCluster::of_test()?.in_namespace("group", |namespace| {
        let service = start(namespace)?;
        let mut history = posts(&service, "first", 20);
        history.append(ordered_behind_slow_applications(namespace, &service)?);
        let unanswered = history.count(ClientResult::Refused) + history.count(ClientResult::Unknown);
        ensure!(unanswered == 0, "some posts were not acknowledged: {history:?}");
        let agents = namespace.wait_agents(ENGINE, VOTERS, WHOLE)?;
        judge(namespace, &agents, &history)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_leader_that_is_deleted_loses_nothing() -> Result<()> {
    TestCluster::of_test()?.in_namespace("group", |namespace| {
        let service = start(namespace)?;
        let history = under_load(&service, "leader", |progress| {
            for _ in 0..2 {
                progress.wait(20)?;
                let leader = leader(namespace)?.pod;
                namespace.delete_pod(&leader)?;
                whole(namespace, VOTERS, &BTreeSet::from([leader]))?;
            }
            progress.wait(20)
        })?;
        let agents = namespace.wait_agents(ENGINE, VOTERS, WHOLE)?;
        judge(namespace, &agents, &history)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_rollout_and_other_numbers_of_pods_need_no_hand() -> Result<()> {
    TestCluster::of_test()?.in_namespace("group", |namespace| {
        let service = start(namespace)?;
        let deployment = format!("deployment/{ENGINE}");
        let history = under_load(&service, "rollout", |progress| {
            let before = namespace.wait_agents(ENGINE, VOTERS, WHOLE)?;
            let gone: BTreeSet<String> = before.into_iter().map(|agent| agent.pod).collect();
            namespace.kubectl(&["rollout", "restart", &deployment])?;
            namespace.kubectl(&["rollout", "status", &deployment, "--timeout=300s"])?;
            whole(namespace, VOTERS, &gone)?;
            progress.wait(20)?;
            for pods in [5, VOTERS, 1, VOTERS] {
                namespace.kubectl(&["scale", &deployment, &format!("--replicas={pods}")])?;
                namespace.wait_agents(ENGINE, pods, WHOLE)?;
                whole(namespace, pods, &gone)?;
                progress.wait(20)?;
            }
            Ok(())
        })?;
        let agents = namespace.wait_agents(ENGINE, VOTERS, WHOLE)?;
        judge(namespace, &agents, &history)
    })
}

/// Checks that the same leader keeps committing commands while one command blocks every application.
fn ordered_behind_slow_applications(namespace: &Namespace, service: &Client) -> Result<History> {
    let mut history = History::default();
    for round in 1..=ROUNDS {
        let (posted, shown) = behind_slow_applications(namespace, service, round)?;
        history.append(posted);
        match shown {
            Ok(()) => return Ok(history),
            Err(why) => println!("round {round} was inconclusive: {why:#}"),
        }
    }
    bail!("in {ROUNDS} rounds no leader committed commands while the applications were blocked")
}

/// Runs one attempt. Returns the posts and whether the behavior was observed.
fn behind_slow_applications(
    namespace: &Namespace,
    service: &Client,
    round: usize,
) -> Result<(History, Result<()>)> {
    let leader = leader(namespace)?;
    let application = Client::new(format!("http://{}:{}", leader.address, manifests::COUNTER_PORT));
    let holds = || Ok::<_, anyhow::Error>(application.get_json("/health")?["holding"] == 1);
    let group = || Ok::<_, anyhow::Error>(leader.status()?["group"].take());
    let until = SystemTime::now() + HELD;
    let held = format!("/increment?hold-until={}", until.duration_since(UNIX_EPOCH)?.as_millis());
    std::thread::scope(|scope| {
        let send = |path: &str, token: String| {
            let (path, sent) = (path.to_owned(), token.clone());
            (token, scope.spawn(move || post_to(service, &path, &sent, PATIENCE).0))
        };
        let mut posted = vec![send(&held, format!("held-{round}"))];
        let before = namespace.wait("the application to delay a response", HELD, || {
            if holds()? { group().map(Some) } else { Ok(None) }
        });
        posted.extend((0..BEHIND).map(|n| send("/increment", format!("behind-{round}-{n}"))));
        let shown = before.and_then(|before| {
            let wanted = before["committed"].as_u64().context("find the commit position")? + BEHIND as u64;
            let after = namespace.wait("later commands to be committed", HELD, || {
                let now = group()?;
                ensure!(now["committed"].as_u64() >= Some(wanted), "{now}");
                Ok(Some(now))
            })?;
            ensure!(holds()?, "the application had already responded");
            ensure!(after["term"] == before["term"], "the term changed: {before}, {after}");
            Ok(())
        });
        let mut history = History::default();
        for (token, thread) in posted {
            let fate = thread.join().map_err(|_| anyhow!("a client panicked"))?;
            history.record(Change::Append { token }, fate);
        }
        Ok((history, shown))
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
    namespace.wait_agents(ENGINE, VOTERS, WHOLE)?;
    whole(namespace, VOTERS, &BTreeSet::new())?;
    namespace.service_client(ENGINE)
}

/// Waits until the group has `pods` members and the desired number of voters, with no member from `gone`.
pub(super) fn whole(namespace: &Namespace, pods: usize, gone: &BTreeSet<String>) -> Result<()> {
    let wanted = VOTERS.min(pods);
    namespace.wait(&format!("a group of {pods} with {wanted} voters"), WHOLE, || {
        let group = namespace.get_json("consensusgroup", ENGINE)?;
        let status = &group["status"];
        let members = status["members"].as_array().context("find members")?;
        let voters = members.iter().filter(|member| member["role"] == "Voter").count();
        let ids: BTreeSet<&str> = members.iter().filter_map(|member| member["id"].as_str()).collect();
        let stale = members.iter().any(|member| gone.contains(member["pod"].as_str().unwrap_or_default()));
        ensure!(ids.len() == members.len(), "duplicate member ID: {status}");
        ensure!(voters <= VOTERS, "{voters} voters: {status}");
        let is = |condition, value| status_of(&group, condition) == Some(value);
        let rests = is("Ready", "True") && is("Quorum", "True") && status_of(&group, "Reconciling").is_none();
        ensure!(members.len() == pods && voters == wanted && !stale && rests, "{status}");
        Ok(Some(()))
    })
}

/// The current leader according to the sidecars, because the group's status lags.
pub(super) fn leader(namespace: &Namespace) -> Result<Agent> {
    namespace.wait("a leader", WHOLE, || Agent::of_pod(&namespace.leading_pod(ENGINE)?).map(Some))
}

fn post(service: &Client, token: &str, patience: Duration) -> (ClientResult, Duration) {
    post_to(service, "/increment", token, patience)
}

fn post_to(service: &Client, path: &str, token: &str, patience: Duration) -> (ClientResult, Duration) {
    let request = Request::post_token(path, token);
    let start = Instant::now();
    (service.send_until_answered(&request, patience).fate(), start.elapsed())
}

pub(super) fn posts(service: &Client, name: &str, count: usize) -> History {
    let mut history = History::default();
    for number in 0..count {
        let token = format!("{name}-{number}");
        let (fate, _) = post(service, &token, PATIENCE);
        history.record(Change::Append { token }, fate);
    }
    history
}

/// The number of acknowledged posts.
pub(super) struct Progress(AtomicUsize);

impl Progress {
    /// Waits for `more` further acknowledgments.
    pub(super) fn wait(&self, more: usize) -> Result<()> {
        let wanted = self.0.load(Ordering::SeqCst) + more;
        decree_e2e::util::wait::until(format!("{more} more posts"), PATIENCE, || {
            let now = self.0.load(Ordering::SeqCst);
            if now >= wanted { Ok(Some(())) } else { Err(anyhow!("{now} of {wanted}")) }
        })
    }
}

/// Posts continuously while `happens` runs, and fails unless every post is acknowledged.
pub(super) fn under_load(
    service: &Client,
    name: &str,
    happens: impl FnOnce(&Progress) -> Result<()>,
) -> Result<History> {
    let history = loaded(service, name, PATIENCE, happens)?;
    let unanswered = history.count(ClientResult::Refused) + history.count(ClientResult::Unknown);
    ensure!(unanswered == 0, "some posts were not acknowledged");
    Ok(history)
}

/// Posts continuously while `happens` runs. Clients retry each post for up to `patience`.
pub(super) fn loaded(
    service: &Client,
    name: &str,
    patience: Duration,
    happens: impl FnOnce(&Progress) -> Result<()>,
) -> Result<History> {
    let (over, progress) = (AtomicBool::new(false), Progress(AtomicUsize::new(0)));
    let write = |client: usize| {
        let (mut history, mut slowest) = (History::default(), Duration::ZERO);
        for number in 0.. {
            if over.load(Ordering::SeqCst) {
                break;
            }
            let token = format!("{name}-{client}-{number}");
            let (fate, took) = post(service, &token, patience);
            slowest = slowest.max(took);
            if fate == ClientResult::Acknowledged {
                progress.0.fetch_add(1, Ordering::SeqCst);
            }
            history.record(Change::Append { token }, fate);
            std::thread::sleep(PACE);
        }
        (history, slowest)
    };
    let (happened, written) = std::thread::scope(|scope| {
        let write = &write;
        let threads: Vec<_> = (0..CLIENTS).map(|client| scope.spawn(move || write(client))).collect();
        let happened = happens(&progress);
        over.store(true, Ordering::SeqCst);
        let written =
            threads.into_iter().map(|thread| thread.join().map_err(|_| anyhow!("a client panicked")));
        (happened, written.collect::<Result<Vec<_>>>())
    });
    let (mut history, mut slowest) = (History::default(), Duration::ZERO);
    for (one, slow) in written? {
        history.append(one);
        slowest = slowest.max(slow);
    }
    let (acknowledged, unknown) =
        (history.count(ClientResult::Acknowledged), history.count(ClientResult::Unknown));
    println!("{name}: {acknowledged} acknowledged, {unknown} unknown, the slowest took {slowest:?}");
    happened?;
    Ok(history)
}

/// The tokens in an agent's application, in order.
pub(super) fn tokens(agent: &Agent) -> Result<Vec<String>> {
    let own = Client::new(format!("http://{}:{}", agent.address, manifests::COUNTER_PORT));
    let tokens: Vec<Value> = serde_json::from_value(own.get_json("/tokens")?)?;
    Ok(tokens.iter().filter_map(|token| token.as_str().map(str::to_owned)).collect())
}

/// Checks that every pod has each acknowledged post once, in the same order.
pub(super) fn judge(namespace: &Namespace, agents: &[Agent], history: &History) -> Result<()> {
    namespace.wait_equal_digests(agents, Duration::from_secs(60))?;
    let mut first: Option<Vec<String>> = None;
    for agent in agents {
        let tokens = tokens(agent)?;
        let found = Found { tokens: tokens.clone(), ..Found::default() };
        let contradictions = history.contradictions(&found);
        ensure!(contradictions.is_empty(), "{}: {}", agent.pod, contradictions.join("\n"));
        println!("{}: {} tokens", agent.pod, tokens.len());
        let first = first.get_or_insert_with(|| tokens.clone());
        ensure!(*first == tokens, "{} has a different order than the first agent", agent.pod);
    }
    Ok(())
}
