//! Skips commands, and rebuilds an application that has already received a skipped one.

use decree_wire::ancestor;
use decree_wire::document::skips::Place;
use decree_wire::position::Position;

use super::ApplyLoop;
use crate::replica::diagnosis;
use crate::replica::halt::Halt;
use crate::replica::schema::{ApplyResult, Checkpoint};

impl ApplyLoop {
    /// Whether the configured skips have changed since the last [`ApplyLoop::check_past_skips`].
    pub(super) fn skips_changed(&self) -> bool {
        self.config.skips.has_changed().unwrap_or_default()
    }

    /// Whether the command at `position` is marked as skipped.
    pub(super) fn is_skipped(&self, bookmark: &Checkpoint, position: Position) -> bool {
        let log = ancestor::life(&bookmark.incarnation, &self.ancestors, position);
        self.config.skips.borrow().skips(log, position)
    }

    /// Skips the command at `position`. Returns whether that cleared any failed attempts.
    pub(super) fn skip(&mut self, position: Position) -> Result<bool, Halt> {
        if self.board.in_doubt()
            || self.courier.attempts.received().is_some_and(|batch| batch.contains(&position))
        {
            return Err(self.has(position));
        }
        if self.remembered.is_some() && self.board.store.fate(position)? != Some(ApplyResult::Skipped) {
            // The previous instance applied this command, so its digest is no longer comparable.
            self.remembered = None;
            self.board.store.remember(None)?;
        }
        Ok(self.courier.attempts.passed(position))
    }

    /// Fails if the application received a command that has since been skipped.
    pub(super) fn check_past_skips(&mut self) -> Result<(), Halt> {
        let skipped = self.config.skips.borrow_and_update().skipped.clone();
        let Some((bookmark, _)) = &self.stands else { return Ok(()) };
        for Place { log, position } in skipped {
            let own = ancestor::life(&bookmark.incarnation, &self.ancestors, position);
            if position < bookmark.next() && *own == log && self.got(position)? {
                return Err(self.has(position));
            }
        }
        Ok(())
    }

    fn got(&self, position: Position) -> Result<bool, Halt> {
        Ok(match self.board.store.fate(position)? {
            Some(fate) => matches!(fate, ApplyResult::Applied(_)),
            // Skip records never expire, so a position that is still in the window was applied.
            None => self.board.store.took(position)?,
        })
    }

    fn has(&self, position: Position) -> Halt {
        self.board.invalidate_state(diagnosis::has_skipped(position));
        Halt::Unknown
    }
}
