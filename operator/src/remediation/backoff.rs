//! Exponential backoff for actions that did not help, such as evicting an owner's pods or retrying
//! unresponsive brokers. Callers pass in the current time.

use std::time::{Duration, Instant};

/// Delay after the first attempt. Each further attempt doubles it.
const INITIAL_DELAY: Duration = Duration::from_secs(10);
/// Upper bound on the delay.
const MAX_DELAY: Duration = Duration::from_secs(300);
/// The backoff resets after this long without an attempt.
const RESET_AFTER: Duration = Duration::from_secs(900);

/// Backoff state: the number of attempts and the time of the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    times: u32,
    last: Instant,
}

impl Backoff {
    /// Records an attempt on top of the previous state, `before`.
    #[must_use]
    pub fn after(before: Option<Self>, now: Instant) -> Self {
        let before = before.filter(|before| !before.is_over(now));
        Self { times: before.map_or(1, |before| before.times.saturating_add(1)), last: now }
    }

    /// Time until the next attempt is allowed, or `None` if it is allowed now.
    #[must_use]
    pub fn left(&self, now: Instant) -> Option<Duration> {
        let doublings = self.times.saturating_sub(1).min(8);
        let wait = (INITIAL_DELAY * 2_u32.pow(doublings)).min(MAX_DELAY);
        wait.checked_sub(now.saturating_duration_since(self.last)).filter(|left| !left.is_zero())
    }

    /// Whether the backoff has expired and can be dropped.
    #[must_use]
    pub fn is_over(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last) >= RESET_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_doubles_to_a_limit_and_is_forgotten() {
        let start = Instant::now();
        let mut backoff = Backoff::after(None, start);
        assert_eq!(backoff.left(start + INITIAL_DELAY), None);
        let mut waits = vec![];
        for _ in 0..7 {
            waits.push(backoff.left(start).unwrap().as_secs());
            backoff = Backoff::after(Some(backoff), start);
        }
        assert_eq!(waits, [10, 20, 40, 80, 160, 300, 300]);
        let later = start + RESET_AFTER;
        assert_eq!(Backoff::after(Some(backoff), later), Backoff::after(None, later));
    }
}
