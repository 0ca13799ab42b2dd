//! Read-only access to what a replica remembers about past commands. Every method may block.

use std::sync::Arc;

use decree_wire::command::Fingerprint;
use decree_wire::position::Position;
use parking_lot::Mutex;

use super::Handle;
use crate::app::Outcome;
use crate::replica::core::identity::IdentityKey;
use crate::replica::core::log_index::LogIndex;
use crate::replica::journal::Error;
use crate::replica::schema::ApplyResult;

/// It ignores the rows that a replay has not reached, which belong to an earlier instance of the application.
#[derive(Clone, Debug)]
pub(crate) struct JournalReader(pub(crate) Handle);

impl JournalReader {
    pub(crate) fn index(&self) -> Arc<Mutex<LogIndex>> {
        Arc::clone(&self.0.state().status.read().log.index)
    }

    fn next(&self) -> Position {
        self.0.state().status.waiters.watermarks().next
    }

    /// The last command with this identity before `end`, if the deduplication window has one.
    pub(crate) fn find(
        &self,
        key: &IdentityKey,
        end: Position,
    ) -> Result<Option<(Position, Fingerprint)>, Error> {
        match self.0.state().status.waiters.early_command(key).filter(|early| early.position < end) {
            Some(early) => Ok(Some((early.position, early.fingerprint))),
            None => self.0.state().journal.identity(key, end.min(self.next())),
        }
    }

    /// The response to the command at `position`, if it is retained.
    pub(crate) fn outcome(&self, position: Position) -> Result<Option<Outcome>, Error> {
        if position >= self.next() && !self.0.finished_early().contains(&position) {
            return Ok(None);
        }
        Ok(match self.0.state().journal.result(position)? {
            Some(ApplyResult::Applied(outcome)) => Some(outcome),
            _ => None,
        })
    }

    /// The status of that response, which the window keeps for longer.
    pub(crate) fn status(&self, position: Position) -> Result<Option<u16>, Error> {
        match self.0.state().journal.status(position)? {
            Some(status) if position < self.next() => Ok(Some(status)),
            _ => Ok(self.outcome(position)?.map(|outcome| outcome.status)),
        }
    }
}
