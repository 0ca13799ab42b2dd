//! Checks that the [unsettled server errors](crate::replica::history::unsettled) in a captured state are no missing writes.
//!
//! It reads the log itself, because a replica that is paused for a handover does not reach the records.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::{sleep, timeout};

use crate::log::follower::Follower;
use crate::log::{self, Log};
use crate::protocol::note::{Content, HistoryRecord, Note};
use crate::replica::halt::POLL_INTERVAL;
use crate::replica::history::succeeded;
use crate::snapshot::error::Error;

/// The time for another agent to take over the records, and for a correction.
const RECORD_DELAY: Duration = Duration::from_secs(4);
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Fails if the log from `next` on has a success for one of the `errors`, which are in log order.
pub(super) async fn confirm(
    log: &dyn Log,
    class: &str,
    errors: &[Position],
    next: Position,
) -> Result<(), Error> {
    if errors.is_empty() {
        return Ok(());
    }
    sleep(RECORD_DELAY).await;
    let unread =
        |why: String| Error::Failed(format!("cannot read the records of recent server errors: {why}"));
    match timeout(READ_TIMEOUT, find_success(log, class, errors, next)).await {
        Ok(Ok(None)) => Ok(()),
        Ok(Ok(Some(position))) => Err(Error::Failed(format!(
            "the application failed the command at position {position}, which succeeded in another pod"
        ))),
        Ok(Err(error)) => Err(unread(error.to_string())),
        Err(elapsed) => Err(unread(elapsed.to_string())),
    }
}

async fn find_success(
    log: &dyn Log,
    class: &str,
    errors: &[Position],
    next: Position,
) -> Result<Option<Position>, log::Error> {
    let head = log.head().await?;
    let mut follower = Follower::new(next);
    while follower.position() < head {
        for stored in follower.next(log, POLL_INTERVAL).await?.entries {
            if let Some(Note { content: Content::History(record), .. }) =
                Note::read(&stored.entry.body, class)
                && let Some(position) = success_in(&record, errors)
            {
                return Ok(Some(position));
            }
        }
        tokio::task::yield_now().await;
    }
    Ok(None)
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

    #[tokio::test(start_paused = true)]
    async fn only_a_success_in_a_record_or_a_correction_of_the_own_class_fails_the_check() {
        let log = MemoryLog::new();
        let statuses = vec![(Position(1), 200), (Position(3), 500), (Position(6), 200)];
        let runs = HistoryRecord { statuses, last: Position(7), ..HistoryRecord::default() };
        let correction =
            |at| HistoryRecord { corrections: vec![(Position(at), 201)], ..HistoryRecord::default() };
        for (class, record) in [("own", runs), ("other", correction(3)), ("own", correction(4))] {
            let note = Note { agent: "b".into(), class: class.into(), content: Content::History(record) };
            log.append(&note.entry()).await.unwrap();
        }
        for (errors, is_confirmed) in [([3, 5], true), ([5, 8], true), ([3, 4], false), ([3, 7], false)] {
            let confirmed = confirm(&log, "own", &errors.map(Position), Position(0)).await;
            assert_eq!(confirmed.is_ok(), is_confirmed, "{errors:?}");
        }
    }
}
