//! The results that a replica reports for entries and commands.

use decree_wire::command::Fingerprint;
use decree_wire::heartbeat::Trouble;
use decree_wire::position::Position;

use crate::app::Outcome;

/// The result of processing the entry at a position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// The command was delivered.
    Applied {
        /// The application's response.
        outcome: Outcome,
    },
    /// The command duplicates an earlier one.
    Duplicate {
        /// The position of the original.
        of: Position,
        /// The original response, or `None` if it is no longer retained.
        outcome: Option<Outcome>,
    },
    /// A different command already has this identity.
    Reused {
        /// The position of that command.
        of: Position,
    },
    /// The entry was not delivered, for the given reason.
    Void(String),
    /// The command was skipped, so no agent applies it.
    Skipped {
        /// The position of the skipped command.
        of: Position,
    },
    /// The position holds a control entry or no entry.
    Passed,
    /// The entry was processed, but its result is no longer retained.
    Forgotten,
    /// The replica halted before reaching the position.
    Halted(Trouble),
    /// The waiter limit is reached. Retry later.
    TooManyWaiters,
}

/// A command found in the deduplication window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownCommand {
    /// The command's position.
    pub position: Position,
    /// The fingerprint that a duplicate must match.
    pub fingerprint: Fingerprint,
    /// The response, or `None` if it is no longer retained.
    pub outcome: Option<Outcome>,
    /// The command was skipped and will never be applied.
    pub skipped: bool,
}
