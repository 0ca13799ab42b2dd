//! Continuously checks a group's membership as its leader reports it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::util::threads::stop_after;
use parking_lot::Mutex;
use serde_json::Value;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Observations of one group.
#[derive(Debug)]
pub(crate) struct Watch<'a> {
    namespace: &'a Namespace,
    engine: &'a str,
    voters: usize,
    observations: Mutex<Observations>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Observations {
    /// The number of polls in which the leader knew its followers' progress.
    polls: usize,
    max_voters: usize,
    leader_changes: usize,
    last_leader: u64,
    term: u64,
    /// The commit position when this term's leader was first observed.
    elected_at: u64,
    /// The commit position at the previous poll.
    committed: u64,
    /// Whether fewer than a quorum held that position at the last poll.
    below_quorum: bool,
    /// The pod of every member ID seen so far.
    pods: BTreeMap<u64, String>,
    violations: Vec<String>,
}

impl fmt::Display for Observations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { polls, max_voters, leader_changes, pods, .. } = self;
        let members = pods.len();
        write!(
            f,
            "{polls} polls: at most {max_voters} voters, {members} members, {leader_changes} leader changes"
        )
    }
}

impl<'a> Watch<'a> {
    pub(crate) fn new(namespace: &'a Namespace, engine: &'a str, voters: usize) -> Self {
        Self { namespace, engine, voters, observations: Mutex::default() }
    }

    /// Polls while `work` runs.
    pub(crate) fn during<T>(&self, work: impl FnOnce() -> T) -> T {
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !stop.load(Ordering::SeqCst) {
                    self.poll();
                    std::thread::sleep(POLL_INTERVAL);
                }
            });
            stop_after(&stop, work)
        })
    }

    /// Returns the observations, or fails if an invariant was ever violated.
    pub(crate) fn observations(&self) -> Result<Observations> {
        let observations = self.observations.lock().clone();
        ensure!(observations.violations.is_empty(), "{}", observations.violations.join("\n"));
        ensure!(observations.polls > 0, "no leader ever reported its followers' progress");
        Ok(observations)
    }

    fn poll(&self) {
        let group = self.namespace.leader_pod(self.engine).and_then(|pod| Agent::of_pod(&pod)?.status());
        let Ok(group) = group.map(|mut status| status["group"].take()) else { return };
        // The pod may have lost leadership since the first request, and then does not know the followers'
        // progress.
        if group["leader"] != group["member"] {
            return;
        }
        let mut observations = self.observations.lock();
        if let Err(error) = check_membership(&mut observations, &group, self.voters) {
            observations.violations.push(format!("{error:#}: {group}"));
        }
    }
}

fn check_membership(observations: &mut Observations, group: &Value, voter_limit: usize) -> Result<()> {
    let leader = group["leader"].as_u64().context("find the leader")?;
    observations.leader_changes +=
        usize::from(observations.last_leader != leader && observations.last_leader != 0);
    observations.last_leader = leader;
    let members = group["members"].as_array().context("find the members")?;
    let mut voters = 0;
    let mut up_to_date = 0;
    for member in members {
        let id = member["id"].as_u64().context("find an id")?;
        let pod = member["pod"].as_str().context("find a pod")?;
        let owner = observations.pods.entry(id).or_insert_with(|| pod.to_owned());
        ensure!(owner == pod, "member ID {id} of {owner} was reused by {pod}");
        if member["voter"] == true {
            voters += 1;
            up_to_date +=
                usize::from(id == leader || member["matched"].as_u64() >= Some(observations.committed));
        }
    }
    observations.max_voters = observations.max_voters.max(voters);
    ensure!(voters <= voter_limit, "{voters} voters");
    ensure_quorum_has_committed(observations, group, up_to_date, voters)
}

/// Fails unless a majority of voters hold what was committed at the previous poll. Newer entries may still be
/// in flight: during a membership change only voters of both configurations are reported, and a departing
/// voter may have helped commit them.
fn ensure_quorum_has_committed(
    observations: &mut Observations,
    group: &Value,
    up_to_date: usize,
    voters: usize,
) -> Result<()> {
    let committed = group["committed"].as_u64().context("find the commit position")?;
    let term = group["term"].as_u64().context("find the term")?;
    if observations.term != term {
        observations.term = term;
        observations.elected_at = committed;
        observations.below_quorum = false;
    }
    // A new leader only knows its followers' progress once it has committed an entry itself.
    if committed == observations.elected_at {
        return Ok(());
    }
    observations.polls += 1;
    let below_quorum = up_to_date <= voters / 2;
    // Tolerate one miss, which a membership change and a slow voter can cause. The change completes by the
    // next poll.
    let was_below_quorum = std::mem::replace(&mut observations.below_quorum, below_quorum);
    ensure!(
        !(below_quorum && was_below_quorum),
        "{up_to_date} of {voters} voters hold the log up to {}",
        observations.committed
    );
    if !below_quorum {
        observations.committed = committed;
    }
    Ok(())
}
