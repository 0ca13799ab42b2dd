//! The application's current speed, as a moving average of its deliveries.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The average before the first delivery. A fast application soon corrects it, but a slow one would have to apply
/// everything that a lower value had let into the log.
const ASSUMED_DURATION: Duration = Duration::from_millis(250);
/// A delivery moves the average by its difference from it, divided by this.
const SMOOTHING: u32 = 8;
/// The shortest gap between deliveries that counts as a pause.
const MIN_PAUSE: Duration = Duration::from_millis(500);

/// Passes the deliveries' times to the queue. Clones share the average.
#[derive(Clone, Debug, Default)]
pub(crate) struct Speed(Arc<Mutex<RecentDeliveries>>);

impl Speed {
    pub(crate) fn record(&self, elapsed: Duration) {
        self.0.lock().record(elapsed, Instant::now());
    }

    pub(crate) fn current(&self) -> RecentDeliveries {
        *self.0.lock()
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RecentDeliveries {
    average: Option<Duration>,
    last_finished: Option<Instant>,
}

impl RecentDeliveries {
    fn record(&mut self, elapsed: Duration, now: Instant) {
        let average = self.average.unwrap_or(elapsed);
        self.average = Some((average * (SMOOTHING - 1) + elapsed) / SMOOTHING);
        self.last_finished = Some(now);
    }

    pub(crate) fn average(&self) -> Duration {
        self.average.unwrap_or(ASSUMED_DURATION)
    }

    /// Whether the last delivery is as recent as it would be in a busy application.
    pub(crate) fn are_finishing(&self, now: Instant) -> bool {
        self.last_finished.is_some_and(|last| now < last + MIN_PAUSE.max(2 * self.average()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_average_follows_the_deliveries_and_decides_what_counts_as_a_pause() {
        let seconds = Duration::from_secs;
        let now = Instant::now();
        let mut recent = RecentDeliveries::default();
        assert!(!recent.are_finishing(now));
        recent.record(seconds(8), now);
        assert_eq!(recent.average(), seconds(8));
        recent.record(seconds(16), now);
        assert_eq!(recent.average(), seconds(9));
        assert!(recent.are_finishing(now + seconds(17)) && !recent.are_finishing(now + seconds(18)));
    }
}
