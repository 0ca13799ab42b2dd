//! Looks at a group's membership all the while, as its leaders themselves say it is.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::fixtures::agents::Agent;
use serde_json::Value;

const LOOK: Duration = Duration::from_millis(250);

/// What was seen of one group.
#[derive(Debug)]
pub(crate) struct Watch<'a> {
    namespace: &'a Namespace,
    engine: &'a str,
    voters: usize,
    seen: Mutex<Seen>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Seen {
    /// At which a leader could say what the others hold.
    looks: usize,
    most_voters: usize,
    leaders: usize,
    last_leader: u64,
    term: u64,
    /// Up to where the log was certain when that term's leader was first seen.
    elected_at: u64,
    /// The same at the look before.
    certain: u64,
    /// Whether too few held that at the last look.
    too_few: bool,
    /// Whose each id is or was.
    pods: BTreeMap<u64, String>,
    wrong: Vec<String>,
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { looks, most_voters, leaders, pods, .. } = self;
        let members = pods.len();
        write!(
            f,
            "in {looks} looks at most {most_voters} voters, {members} members, {leaders} times another leader"
        )
    }
}

impl<'a> Watch<'a> {
    pub(crate) fn new(namespace: &'a Namespace, engine: &'a str, voters: usize) -> Self {
        Self { namespace, engine, voters, seen: Mutex::default() }
    }

    /// Looks while something happens.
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

    /// Fails if anything was wrong at any time.
    pub(crate) fn seen(&self) -> Result<Seen> {
        let seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner).clone();
        ensure!(seen.wrong.is_empty(), "{}", seen.wrong.join("\n"));
        ensure!(seen.looks > 0, "no leader ever said what the others hold");
        Ok(seen)
    }

    fn look(&self) {
        let group = self.namespace.leading_pod(self.engine).and_then(|pod| Agent::of_pod(&pod)?.status());
        let Ok(group) = group.map(|mut status| status["group"].take()) else { return };
        // Asked again, it may lead no more: then it does not know how far the others are.
        if group["leader"] != group["member"] {
            return;
        }
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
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
        ensure!(of == pod, "id {id} was {of}'s and is {pod}'s");
        if member["voter"] == true {
            voters += 1;
            hold += usize::from(id == leader || member["matched"].as_u64() >= Some(seen.certain));
        }
    }
    seen.most_voters = seen.most_voters.max(voters);
    ensure!(voters <= most, "{voters} vote");
    ensure_held(seen, group, (hold, voters))
}

/// Fails unless most voters hold what was certain at the look before. What came since may be on its way: in the middle of a change
/// only those are called voters who vote before and after it, and one that is to go may have made it certain.
fn ensure_held(seen: &mut Seen, group: &Value, (hold, voters): (usize, usize)) -> Result<()> {
    let committed = group["committed"].as_u64().context("find what is committed")?;
    let term = group["term"].as_u64().context("find the term")?;
    if seen.term != term {
        (seen.term, seen.elected_at, seen.too_few) = (term, committed, false);
    }
    // Who was just elected has yet to find out what the others hold: it knows once it has made something certain itself.
    if committed == seen.elected_at {
        return Ok(());
    }
    seen.looks += 1;
    let too_few = hold <= voters / 2;
    // Once, it may be such a change and a voter that is slow: by the next look the change is made.
    let again = std::mem::replace(&mut seen.too_few, too_few);
    ensure!(!(too_few && again), "{hold} of {voters} voters hold the log up to {}", seen.certain);
    if !too_few {
        seen.certain = committed;
    }
    Ok(())
}

/// Ends the looking also where what happens panics.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}
