//! Decides when a request may start while earlier ones are in flight.
//!
//! If only one request is in flight at a time, work that arrives meanwhile shares the next one. That saves CPU time, but
//! adds half a round trip on average. So requests overlap only if the round trip is long, and are then spread evenly over
//! it. The round trip is the shortest of the recent durations, because a busy CPU makes most of them long too.

use std::collections::VecDeque;
use std::future::pending;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Maximum number of requests in flight.
pub(crate) const MAX_IN_FLIGHT: usize = 32;
/// How many requests may start during one round trip.
const STARTS_PER_ROUND_TRIP: u32 = 16;
/// The shortest round trip at which requests overlap. Timers have a resolution of one millisecond.
const MIN_ROUND_TRIP: Duration = Duration::from_micros(1500);
const MIN_INTERVAL: Duration = Duration::from_micros(500);
/// How many durations are kept.
const SAMPLES: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct Pacer {
    durations: VecDeque<Duration>,
    last_start: Option<Instant>,
}

impl Pacer {
    /// Records the start of a request, and returns its time.
    pub(crate) fn start(&mut self) -> Instant {
        *self.last_start.insert(Instant::now())
    }

    /// Records how long a request took.
    pub(crate) fn finish(&mut self, duration: Duration) {
        if self.durations.len() == SAMPLES {
            self.durations.pop_front();
        }
        self.durations.push_back(duration);
    }

    /// Waits until another request may start. Never completes if one of those `in_flight` must finish first.
    pub(crate) async fn ready(&self, in_flight: usize) {
        if in_flight == 0 {
            return;
        }
        match self.next_start() {
            Some(start) if in_flight < MAX_IN_FLIGHT => {
                // A timer would wait for its next tick.
                if start > Instant::now() {
                    sleep_until(start).await;
                }
            }
            Some(_) | None => pending().await,
        }
    }

    fn next_start(&self) -> Option<Instant> {
        let round_trip = self.durations.iter().min().filter(|shortest| **shortest >= MIN_ROUND_TRIP)?;
        Some(self.last_start? + MIN_INTERVAL.max(*round_trip / STARTS_PER_ROUND_TRIP))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    /// How long a second request waits after requests that took `millis`, or `None` if it waits for the first.
    async fn wait_after(millis: &[u64], in_flight: usize) -> Option<Duration> {
        let mut pacer = Pacer::default();
        for millis in millis {
            pacer.finish(Duration::from_millis(*millis));
        }
        let started = pacer.start();
        timeout(Duration::from_secs(60), pacer.ready(in_flight)).await.ok().map(|()| started.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn requests_are_spread_over_a_long_round_trip_up_to_the_limit() {
        assert_eq!(wait_after(&[160, 400], 1).await, Some(Duration::from_millis(10)));
        assert_eq!(wait_after(&[160], MAX_IN_FLIGHT).await, None);
        assert_eq!(wait_after(&[160], 0).await, Some(Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn requests_do_not_overlap_while_a_recent_one_was_quick() {
        assert_eq!(wait_after(&[], 1).await, None);
        assert_eq!(wait_after(&[1, 160, 160], 1).await, None);
        let mut millis = [160; SAMPLES + 1];
        millis[0] = 1;
        assert_eq!(wait_after(&millis, 1).await, Some(Duration::from_millis(10)));
    }
}
