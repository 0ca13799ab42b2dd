//! Tracks when a liveness check is due and how many have failed in a row. No I/O: `now` is an argument.

use std::time::Duration;

use decree_wire::probe::{Liveness, REPORTED_FAILURES};
use tokio::time::Instant;

/// Consecutive failed checks.
#[derive(Debug, Default)]
pub(super) struct FailureCounter {
    /// When the last check began.
    last_started: Option<Instant>,
    failed: u32,
    /// Why the last one failed.
    last_error: String,
    /// How many times the failure has been reported to the kubelet.
    reported: u32,
}

impl FailureCounter {
    /// Whether the probe period has elapsed.
    pub(super) fn due(&self, liveness: &Liveness, now: Instant) -> bool {
        let period = Duration::from_secs(liveness.period_seconds.max(1).into());
        self.last_started.is_none_or(|last_started| now.saturating_duration_since(last_started) >= period)
    }

    pub(super) fn start_check(&mut self, now: Instant) {
        self.last_started = Some(now);
    }

    pub(super) fn record(&mut self, result: Result<(), String>) {
        match result {
            Ok(()) => {
                self.failed = 0;
                self.reported = 0;
            }
            Err(why) => {
                self.failed = self.failed.saturating_add(1);
                self.last_error = why;
            }
        }
    }

    /// The result for the kubelet. Resets after [`REPORTED_FAILURES`] reported failures, so that the next instance starts
    /// from zero.
    pub(super) fn report(&mut self, liveness: &Liveness) -> Result<(), String> {
        if self.failed < liveness.failure_threshold.max(1) {
            return Ok(());
        }
        if self.reported == REPORTED_FAILURES {
            self.failed = 0;
            self.reported = 0;
            return Ok(());
        }
        self.reported += 1;
        Err(format!(
            "the application's own liveness check failed {} times in a row: {}",
            self.failed, self.last_error
        ))
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::probe::{Check, FAILURES, TcpSocket};

    use super::*;

    fn liveness() -> Liveness {
        Liveness {
            check: Check::TcpSocket(TcpSocket { port: 80, host: None }),
            period_seconds: 10,
            timeout_seconds: 1,
            failure_threshold: 3,
            success_threshold: 1,
        }
    }

    fn fail(counter: &mut FailureCounter) {
        counter.record(Err("refused".into()));
    }

    #[test]
    fn a_check_is_due_once_per_probe_period() {
        let mut counter = FailureCounter::default();
        let start = Instant::now();
        assert!(counter.due(&liveness(), start));
        counter.start_check(start);
        assert!(!counter.due(&liveness(), start + Duration::from_secs(9)));
        assert!(counter.due(&liveness(), start + Duration::from_secs(10)));
    }

    #[test]
    fn the_probe_fails_after_the_threshold_of_consecutive_failures() {
        let mut counter = FailureCounter::default();
        fail(&mut counter);
        fail(&mut counter);
        assert_eq!(counter.report(&liveness()), Ok(()));
        counter.record(Ok(()));
        fail(&mut counter);
        fail(&mut counter);
        assert_eq!(counter.report(&liveness()), Ok(()));
        fail(&mut counter);
        assert!(counter.report(&liveness()).unwrap_err().contains("3 times in a row: refused"));
        counter.record(Ok(()));
        assert_eq!(counter.report(&liveness()), Ok(()));
    }

    #[test]
    fn the_failure_count_resets_for_the_next_instance() {
        let mut counter = FailureCounter::default();
        for _ in 0..3 {
            fail(&mut counter);
        }
        for _ in 0..FAILURES {
            assert!(counter.report(&liveness()).is_err(), "the failure is repeated until the kubelet acts");
        }
        while counter.report(&liveness()).is_err() {}
        fail(&mut counter);
        assert_eq!(counter.report(&liveness()), Ok(()));
    }
}
