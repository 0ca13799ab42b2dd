//! Finds the last state hash that a majority has recorded in the log, so that a replay can be compared with it.
//!
//! If all pods restart, they may all reach the same wrong state, and only the log knows the earlier one. A vote follows
//! its position by any number of commands. The replica therefore searches the log's end first, and then pauses its replay
//! at the position that it has found.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use decree_wire::comparison::StateHash;
use decree_wire::position::Position;
use tokio::time::timeout;

use crate::log::follower::Follower;
use crate::log::{self, Log};
use crate::protocol::note::{Comparison, Content, Note};
use crate::protocol::vote::{CheckContext, Standing, Vote};
use crate::replica::dispute::MAX_PEERS;

/// How many positions before the head each attempt reads.
const SEARCH_LENGTHS: [u64; 2] = [8192, 262_144];
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_millis(200);
/// The checked positions that still take late votes. They also show whether the class has several agents.
const OPEN_POSITIONS: usize = 8;

/// The state that a majority had after the entry at `position`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordedHash {
    pub(crate) position: Position,
    pub(crate) vote: Vote,
    pub(super) schema: u32,
}

impl RecordedHash {
    /// Returns `None` if the two cannot be compared. Other schemas mean that a release has changed them at start-up.
    pub(super) fn matches(&self, found: &StateHash, schema: u32) -> Option<bool> {
        let own = Vote::with_state("", &found.path, &found.hash);
        let (recorded, found) = self.vote.states(&own)?;
        (schema == self.schema).then_some(recorded == found)
    }
}

/// Searches the entries that a replica of `class` is about to replay.
pub(crate) async fn find(log: &dyn Log, class: &str, replay: Range<Position>) -> Option<RecordedHash> {
    match timeout(SEARCH_TIMEOUT, search(log, class, &replay)).await {
        Ok(Ok(found)) => return found.filter(|found| replay.contains(&found.position)),
        Ok(Err(error)) => tracing::warn!(%error, "cannot search the log; the replayed state is not checked"),
        Err(_) => tracing::warn!("the search of the log timed out; the replayed state is not checked"),
    }
    None
}

async fn search(
    log: &dyn Log,
    class: &str,
    replay: &Range<Position>,
) -> Result<Option<RecordedHash>, log::Error> {
    for length in SEARCH_LENGTHS {
        let from = replay.start.max(Position(replay.end.0.saturating_sub(length)));
        let mut follower = Follower::new(from);
        let mut tally = Tally::default();
        while follower.position() < replay.end {
            let batch = follower.next(log, READ_TIMEOUT).await?;
            for stored in batch.entries.iter().filter(|stored| stored.entry.position < replay.end) {
                if let Some(Note { agent, content, .. }) = Note::read(&stored.entry.body, class)
                    && let Content::Comparison(Comparison { vote, check: Some(context), .. }) = content
                {
                    tally.add(agent, Vote(vote), context);
                }
            }
            tokio::task::yield_now().await;
        }
        let found = tally.last();
        if found.is_some() || from == replay.start {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Each agent's last vote on one position.
type Votes = BTreeMap<String, (Vote, CheckContext)>;

#[derive(Debug, Default)]
struct Tally {
    open: BTreeMap<Position, Votes>,
    /// The last result among the positions that have left `open`.
    closed: Option<RecordedHash>,
}

impl Tally {
    fn add(&mut self, agent: String, vote: Vote, context: CheckContext) {
        let votes = self.open.entry(context.since).or_default();
        // A rebuilt pod may have its predecessor's name, and must not replace the state that it failed to reproduce.
        if context.standing != Standing::NotReproduced && votes.len() < MAX_PEERS {
            votes.insert(agent, (vote, context));
        }
        if self.open.len() > OPEN_POSITIONS {
            let oldest = self.open.values().next().and_then(|votes| self.majority(votes));
            self.closed = self.closed.take().into_iter().chain(oldest).max_by_key(|found| found.position);
            self.open.pop_first();
        }
    }

    fn last(&self) -> Option<RecordedHash> {
        self.open.values().rev().find_map(|votes| self.majority(votes)).or_else(|| self.closed.clone())
    }

    fn majority(&self, votes: &Votes) -> Option<RecordedHash> {
        let agents: BTreeSet<&String> = self.open.values().flat_map(BTreeMap::keys).collect();
        let valid = || votes.values().filter(|(_, context)| !context.standing.has_warning());
        valid().find_map(|(vote, context)| {
            let agreeing = valid().filter(|(other, _)| other == vote).count();
            let is_whole_class = agents.len() == 1 && context.standing == Standing::Sound;
            let is_majority = is_whole_class || agreeing * 2 > votes.len().max(2);
            is_majority.then(|| RecordedHash {
                position: context.since,
                vote: vote.clone(),
                schema: context.schema,
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::command::Command;

    use super::*;
    use crate::log::NewEntry;
    use crate::log::memory::MemoryLog;
    use crate::protocol::vote::Standing::{Changed, Disputed, NotReproduced, Sound};

    /// The position and the state that a replay is compared with, if `commands` follow these votes.
    async fn recorded(votes: &[(&str, u64, &str, Standing)], commands: u64) -> Option<String> {
        let log = MemoryLog::new();
        log.append(&NewEntry::Command(Command::default())).await.unwrap();
        for &(agent, position, state, standing) in votes {
            let position = Position(position);
            let check = Some(CheckContext { since: position, standing, schema: 0 });
            let content =
                Content::Comparison(Comparison { position, vote: state.into(), asks: false, check });
            log.append(&Note { agent: agent.into(), class: "a".into(), content }.entry()).await.unwrap();
        }
        for _ in 0..commands {
            log.append(&NewEntry::Command(Command::default())).await.unwrap();
        }
        let found = find(&log, "a", Position(0)..log.head().await.unwrap()).await?;
        Some(format!("{} at {}", found.vote.0, found.position))
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_majority_without_warnings_replaces_the_recorded_state() {
        let earlier = [("a", 1, "x", Sound), ("b", 1, "x", Sound)];
        for (later, expected) in [
            (vec![("a", 2, "y", Sound)], "x at 1"),
            (vec![("a", 2, "y", Sound), ("b", 2, "z", Sound)], "x at 1"),
            (vec![("a", 2, "y", Sound), ("b", 2, "z", Disputed), ("c", 2, "z", Disputed)], "z at 2"),
            (vec![("a", 2, "y", Changed), ("b", 2, "y", Changed)], "x at 1"),
            (vec![("a", 1, "y", NotReproduced), ("b", 1, "y", NotReproduced)], "x at 1"),
            ((2..30).map(|position| ("a", position, "y", Disputed)).collect(), "x at 1"),
        ] {
            let votes = [&earlier[..], &later[..]].concat();
            assert_eq!(recorded(&votes, 0).await.as_deref(), Some(expected), "{later:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_only_agent_of_a_class_counts_until_its_state_changes() {
        assert_eq!(recorded(&[("a", 0, "x", Sound)], SEARCH_LENGTHS[0]).await.as_deref(), Some("x at 0"));
        assert_eq!(recorded(&[("a", 0, "x", Sound), ("a", 0, "y", Changed)], 0).await, None);
    }
}
