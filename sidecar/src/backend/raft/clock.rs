//! The time with which a leader stamps entries: its own clock, unless the other voters' clocks contradict it.
//!
//! Log time never decreases, so one entry from the future stops it until that time arrives. The leader therefore compares
//! its clock with the voters' at intervals. In between, the monotonic clock reveals any step of its wall clock.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use crate::util::now_ms;

mod agreement;
pub(crate) mod poll;

use agreement::{Agreement, agree, is_close};

/// How long a write waits for this member's first comparison. That normally takes one round trip.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a write waits for a comparison after a step. It then continues from the time before the step.
const STEP_TIMEOUT: Duration = Duration::from_millis(250);

/// A wall-clock time, in milliseconds since the Unix epoch, that advances with the monotonic clock.
#[derive(Clone, Copy, Debug)]
struct Reading {
    time: i64,
    at: Instant,
}

impl Reading {
    fn new(time: i64) -> Self {
        Self { time, at: Instant::now() }
    }

    /// How far it is ahead of `now`.
    fn offset_from(self, now: i64) -> i64 {
        let elapsed = i64::try_from(self.at.elapsed().as_millis()).unwrap_or(i64::MAX);
        self.time.saturating_add(elapsed).saturating_sub(now)
    }
}

#[derive(Clone, Copy, Debug)]
struct Comparison {
    own_clock: Reading,
    agreement: Agreement,
}

impl Comparison {
    fn has_stepped(self, now: i64) -> bool {
        !is_close(self.own_clock.offset_from(now), 0)
    }

    /// The agreement, with its offset relative to the local time `now`.
    fn agreement_at(self, now: i64) -> Agreement {
        let correction = if self.has_stepped(now) { self.own_clock.offset_from(now) } else { 0 };
        Agreement { offset: self.agreement.offset.saturating_add(correction), ..self.agreement }
    }
}

/// The group's time as this member knows it. It is the local clock unless a [`poll::ClockPoll`] runs.
#[derive(Debug, Default)]
pub(crate) struct GroupClock {
    is_polled: AtomicBool,
    latest: watch::Sender<Option<Comparison>>,
    /// Notified when a write waits for a comparison.
    wanted: Notify,
    /// Leader only: the pods whose clocks differ from the local one, and how many milliseconds they are ahead.
    skewed: Mutex<Vec<(String, i64)>>,
}

impl GroupClock {
    /// Returns the time in milliseconds since the Unix epoch.
    pub(super) async fn now(&self) -> i64 {
        let mut now = now_ms();
        let mut latest = *self.latest.borrow();
        if latest.is_none_or(|latest| latest.has_stepped(now)) && self.is_polled.load(Ordering::Relaxed) {
            Box::pin(self.wait_for_comparison(if latest.is_some() { STEP_TIMEOUT } else { FIRST_TIMEOUT }))
                .await;
            now = now_ms();
            latest = *self.latest.borrow();
        }
        now.saturating_add(latest.map_or(0, |latest| latest.agreement_at(now).offset))
    }

    async fn wait_for_comparison(&self, limit: Duration) {
        let mut comparisons = self.latest.subscribe();
        self.wanted.notify_one();
        let _ = timeout(limit, comparisons.changed()).await;
    }

    pub(super) fn skewed(&self) -> Vec<(String, i64)> {
        self.skewed.lock().clone()
    }

    /// Records by how much the clocks of the responding voters are ahead of the local time `now`.
    fn compare(&self, now: i64, offsets: &[i64], log_time: i64) {
        let previous = self.latest.borrow().map(|latest| latest.agreement_at(now));
        self.record(now, agree(offsets, previous.unwrap_or_default(), log_time.saturating_sub(now)));
    }

    fn record(&self, now: i64, agreement: Agreement) {
        self.latest.send_replace(Some(Comparison { own_clock: Reading::new(now), agreement }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    #[tokio::test(start_paused = true)]
    async fn a_step_is_ignored_until_the_voters_confirm_it() {
        let clock = GroupClock { is_polled: true.into(), ..GroupClock::default() };
        let before = now_ms() - 8 * HOUR;
        clock.compare(before, &[0, 0], before);
        assert!((before..before + HOUR).contains(&clock.now().await), "no comparison arrives");
        let confirm = async {
            clock.wanted.notified().await;
            clock.compare(now_ms(), &[0, 0], before);
        };
        let (time, ()) = tokio::join!(clock.now(), confirm);
        assert!(time > before + 7 * HOUR);
    }
}
