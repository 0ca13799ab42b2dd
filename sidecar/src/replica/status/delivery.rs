//! What the application holds, what it is being given, and what keeps it from taking that.

use std::ops::RangeInclusive;

use decree_wire::heartbeat::{Refused, Trouble};
use decree_wire::position::Position;
use tokio::time::Instant;

use crate::app::instance::verdict::RecordedState;
use crate::replica::progress::Tally;

#[derive(Debug, Default)]
pub(crate) struct DeliveryStatus {
    pub(crate) recorded: RecordedState,
    pub(crate) activity: Activity,
    pub(crate) problem: Option<Problem>,
    pub(crate) poison: Option<Poison>,
    /// When the first attempt at the current command began.
    pub(crate) since: Option<Instant>,
    /// The commands that the application may have received but that are not all recorded yet.
    pub(crate) in_flight: Option<RangeInclusive<Position>>,
    /// The position of the snapshot that is being restored.
    pub(crate) restoring: Option<Position>,
    pub(crate) retries: u64,
    pub(crate) tally: Tally,
}

/// Whether the application is processing a delivery. A more recent activity is greater.
#[derive(Debug, Default, PartialEq, PartialOrd)]
pub(crate) enum Activity {
    #[default]
    None,
    IdleSince(Instant),
    Working,
}

/// What the current delivery is waiting for.
#[derive(Debug, PartialEq)]
pub(crate) enum Problem {
    Unreachable(Trouble),
    /// With the command once it has been refused for longer than `overdueAfter`, and may be skipped.
    Refusing(Trouble, Option<Refused>),
    Overdue(Trouble),
}

/// A command that has used up its attempts.
#[derive(Debug)]
pub(crate) enum Poison {
    /// It was rejected in a restore, which continues with an older snapshot.
    InSnapshot(Position),
    /// The replica counts as halted until it has passed the command.
    Halting(Position, Trouble),
}

impl DeliveryStatus {
    /// Whether the application has been processing a delivery at any time since `then`.
    pub(crate) fn worked_since(&self, then: Instant) -> bool {
        self.activity >= Activity::IdleSince(then)
    }
}
