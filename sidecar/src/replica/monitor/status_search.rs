//! Searches the log for the status of a command that `onPoison` is about to skip.
//!
//! The operator remembers only how far the checkpoints got. A command with a key can be acknowledged beyond them, and
//! the log is the only proof of that once its pods are gone.

use std::time::Duration;

use decree_wire::document::skips::Withheld;
use decree_wire::position::Position;
use tokio::time::timeout;

use crate::log::note::{Content, Note};
use crate::log::{self, Log, Reader};

const READ_TIMEOUT: Duration = Duration::from_millis(200);
/// Limit on one part of a search. The next one continues from there.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct StatusSearch {
    /// The held command, and the time of the hold.
    hold: Option<(Position, i64)>,
    reader: Option<Box<dyn Reader>>,
    next: Position,
    is_found: bool,
}

impl StatusSearch {
    /// Whether the hold is automatic, and any class has finished its command. `None` until the log's head is reached.
    pub(super) async fn prevents_skip(&mut self, log: &dyn Log, held: Option<&Withheld>) -> Option<bool> {
        let hold = held.filter(|held| held.of_itself).map(|held| (held.place.position, held.asked));
        if hold != self.hold {
            *self = Self { hold, ..Self::default() };
        }
        let Some((command, _)) = hold.filter(|_| !self.is_found) else { return Some(self.is_found) };
        match timeout(SEARCH_TIMEOUT, self.search(log, command)).await.ok()? {
            Ok(false) => return Some(false),
            // Only what a snapshot includes is trimmed.
            Ok(true) | Err(log::Error::Trimmed { .. }) => self.is_found = true,
            Err(error) => tracing::warn!(%error, "cannot search the log for the held command's status"),
        }
        self.reader = None;
        self.is_found.then_some(true)
    }

    /// Cancel safe.
    async fn search(&mut self, log: &dyn Log, command: Position) -> Result<bool, log::Error> {
        self.next = self.next.max(command.next());
        let head = log.head().await?;
        while self.next < head {
            let reader = match self.reader.take() {
                Some(reader) => reader,
                None => log.read(self.next).await?,
            };
            let batch = self.reader.insert(reader).next(READ_TIMEOUT).await?;
            let has_status =
                |note: Note| matches!(note.content, Content::History(own) if own.includes(command));
            if batch
                .entries
                .iter()
                .filter_map(|stored| Note::of_any_class(&stored.entry.body))
                .any(has_status)
            {
                return Ok(true);
            }
            self.next = self.next.max(batch.next);
            tokio::task::yield_now().await;
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::command::Command;
    use decree_wire::document::skips::Place;
    use decree_wire::position::Incarnation;

    use super::*;
    use crate::log::NewEntry;
    use crate::log::memory::MemoryLog;
    use crate::log::note::HistoryRecord;

    #[tokio::test(start_paused = true)]
    async fn a_status_in_the_log_prevents_only_an_automatic_skip_of_that_command() {
        let (log, command) = (MemoryLog::new(), NewEntry::Command(Command::default()));
        let (slow, quick) = (log.append(&command).await.unwrap(), log.append(&command).await.unwrap());
        let mut search = StatusSearch::default();
        let mut prevents = async |position, of_itself| {
            let place = Place { log: Incarnation("i".into()), position };
            search.prevents_skip(&log, Some(&Withheld { place, asked: 1, released: false, of_itself })).await
        };
        assert_eq!(prevents(quick, true).await, Some(false));
        let content =
            Content::History(HistoryRecord { corrections: vec![(quick, 200)], ..Default::default() });
        log.append(&Note { agent: "gone".into(), class: "a".into(), content }.entry()).await.unwrap();
        log.set_unavailable(true);
        assert_eq!(prevents(quick, true).await, None);
        log.set_unavailable(false);
        assert_eq!(prevents(quick, true).await, Some(true));
        assert_eq!(prevents(quick, false).await, Some(false));
        assert_eq!(prevents(slow, true).await, Some(false));
    }
}
