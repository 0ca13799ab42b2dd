//! Finds the commands at the log's end whose calls are still open.
//!
//! A replay that contradicts the history normally continues to its head, because a later note can withdraw that. It must
//! not deliver such a command, though. It would make calls that the right code does not, and close those of earlier commands.

use std::ops::Range;
use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use tokio::time::timeout;

use crate::log::follower::Follower;
use crate::log::{self, Log};
use crate::protocol::calls::span::CallSpan;
use crate::protocol::note::{Content, EndedHandlers, Note};

/// How many positions before the head are read.
const LENGTH: u64 = 16_384;
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
const READ_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(crate) struct Tail {
    /// Every earlier command has responded in some agent, or lies before the entries that were read.
    unfinished_from: Position,
    ended: EndedHandlers,
    /// The entries that may withdraw a finding, each with the first command that it concerns.
    withdrawals: Vec<(Position, Position)>,
}

impl Tail {
    /// Reads the end of the entries that a replica of `class` has yet to replay.
    pub(crate) async fn read(
        log: &dyn Log,
        class: &str,
        replay: Range<Position>,
    ) -> Result<Self, log::Error> {
        let found = timeout(SEARCH_TIMEOUT, Self::search(log, class, replay)).await;
        found.unwrap_or_else(|_| Err(log::Error::Unreachable("the search of its end timed out".into())))
    }

    async fn search(log: &dyn Log, class: &str, replay: Range<Position>) -> Result<Self, log::Error> {
        let from = replay.start.max(Position(replay.end.0.saturating_sub(LENGTH)));
        let ended = EndedHandlers { before: from, ..EndedHandlers::default() };
        let mut tail = Self { unfinished_from: from, ended, withdrawals: Vec::new() };
        let mut follower = Follower::new(from);
        while follower.position() < replay.end {
            let batch = follower.next(log, READ_TIMEOUT).await?;
            for stored in &batch.entries {
                tail.observe(&stored.entry, class);
            }
            tokio::task::yield_now().await;
        }
        Ok(tail)
    }

    fn observe(&mut self, entry: &Entry, class: &str) {
        let concerned = match Note::read(&entry.body, class).map(|note| note.content) {
            Some(Content::History(record)) if record.first().is_some() => {
                self.unfinished_from = self.unfinished_from.max(record.last.next());
                None
            }
            Some(Content::History(reply)) if reply.digest.is_some() => Some(Position(0)),
            Some(Content::History(reply)) => reply.corrections.iter().map(|(command, _)| *command).min(),
            Some(Content::UnrecordedCalls(commands)) => commands.into_iter().min(),
            Some(Content::HandlersEnded(ended)) => {
                self.ended.merge(&ended);
                None
            }
            // Settings can reset the digests.
            _ => matches!(entry.body, Body::Control(Control::Settings(_))).then_some(Position(0)),
        };
        self.withdrawals.extend(concerned.map(|command| (entry.position, command)));
    }

    /// Whether a replay that contradicts the history must halt before `command`.
    pub(crate) fn stops_before(&self, command: Position, span: CallSpan) -> bool {
        let is_open = match span {
            CallSpan::Response => command >= self.unfinished_from,
            CallSpan::Handler => !self.ended.includes(command),
        };
        is_open && !self.withdrawals.iter().any(|(at, concerned)| *at > command && *concerned < command)
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::command::Command;

    use super::*;
    use crate::log::NewEntry;
    use crate::log::memory::MemoryLog;
    use crate::protocol::note::HistoryRecord;

    /// The commands before which a replay halts, if `notes` follow three of them.
    async fn stops(notes: &[Content], span: CallSpan) -> Vec<u64> {
        let log = MemoryLog::new();
        for _ in 0..3 {
            log.append(&NewEntry::Command(Command::default())).await.unwrap();
        }
        for content in notes.iter().cloned() {
            log.append(&Note { agent: "a-0".into(), class: "a".into(), content }.entry()).await.unwrap();
        }
        let tail = Tail::read(&log, "a", Position(0)..log.head().await.unwrap()).await.unwrap();
        (0..3).filter(|command| tail.stops_before(Position(*command), span)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_replay_stops_before_open_calls_unless_a_later_note_may_withdraw_its_finding() {
        let statuses = vec![(Position(0), 200)];
        let record = Content::History(HistoryRecord { statuses, last: Position(1), ..Default::default() });
        let notes = [record.clone(), Content::HandlersEnded(EndedHandlers::up_to(Position(0)))];
        assert_eq!(stops(&notes, CallSpan::Response).await, [2]);
        assert_eq!(stops(&notes, CallSpan::Handler).await, [1, 2]);
        let report = |command| [record.clone(), Content::UnrecordedCalls(vec![Position(command)])];
        assert!(stops(&report(1), CallSpan::Response).await.is_empty());
        assert_eq!(stops(&report(2), CallSpan::Response).await, [2]);
    }
}
