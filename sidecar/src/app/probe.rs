//! Runs the application's original liveness probe, since the kubelet probes the sidecar instead.
//!
//! ```text
//!   kubelet ─ every second ─▶ poll ─▶ (cached result)
//!                              └─▶ run: one check per probe period ─▶ failure count
//! ```
//!
//! Checks run only while the kubelet is probing, which starts once the container is up and its initial delay
//! has passed.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use decree_wire::attributes::header::HOOK;
use decree_wire::probe::{Check, Liveness};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::http::HttpApp;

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
    app: OnceLock<Weak<HttpApp>>,
}

impl Probe {
    /// Without `liveness`, the application always counts as alive.
    pub fn new(liveness: Option<Liveness>, ip: String) -> Self {
        Self { liveness, ip, failures: Mutex::default(), due_signal: Notify::new(), app: OnceLock::new() }
    }

    /// Gives the checks the time of a replay to `app`.
    pub(crate) fn follow_replays(&self, app: &Arc<HttpApp>) {
        self.app.get_or_init(|| Arc::downgrade(app));
    }

    /// A check that fails at the replay's time is repeated at the present time.
    async fn check(&self, original: &Check) -> Result<(), String> {
        if let Some(replayed) = self.at_replay_time(original)
            && check(&replayed, &self.ip).await.is_ok()
        {
            return Ok(());
        }
        check(original, &self.ip).await
    }

    /// The header has the hook's token, so it goes only to the application's own port.
    fn at_replay_time(&self, original: &Check) -> Option<Check> {
        let mut get = match original {
            Check::HttpGet(get) if get.host.is_none() => get.clone(),
            _ => return None,
        };
        let value = self.app.get()?.upgrade()?.replay_header(get.port)?;
        get.headers.push((HOOK.into(), value.to_str().ok()?.into()));
        Some(Check::HttpGet(get))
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
                outcome = tokio::time::timeout(limit, self.check(&liveness.check)) => outcome,
            };
            let result = outcome.unwrap_or_else(|_| Err(format!("no response within {limit:?}")));
            if let Err(why) = &result {
                tracing::warn!(why, "the application's liveness check failed");
            }
            self.failures.lock().record(result);
        }
    }
}
