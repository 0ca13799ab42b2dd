//! Runs the application's original liveness probe, since the kubelet probes the sidecar instead.
//!
//! ```text
//!   kubelet ─ every second ─▶ poll ─▶ (cached result)
//!                              └─▶ run: one check per probe period ─▶ failure count
//! ```
//!
//! Checks run only while the kubelet is probing, which starts once the container is up and its initial delay
//! has passed.

use std::time::Duration;

use decree_wire::probe::Liveness;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

mod check;
mod schedule;
#[cfg(test)]
mod tests;

use check::check;
use schedule::FailureCounter;

/// The application's original liveness probe.
#[derive(Debug)]
pub struct Probe {
    liveness: Option<Liveness>,
    /// The target address for probes that specify no host.
    ip: String,
    failures: Mutex<FailureCounter>,
    due_signal: Notify,
}

impl Probe {
    /// Without `liveness`, the application always counts as alive.
    #[must_use]
    pub fn new(liveness: Option<Liveness>, ip: String) -> Self {
        Self { liveness, ip, failures: Mutex::default(), due_signal: Notify::new() }
    }

    /// Returns the cached result without blocking, and triggers a check if one is due.
    ///
    /// # Errors
    /// Returns why the application must be restarted.
    pub fn poll(&self, now: Instant) -> Result<(), String> {
        let Some(liveness) = &self.liveness else { return Ok(()) };
        let mut failures = self.failures.lock();
        if failures.due(liveness, now) {
            self.due_signal.notify_one();
        }
        failures.report(liveness)
    }

    /// Runs each check that becomes due, until `stop` is canceled.
    pub async fn run(&self, stop: CancellationToken) {
        let Some(liveness) = &self.liveness else { return stop.cancelled().await };
        let limit = Duration::from_secs(liveness.timeout_seconds.max(1).into());
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = self.due_signal.notified() => {}
            }
            self.failures.lock().start_check(Instant::now());
            let outcome = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                outcome = tokio::time::timeout(limit, check(&liveness.check, &self.ip)) => outcome,
            };
            let result = outcome.unwrap_or_else(|_| Err(format!("no response within {limit:?}")));
            if let Err(why) = &result {
                tracing::warn!(why, "the application's liveness check failed");
            }
            self.failures.lock().record(result);
        }
    }
}
