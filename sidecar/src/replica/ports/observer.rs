//! The interface through which features follow the replica.

use std::fmt;

use decree_wire::position::Position;

use crate::app::Outcome;
use crate::replica::core::applied::Applied;
use crate::replica::core::current::Current;
use crate::replica::core::decision::Decided;
use crate::replica::journal::Error;

/// Where the replica continues after a reset.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reset<'a> {
    /// Nowhere yet. The application is empty, and waits for a snapshot or the log's first entry.
    Empty,
    /// At the journal's checkpoint.
    Resumed(&'a Current),
    /// At a snapshot that was just restored.
    Restored(&'a Current),
}

impl<'a> Reset<'a> {
    pub(crate) fn current(self) -> Option<&'a Current> {
        match self {
            Self::Empty => None,
            Self::Resumed(current) | Self::Restored(current) => Some(current),
        }
    }
}

/// A feature that follows the replica. It owns its state, sees only what it is told here, and publishes through a
/// writer for its part of the status.
pub(crate) trait Observer: Send + Sync + fmt::Debug {
    /// The application is about to receive commands. There may be no result.
    fn delivering(&mut self) {}

    /// Follows [`Self::delivering`] if those commands may overlap others. `last` is the furthest that has started.
    fn overlapping(&mut self, _last: Position) {}

    /// A command's outcome is in the journal, although earlier entries have no result yet. Its client learns it next.
    /// [`Self::applied`] follows in log order.
    fn finished_early(&mut self, _entry: &Decided, _outcome: &Outcome, _is_live: bool) {}

    /// An entry is in the journal. Called once for each, in order, before any client learns its result. It is live if it
    /// was ordered after this replica started.
    fn applied(&mut self, applied: &Applied, is_live: bool) -> Result<(), Error>;

    /// The next entry does not follow the last one that was applied.
    fn reset(&mut self, _reset: Reset<'_>) {}

    /// Called regularly while the replica follows the log, whether or not there are entries.
    fn tick(&mut self) {}
}
