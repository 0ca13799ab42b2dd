//! A circuit breaker with the semantics of sony/gobreaker. No I/O: the caller supplies the time.
//!
//! ```text
//!   closed ── consecutive failures ─▶ open ── timeout ─▶ half-open ── maxRequests successes ─▶ closed
//!                                      ▲                     │
//!                                      └──── one failure ────┘
//! ```

use std::time::Duration;

use decree_wire::document::features::Breaker as Settings;
use serde::Serialize;
use tokio::time::Instant;

/// The state of a breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum State {
    Closed,
    Open,
    HalfOpen,
}

/// Identifies the period in which a call was admitted. A result from an earlier period is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Generation(u64);

#[derive(Debug)]
pub(super) struct Breaker {
    settings: Settings,
    state: State,
    generation: Generation,
    /// When an open breaker becomes half-open, or a closed one clears its counts.
    expiry: Option<Instant>,
    counts: Counts,
}

#[derive(Debug, Default)]
struct Counts {
    admitted: u32,
    successes: u32,
    consecutive_failures: u32,
}

impl Breaker {
    pub(super) fn new(settings: Settings, now: Instant) -> Self {
        let state = State::Closed;
        let generation = Generation(0);
        let counts = Counts::default();
        let mut breaker = Self { settings, state, generation, expiry: None, counts };
        breaker.enter(State::Closed, now);
        breaker
    }

    pub(super) fn state(&mut self, now: Instant) -> State {
        if self.expiry.is_some_and(|expiry| expiry <= now) {
            self.enter(if self.state == State::Open { State::HalfOpen } else { State::Closed }, now);
        }
        self.state
    }

    /// Admits a call, or returns how long to wait before the next attempt.
    pub(super) fn admit(&mut self, now: Instant) -> Result<Generation, Duration> {
        match self.state(now) {
            State::Open => Err(self.expiry.map_or(Duration::ZERO, |expiry| expiry - now)),
            State::HalfOpen if self.counts.admitted >= self.settings.max_requests => Err(Duration::ZERO),
            State::HalfOpen | State::Closed => {
                self.counts.admitted = self.counts.admitted.saturating_add(1);
                Ok(self.generation)
            }
        }
    }

    /// Records the result of an admitted call. `None` means that it says nothing about the upstream.
    pub(super) fn record(&mut self, generation: Generation, success: Option<bool>, now: Instant) {
        let state = self.state(now);
        if generation != self.generation {
            return;
        }
        let counts = &mut self.counts;
        match success {
            None => counts.admitted = counts.admitted.saturating_sub(1),
            Some(true) => {
                counts.successes = counts.successes.saturating_add(1);
                counts.consecutive_failures = 0;
                if state == State::HalfOpen && counts.successes >= self.settings.max_requests {
                    self.enter(State::Closed, now);
                }
            }
            Some(false) => {
                counts.consecutive_failures += 1;
                if state == State::HalfOpen
                    || counts.consecutive_failures >= self.settings.consecutive_failures
                {
                    self.enter(State::Open, now);
                }
            }
        }
    }

    fn enter(&mut self, state: State, now: Instant) {
        let lasts_ms = match state {
            State::Closed if self.settings.interval_ms == 0 => None,
            State::Closed => Some(self.settings.interval_ms),
            State::Open => Some(self.settings.timeout_ms),
            State::HalfOpen => None,
        };
        self.expiry = lasts_ms.and_then(|lasts| now.checked_add(Duration::from_millis(lasts)));
        self.state = state;
        self.counts = Counts::default();
        self.generation.0 += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn calls(breaker: &mut Breaker, count: usize, success: bool, now: Instant) -> State {
        for _ in 0..count {
            let generation = breaker.admit(now).unwrap();
            breaker.record(generation, Some(success), now);
        }
        breaker.state(now)
    }

    fn closed() -> (Breaker, Instant) {
        let now = Instant::now();
        (Breaker::new(Settings::default(), now), now)
    }

    #[test]
    fn the_sixth_consecutive_failure_opens_the_breaker() {
        let (mut breaker, now) = closed();
        assert_eq!(calls(&mut breaker, 5, false, now), State::Closed);
        calls(&mut breaker, 1, true, now);
        assert_eq!(calls(&mut breaker, 5, false, now), State::Closed);
        assert_eq!(calls(&mut breaker, 1, false, now), State::Open);
        assert_eq!(breaker.admit(now + 3 * SECOND), Err(7 * SECOND));
    }

    #[test]
    fn the_interval_clears_the_counts_unless_it_is_zero() {
        for (interval_ms, expected) in [(60_000, State::Closed), (0, State::Open)] {
            let now = Instant::now();
            let mut breaker = Breaker::new(Settings { interval_ms, ..Settings::default() }, now);
            calls(&mut breaker, 5, false, now);
            assert_eq!(calls(&mut breaker, 1, false, now + 60 * SECOND), expected);
        }
    }

    #[test]
    fn half_open_admits_max_requests_and_closes_after_that_many_successes() {
        let (mut breaker, now) = closed();
        calls(&mut breaker, 6, false, now);
        let now = now + 10 * SECOND;
        let trials: Vec<_> = (0..9).filter_map(|_| breaker.admit(now).ok()).collect();
        assert_eq!((trials.len(), breaker.state(now)), (5, State::HalfOpen));
        for trial in &trials[..4] {
            breaker.record(*trial, Some(true), now);
        }
        assert_eq!((breaker.admit(now), breaker.state(now)), (Err(Duration::ZERO), State::HalfOpen));
        breaker.record(trials[4], None, now);
        assert_eq!(calls(&mut breaker, 1, true, now), State::Closed, "an inconclusive trial frees its slot");
    }

    #[test]
    fn one_failed_trial_reopens_the_breaker_and_late_results_are_ignored() {
        let (mut breaker, now) = closed();
        let late = breaker.admit(now).unwrap();
        calls(&mut breaker, 6, false, now);
        let now = now + 10 * SECOND;
        breaker.record(late, Some(false), now);
        assert_eq!(calls(&mut breaker, 4, true, now), State::HalfOpen);
        breaker.record(late, Some(true), now);
        assert_eq!(calls(&mut breaker, 1, false, now), State::Open);
        assert_eq!(breaker.admit(now), Err(10 * SECOND));
    }
}
