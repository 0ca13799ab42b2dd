//! Continuously checks a group's membership as its leader reports it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::fixtures::agents::Agent;
use parking_lot::Mutex;
use serde_json::Value;

const LOOK: Duration = Duration::from_millis(250);

/// Observations of one group.
#[derive(Debug)]
pub(crate) struct Watch<'a> {
    namespace: &'a Namespace,
    engine: &'a str,
    voters: usize,
    seen: Mutex<Seen>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Seen {
    /// The number of polls in which the leader knew its followers' progress.
    looks: usize,
    most_voters: usize,
    leaders: usize,
    last_leader: u64,
    term: u64,
    /// The commit position when this term's leader was first observed.
    elected_at: u64,
    /// The commit position at the previous poll.
    certain: u64,
    /// Whether fewer than a quorum held that position at the last poll.
    too_few: bool,
    /// The pod of every member ID seen so far.
    pods: BTreeMap<u64, String>,
    wrong: Vec<String>,
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { looks, most_voters, leaders, pods, .. } = self;
        let members = pods.len();
        write!(f, "{looks} polls: at most {most_voters} voters, {members} members, {leaders} leader changes")
    }
}

impl<'a> Watch<'a> {
    pub(crate) fn new(namespace: &'a Namespace, engine: &'a str, voters: usize) -> Self {
        Self { namespace, engine, voters, seen: Mutex::default() }
    }

    /// Polls while `happens` runs.
    pub(crate) fn during<T>(&self, happens: impl FnOnce() -> T) -> T {
        let over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !over.load(Ordering::SeqCst) {
                    self.look();
                    std::thread::sleep(LOOK);
                }
            });
            let _over = Over(&over);
            happens()
        })
    }

    /// Returns the observations, or fails if an invariant was ever violated.
    pub(crate) fn seen(&self) -> Result<Seen> {
        let seen = self.seen.lock().clone();
        ensure!(seen.wrong.is_empty(), "{}", seen.wrong.join("\n"));
        ensure!(seen.looks > 0, "no leader ever reported its followers' progress");
        Ok(seen)
    }

    fn look(&self) {
        let group = self.namespace.leading_pod(self.engine).and_then(|pod| Agent::of_pod(&pod)?.status());
        let Ok(group) = group.map(|mut status| status["group"].take()) else { return };
        // The pod may have lost leadership since the first request, and then does not know the followers'
        // progress.
        if group["leader"] != group["member"] {
            return;
        }
        let mut seen = self.seen.lock();
        if let Err(error) = judge(&mut seen, &group, self.voters) {
            seen.wrong.push(format!("{error:#}: {group}"));
        }
    }
}

fn judge(seen: &mut Seen, group: &Value, most: usize) -> Result<()> {
    let leader = group["leader"].as_u64().context("find the leader")?;
    seen.leaders += usize::from(seen.last_leader != leader && seen.last_leader != 0);
    seen.last_leader = leader;
    let members = group["members"].as_array().context("find the members")?;
    let (mut voters, mut hold) = (0, 0);
    for member in members {
        let id = member["id"].as_u64().context("find an id")?;
        let pod = member["pod"].as_str().context("find a pod")?;
        let of = seen.pods.entry(id).or_insert_with(|| pod.to_owned());
        ensure!(of == pod, "member ID {id} of {of} was reused by {pod}");
        if member["voter"] == true {
            voters += 1;
            hold += usize::from(id == leader || member["matched"].as_u64() >= Some(seen.certain));
        }
    }
    seen.most_voters = seen.most_voters.max(voters);
    ensure!(voters <= most, "{voters} voters");
    ensure_held(seen, group, (hold, voters))
}

/// Fails unless a majority of voters hold what was committed at the previous poll. Newer entries may still be
/// in flight: during a membership change only voters of both configurations are reported, and a departing
/// voter may have helped commit them.
fn ensure_held(seen: &mut Seen, group: &Value, (hold, voters): (usize, usize)) -> Result<()> {
    let committed = group["committed"].as_u64().context("find the commit position")?;
    let term = group["term"].as_u64().context("find the term")?;
    if seen.term != term {
        (seen.term, seen.elected_at, seen.too_few) = (term, committed, false);
    }
    // A new leader only knows its followers' progress once it has committed an entry itself.
    if committed == seen.elected_at {
        return Ok(());
    }
    seen.looks += 1;
    let too_few = hold <= voters / 2;
    // Tolerate one miss, which a membership change and a slow voter can cause. The change completes by the
    // next poll.
    let again = std::mem::replace(&mut seen.too_few, too_few);
    ensure!(!(too_few && again), "{hold} of {voters} voters hold the log up to {}", seen.certain);
    if !too_few {
        seen.certain = committed;
    }
    Ok(())
}

/// Stops the polling, even on a panic.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}
