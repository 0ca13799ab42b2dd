//! Estimates the remaining time of a replay. No I/O: `now` is an argument.

use std::time::Duration;

use decree_wire::heartbeat::Rebuild;
use decree_wire::position::Position;
use tokio::time::Instant;

/// Minimum number of replayed positions for an estimate.
const MIN_SAMPLE: u64 = 20;

/// The position and time at which a replay started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplayEstimator {
    from: Position,
    began: Instant,
}

impl ReplayEstimator {
    pub(crate) fn new(from: Position, now: Instant) -> Self {
        Self { from, began: now }
    }

    /// Restarts the clock if nothing has been replayed yet, since the application may be slow to start
    /// listening.
    pub(crate) fn since_first(self, next: Position, now: Instant) -> Self {
        if next == self.from { Self::new(next, now) } else { self }
    }

    /// The number of positions before `next` that were replayed, and how long that took.
    pub(crate) fn done(&self, next: Position, now: Instant) -> (u64, Duration) {
        (next.0.saturating_sub(self.from.0), now.saturating_duration_since(self.began))
    }

    /// The progress at `next`. `target` is `None` until the log's head is known.
    pub(crate) fn at(&self, next: Position, target: Option<Position>, now: Instant) -> Rebuild {
        let (done, elapsed) = self.done(next, now);
        let left = target.map(|target| u128::from(target.0.saturating_sub(next.0)));
        let remaining_ms = match left {
            Some(left) if done >= MIN_SAMPLE => {
                Some(u64::try_from(elapsed.as_millis() * left / u128::from(done)).unwrap_or(u64::MAX))
            }
            _ => None,
        };
        Rebuild { target: target.unwrap_or(next).max(next), position: next, remaining_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_is_extrapolated_from_the_rate_so_far() {
        let started = Instant::now();
        let replay = ReplayEstimator::new(Position(100), started);
        let at = |next, target| replay.at(Position(next), target, started + Duration::from_secs(10));
        let target = Some(Position(300));
        assert_eq!(at(200, target).remaining_ms, Some(10_000));
        assert_eq!(at(300, target).remaining_ms, Some(0));
        assert_eq!(at(101, target).remaining_ms, None, "too early to say");
        let estimate = at(150, None);
        assert_eq!((estimate.target, estimate.remaining_ms), (Position(150), None));
    }
}
