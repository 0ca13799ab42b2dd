//! Checks that the [unsettled server errors](crate::replica::history::unsettled) in a captured state are no missing writes.
//!
//! It reads the log itself, because a replica that is paused for a handover does not reach the records.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::{Instant, sleep, timeout};

use crate::log::follower::Follower;
use crate::log::{self, Log};
use crate::protocol::note::{Content, HistoryRecord, Note};
use crate::replica::halt::POLL_INTERVAL;
use crate::replica::history::schedule::LAST_RESORT_DELAY;
use crate::replica::history::succeeded;
use crate::snapshot::error::Error;

/// The time for a record and its correction.
const MIN_WAIT: Duration = Duration::from_secs(4);
/// The time until every other agent has appended a record, even if it is paused.
const MAX_WAIT: Duration = LAST_RESORT_DELAY.saturating_add(Duration::from_secs(2));
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(45);

/// The unsettled errors of one agent at a capture.
#[derive(Debug, Default)]
pub(crate) struct ServerErrors {
    pub(super) agent: String,
    /// In log order.
    pub(super) commands: Vec<Position>,
    /// The last one whose record follows the capture. Paused agents do not read this agent's record, and so do not
    /// correct it. Only a record of their own shows their status.
    pub(super) unrecorded: Option<Position>,
}

impl ServerErrors {
    /// Fails if the log from `next` on has a success for one of the commands.
    pub(super) async fn confirm(&self, log: &dyn Log, class: &str, next: Position) -> Result<(), Error> {
        if self.commands.is_empty() {
            return Ok(());
        }
        let unread =
            |why: String| Error::Failed(format!("cannot read the records of recent server errors: {why}"));
        match timeout(TIMEOUT, self.find_success(log, class, next)).await {
            Ok(Ok(None)) => Ok(()),
            Ok(Ok(Some(position))) => Err(Error::Failed(format!(
                "the application failed the command at position {position}, which succeeded in another pod"
            ))),
            Ok(Err(error)) => Err(unread(error.to_string())),
            Err(elapsed) => Err(unread(elapsed.to_string())),
        }
    }

    async fn find_success(
        &self,
        log: &dyn Log,
        class: &str,
        next: Position,
    ) -> Result<Option<Position>, log::Error> {
        let deadline = Instant::now() + MAX_WAIT;
        let mut awaited = self.unrecorded;
        let mut follower = Follower::new(next);
        sleep(MIN_WAIT).await;
        loop {
            let is_last_search = Instant::now() >= deadline;
            let head = log.head().await?;
            while follower.position() < head {
                for stored in follower.next(log, POLL_INTERVAL).await?.entries {
                    let note = Note::read(&stored.entry.body, class);
                    let Some(Note { agent, content: Content::History(record), .. }) = note else { continue };
                    if let Some(position) = success_in(&record, &self.commands) {
                        return Ok(Some(position));
                    }
                    awaited.take_if(|command| agent != self.agent && record.includes(*command));
                }
                tokio::task::yield_now().await;
            }
            if awaited.is_none() || is_last_search {
                return Ok(None);
            }
            sleep(SEARCH_INTERVAL).await;
        }
    }
}

fn success_in(record: &HistoryRecord, errors: &[Position]) -> Option<Position> {
    let corrections = record.corrections.iter().map(|(at, status)| (*at, at.next(), *status));
    let mut successes = record.runs().chain(corrections).filter(|(_, _, status)| succeeded(*status));
    successes.find_map(|(first, end, _)| {
        let error = errors.get(errors.partition_point(|error| *error < first))?;
        (*error < end).then_some(*error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::memory::MemoryLog;

    async fn append(log: &MemoryLog, class: &str, agent: &str, record: HistoryRecord) {
        let note = Note { agent: agent.into(), class: class.into(), content: Content::History(record) };
        log.append(&note.entry()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_success_in_a_record_or_a_correction_of_the_own_class_fails_the_check() {
        let log = MemoryLog::new();
        let statuses = vec![(Position(1), 200), (Position(3), 500), (Position(6), 200)];
        let runs = HistoryRecord { statuses, last: Position(7), ..HistoryRecord::default() };
        let correction =
            |at| HistoryRecord { corrections: vec![(Position(at), 201)], ..HistoryRecord::default() };
        for (class, record) in [("own", runs), ("other", correction(3)), ("own", correction(4))] {
            append(&log, class, "b", record).await;
        }
        for (commands, is_confirmed) in [([3, 5], true), ([5, 8], true), ([3, 4], false), ([3, 7], false)] {
            let errors = ServerErrors { commands: commands.map(Position).into(), ..ServerErrors::default() };
            assert_eq!(errors.confirm(&log, "own", Position(0)).await.is_ok(), is_confirmed, "{commands:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn after_its_own_record_an_agent_waits_for_that_of_a_paused_agent() {
        let command = Position(3);
        let record =
            |status| HistoryRecord { statuses: vec![(command, status)], last: command, ..Default::default() };
        let errors = ServerErrors { agent: "a".into(), commands: vec![command], unrecorded: Some(command) };
        for (other, is_confirmed) in [(Some(200), false), (Some(500), true), (None, true)] {
            let log = MemoryLog::new();
            append(&log, "own", "a", record(500)).await;
            let paused = async {
                sleep(LAST_RESORT_DELAY).await;
                if let Some(status) = other {
                    append(&log, "own", "b", record(status)).await;
                }
            };
            let (confirmed, ()) = tokio::join!(errors.confirm(&log, "own", Position(0)), paused);
            assert_eq!(confirmed.is_ok(), is_confirmed, "{other:?}");
        }
    }
}
