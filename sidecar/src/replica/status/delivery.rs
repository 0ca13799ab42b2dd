//! What the application holds, what it is being given, and what keeps it from taking that.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use decree_wire::heartbeat::{Refused, Trouble};
use decree_wire::position::Position;
use tokio::time::Instant;

use crate::app::instance::verdict::RecordedState;
use crate::replica::schema::Tally;

/// How long a command with a problem must have been in delivery to block its key. A quick retry does not.
pub(crate) const BLOCKED_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default)]
pub(crate) struct DeliveryStatus {
    pub(crate) recorded: RecordedState,
    pub(crate) activity: Activity,
    pub(crate) problem: Option<Problem>,
    pub(crate) poison: Option<Poison>,
    /// When the first attempt at the current command began.
    pub(crate) since: Option<Instant>,
    /// The commands that the application may have received but that are not all recorded yet.
    pub(crate) in_flight: Option<RangeInclusive<Position>>,
    /// The commands that are delivered side by side, until they are recorded or returned.
    pub(crate) lanes: BTreeMap<Position, LaneStatus>,
    /// An entry waits for those commands, although it has none of their keys.
    pub(crate) is_overlap_blocked: bool,
    /// The position of the snapshot that is being restored.
    pub(crate) restoring: Option<Position>,
    pub(crate) retries: u64,
    pub(crate) tally: Tally,
}

#[derive(Clone, Debug)]
pub(crate) struct LaneStatus {
    pub(crate) since: Instant,
    pub(crate) is_working: bool,
    pub(crate) problem: Option<Problem>,
}

impl LaneStatus {
    /// Whether the command keeps being refused, waits for an upstream to come back, or is overdue.
    pub(crate) fn is_blocked(&self) -> bool {
        is_blocked(self.problem.as_ref(), self.since)
    }
}

fn is_blocked(problem: Option<&Problem>, since: Instant) -> bool {
    matches!(problem, Some(Problem::Refusing(..) | Problem::Overdue(_))) && since.elapsed() >= BLOCKED_AFTER
}

/// Whether the application is processing a delivery. A more recent activity is greater.
#[derive(Clone, Debug, Default, PartialEq, PartialOrd)]
pub(crate) enum Activity {
    #[default]
    None,
    IdleSince(Instant),
    Working,
}

/// What the current delivery is waiting for.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Problem {
    Unreachable(Trouble),
    /// With the command once it has been refused for longer than `overdueAfter`, and may be skipped.
    Refusing(Trouble, Option<Refused>),
    Overdue(Trouble),
}

/// A command that has used up its attempts.
#[derive(Clone, Debug)]
pub(crate) enum Poison {
    /// It was rejected in a restore, which continues with an older snapshot.
    InSnapshot(Position),
    /// The replica counts as halted until it has passed the command.
    Halting(Position, Trouble),
}

impl DeliveryStatus {
    /// Whether the application has been processing a delivery at any time since `then`.
    pub(crate) fn worked_since(&self, then: Instant) -> bool {
        self.activity >= Activity::IdleSince(then) || self.lanes.values().any(|lane| lane.is_working)
    }

    pub(crate) fn is_working_up_to(&self, command: Position) -> bool {
        let is_retry = |problem: &Option<Problem>| matches!(problem, Some(Problem::Refusing(..)));
        let mut lanes = self.lanes.range(..=command).map(|(_, lane)| lane);
        self.activity == Activity::Working && !is_retry(&self.problem)
            || lanes.any(|lane| lane.is_working && !is_retry(&lane.problem))
    }

    /// The first command that is blocked, alone or in a lane. `next` is the replica's next position.
    pub(crate) fn first_blocked(&self, next: Position) -> Option<Position> {
        if self.since.is_some_and(|since| is_blocked(self.problem.as_ref(), since)) {
            return Some(next);
        }
        self.lanes.iter().find(|(_, lane)| lane.is_blocked()).map(|(position, _)| *position)
    }

    pub(crate) fn since(&self) -> Option<Instant> {
        self.since.or_else(|| self.lanes.values().map(|lane| lane.since).min())
    }

    /// The problem of the oldest command that has one.
    pub(crate) fn problem(&self) -> Option<&Problem> {
        self.problem.as_ref().or_else(|| self.lanes.values().find_map(|lane| lane.problem.as_ref()))
    }

    /// Where the problem of the lane that delivers this position is kept, or else that of the single delivery.
    pub(crate) fn problem_mut(&mut self, lane: Option<Position>) -> &mut Option<Problem> {
        match lane.and_then(|position| self.lanes.get_mut(&position)) {
            Some(lane) => &mut lane.problem,
            None => &mut self.problem,
        }
    }
}
