//! Runs the application's original liveness probe, since the kubelet probes the sidecar instead.
//!
//! ```text
//!   kubelet ─ every second ─▶ ask ─▶ (cached result)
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
    count: Mutex<FailureCounter>,
    asked: Notify,
}

impl Probe {
    /// Without `liveness`, the application always counts as alive.
    #[must_use]
    pub fn new(liveness: Option<Liveness>, ip: String) -> Self {
        Self { liveness, ip, count: Mutex::default(), asked: Notify::new() }
    }

    /// Returns the cached result without blocking, and triggers a check if one is due.
    ///
    /// # Errors
    /// Returns why the application must be restarted.
    pub fn ask(&self, now: Instant) -> Result<(), String> {
        let Some(liveness) = &self.liveness else { return Ok(()) };
        let mut count = self.count.lock();
        if count.due(liveness, now) {
            self.asked.notify_one();
        }
        count.told(liveness)
    }

    /// Runs each check that becomes due, until `stop` is canceled.
    pub async fn run(&self, stop: CancellationToken) {
        let Some(liveness) = &self.liveness else { return stop.cancelled().await };
        let limit = Duration::from_secs(liveness.timeout_seconds.max(1).into());
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = self.asked.notified() => {}
            }
            self.count.lock().begins(Instant::now());
            let checked = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                checked = tokio::time::timeout(limit, check(&liveness.check, &self.ip)) => checked,
            };
            let result = checked.unwrap_or_else(|_| Err(format!("no response within {limit:?}")));
            if let Err(why) = &result {
                tracing::warn!(why, "the application's liveness check failed");
            }
            self.count.lock().checked(result);
        }
    }
}
