//! How far the replica has come, and how far it has to go.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::heartbeat::Digest;
use decree_wire::position::{Incarnation, Position};
use tokio::time::Instant;

use super::progress::Counts;
use super::replay_rate::ReplayEstimator;

#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    pub(crate) incarnation: Option<Incarnation>,
    pub(crate) position: Option<Position>,
    pub(crate) next: Position,
    pub(crate) digests: Option<Digests>,
    pub(crate) counts: Counts,
    pub(crate) head: StartHead,
    /// The end of the replay up to the head is still to be logged.
    pub(crate) is_replay_unlogged: bool,
    /// The application has every command before the head, except those of blocked keys.
    pub(crate) lacks_only_blocked_keys: bool,
    /// Set during the replay into a new application instance.
    pub(crate) rebuild: Option<ReplayEstimator>,
    /// The position reached before the application was rebuilt.
    pub(crate) earlier_position: Option<Position>,
    /// Log time of the current or most recent entry.
    pub(crate) log_time: Option<i64>,
}

/// The digests at the position and at the last multiple of 256.
#[derive(Debug)]
pub(crate) struct Digests {
    pub(crate) generation: u64,
    pub(crate) current: Digest,
    pub(crate) compared: Option<Arc<Digest>>,
}

/// The head that the replica must reach after it starts or is rebuilt.
#[derive(Debug, Default)]
pub(crate) enum StartHead {
    #[default]
    Unknown,
    /// Unknown, but the previous sidecar process had reached its own with the same application instance.
    ReachedBefore,
    At(Position, ReplayEstimator),
}

impl CatchUp {
    pub(crate) fn start_head(&self) -> Option<Position> {
        if let StartHead::At(head, _) = self.head { Some(head) } else { None }
    }

    pub(crate) fn reached(&self) -> bool {
        matches!(self.head, StartHead::ReachedBefore)
            || self.start_head().is_some_and(|head| self.next >= head || self.lacks_only_blocked_keys)
    }

    /// Updates the estimates, and returns the remaining milliseconds to the head.
    pub(super) fn estimate(&mut self, now: Instant) -> Option<u64> {
        if self.reached() {
            self.rebuild = None;
            return None;
        }
        let StartHead::At(head, estimator) = &mut self.head else { return None };
        *estimator = estimator.since_first(self.next, now);
        estimator.at(self.next, Some(*head), now).remaining_ms
    }

    /// Records the position of the log's first entry, which is still to be processed.
    ///
    /// A log that replaces a lost one can start at a very high position. Counting from zero would report a
    /// huge lag and a nearly finished replay.
    pub(crate) fn set_first_position(&mut self, first: Position) {
        self.rebuild = self.rebuild.map(|_| ReplayEstimator::new(first, Instant::now()));
        self.next = first;
    }

    pub(crate) fn set_start_head(&mut self, head: Position) {
        self.head = StartHead::At(head, ReplayEstimator::new(self.next, Instant::now()));
        self.lacks_only_blocked_keys = false;
        self.is_replay_unlogged = true;
    }

    /// The length and the duration of a replay that has reached its head. Returns them only once.
    pub(crate) fn take_finished_replay(&mut self) -> Option<(u64, Duration)> {
        let StartHead::At(_, estimator) = &self.head else { return None };
        if !self.is_replay_unlogged || !self.reached() {
            return None;
        }
        self.is_replay_unlogged = false;
        Some(estimator.done(self.next, Instant::now()))
    }

    pub(crate) fn start_rebuild(&mut self, earlier_position: Option<Position>) {
        self.position = None;
        self.next = Position(0);
        self.digests = None;
        self.head = StartHead::Unknown;
        self.rebuild = Some(ReplayEstimator::new(Position(0), Instant::now()));
        self.earlier_position = earlier_position;
    }
}

/// The log's end as the backend reports it.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogEnd {
    pub(super) current: Option<Position>,
    /// The last known end while the log is unavailable.
    pub(super) last_known: Option<Position>,
    pub(crate) reported_at: Option<Instant>,
}

impl LogEnd {
    /// The end can move backward if a broker lost its disk.
    pub(crate) fn set(&mut self, end: Position) {
        *self = Self { current: Some(end), last_known: None, reported_at: Some(Instant::now()) };
    }

    pub(crate) fn raise(&mut self, end: Position) {
        self.current = self.current.max(Some(end));
    }

    /// Marks the end as unknown, so that the replica does not appear caught up.
    pub(crate) fn clear(&mut self) {
        self.last_known = self.last_known.max(self.current.take());
    }
}
