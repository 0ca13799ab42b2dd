//! Exponential backoff for actions that did not help, such as evicting an owner's pods or retrying
//! unresponsive brokers. Callers pass in the current time.

use std::time::{Duration, Instant};

use backon::{BackoffBuilder, ExponentialBuilder};

/// Delay after the first attempt. Each further attempt doubles it.
const INITIAL_DELAY: Duration = Duration::from_secs(10);
/// Upper bound on the delay.
const MAX_DELAY: Duration = Duration::from_secs(300);
/// The backoff resets after this long without an attempt.
const RESET_AFTER: Duration = Duration::from_secs(900);

/// Backoff state: the number of attempts and the time of the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Backoff {
    attempts: u32,
    last: Instant,
}

impl Backoff {
    /// Records an attempt on top of the `previous` state.
    pub(crate) fn after(previous: Option<Self>, now: Instant) -> Self {
        let previous = previous.filter(|previous| !previous.is_expired(now));
        Self { attempts: previous.map_or(1, |previous| previous.attempts.saturating_add(1)), last: now }
    }

    /// Time until the next attempt is allowed, or `None` if it is allowed now.
    pub(crate) fn remaining(&self, now: Instant) -> Option<Duration> {
        let delays = ExponentialBuilder::new().with_min_delay(INITIAL_DELAY).with_max_delay(MAX_DELAY);
        let delay = delays.without_max_times().build().nth(self.attempts.saturating_sub(1).min(8) as usize)?;
        delay.checked_sub(now.saturating_duration_since(self.last)).filter(|remaining| !remaining.is_zero())
    }

    /// Whether the backoff has expired and can be dropped.
    pub(crate) fn is_expired(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last) >= RESET_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_a_limit_and_resets_when_idle() {
        let start = Instant::now();
        let mut backoff = Backoff::after(None, start);
        assert_eq!(backoff.remaining(start + INITIAL_DELAY), None);
        let mut delays = vec![];
        for _ in 0..7 {
            delays.push(backoff.remaining(start).unwrap().as_secs());
            backoff = Backoff::after(Some(backoff), start);
        }
        assert_eq!(delays, [10, 20, 40, 80, 160, 300, 300]);
        let later = start + RESET_AFTER;
        assert_eq!(Backoff::after(Some(backoff), later), Backoff::after(None, later));
    }
}
