//! The times by which snapshots are stamped, scheduled and pruned.
//!
//! A manifest's time comes from the agent that took the snapshot, and that agent's clock may be wrong. Log time is a second
//! opinion. Where the two differ, each decision uses the one that keeps more history.

use std::time::Duration;

use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::manifest::Manifest;
use crate::util::ambient::now_ms;

#[derive(Debug, Default)]
pub(super) struct Clock {
    /// The log time of the latest snapshot entry that this process has read.
    log_time: Mutex<Option<i64>>,
}

impl Clock {
    pub(super) fn observe(&self, log_time: i64) {
        let mut latest = self.log_time.lock();
        *latest = Some(log_time).max(*latest);
    }

    /// The time for a new manifest. If it were too early, the snapshot would soon replace the retained history.
    pub(super) fn stamp(&self) -> i64 {
        now_ms().max(self.log_time())
    }

    /// A time that both the local clock and the log have reached.
    pub(super) fn reached(&self) -> i64 {
        now_ms().min(self.log_time())
    }

    fn log_time(&self) -> i64 {
        self.log_time.lock().unwrap_or(i64::MIN)
    }
}

/// Measures the age of a class's newest snapshot.
#[derive(Debug)]
pub(super) struct SnapshotAge {
    newest: Option<Position>,
    first_seen: Instant,
}

impl SnapshotAge {
    pub(super) fn new() -> Self {
        Self { newest: None, first_seen: Instant::now() }
    }

    /// A snapshot is at least as old as this agent has known it, even if its time lies in the future. Without a snapshot,
    /// this is the time that the agent has known of none.
    pub(super) fn of(&mut self, newest: Option<&Manifest>) -> Duration {
        let position = newest.map(|newest| newest.id.position);
        if position != self.newest {
            *self = Self { newest: position, ..Self::new() };
        }
        let by_stamp = newest.map_or(0, |newest| now_ms().saturating_sub(newest.time));
        Duration::from_millis(by_stamp.max(0).unsigned_abs()).max(self.first_seen.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::snapshot::manifest::tests::manifest;
    use crate::util::ambient::simulate;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn stamps_take_the_later_time_and_pruning_the_earlier() {
        simulate(0);
        advance(5 * SECOND).await;
        let clock = Clock::default();
        assert_eq!((clock.stamp(), clock.reached()), (5000, i64::MIN));
        clock.observe(2000);
        assert_eq!((clock.stamp(), clock.reached()), (5000, 2000));
        clock.observe(9000);
        clock.observe(1000);
        assert_eq!((clock.stamp(), clock.reached()), (9000, 5000), "a replay does not lower log time");
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_from_the_future_ages_from_when_it_appears() {
        simulate(0);
        let taken = |position, time| Manifest { time, ..manifest("a", position) };
        let mut age = SnapshotAge::new();
        advance(60 * SECOND).await;
        assert_eq!(age.of(None), 60 * SECOND);
        assert_eq!(age.of(Some(&taken(1, 20_000))), 40 * SECOND);
        for position in [2, 3] {
            let future = taken(position, 8 * 3_600_000);
            assert_eq!(age.of(Some(&future)), Duration::ZERO);
            advance(5 * SECOND).await;
            assert_eq!(age.of(Some(&future)), 5 * SECOND);
        }
    }
}
