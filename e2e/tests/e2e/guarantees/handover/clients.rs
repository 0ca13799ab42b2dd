//! Clients that send payments with IDs, and keep each decision and each failed attempt.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::util::wait;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::timeline::Timeline;

const PACE: Duration = Duration::from_millis(100);
/// Longer than the sidecar waits for an outcome, so that a pause alone fails no request.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(40);
const RETRY_TIMEOUT: Duration = Duration::from_secs(240);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Retries {
    Forbidden,
    Allowed,
}

#[derive(Default)]
pub(super) struct Clients {
    decisions: Mutex<Vec<Value>>,
    failures: Mutex<Vec<String>>,
    stop: AtomicBool,
}

impl Clients {
    /// Sends payments to `base` until `work` returns. One client keeps its connection, and one reaches every pod.
    pub(super) fn during(
        &self,
        base: &str,
        timeline: &Timeline,
        work: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        std::thread::scope(|scope| {
            let threads = ["keep-alive", "close"]
                .map(|connection| scope.spawn(move || self.pay(base, connection, timeline)));
            let done = work();
            self.stop.store(true, Ordering::SeqCst);
            done?;
            threads
                .into_iter()
                .try_for_each(|thread| thread.join().map_err(|_| anyhow!("a client panicked"))?)
        })
    }

    fn pay(&self, base: &str, connection: &str, timeline: &Timeline) -> Result<()> {
        let service = Client::with_timeout(base, ATTEMPT_TIMEOUT);
        for number in (0_u64..).take_while(|_| !self.stop.load(Ordering::SeqCst)) {
            let id = format!("{connection}-{number}");
            let request = Request {
                headers: vec![("content-type", "application/json".into()), ("connection", connection.into())],
                body: json!({"id": id, "amount": 25 + number % 3 * 50}).to_string(),
                ..Request::post_token("/payments", &id)
            };
            let decision = wait::until(format!("a decision on {id}"), RETRY_TIMEOUT, || {
                service.send(&request).and_then(|reply| reply.json()).map(Some).inspect_err(|error| {
                    let failure = format!("{id} failed: {error:#}");
                    timeline.record(connection, &failure);
                    self.failures.lock().push(failure);
                })
            })?;
            ensure!(decision["payment"]["id"] == id, "{id} got {decision}");
            timeline.record(connection, &format!("decided with limit {}", decision["limit"]));
            self.decisions.lock().push(decision);
            std::thread::sleep(PACE);
        }
        Ok(())
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.decisions.lock().len()
    }

    /// The acknowledged decisions, in log order.
    pub(super) fn decisions(&self) -> Vec<Value> {
        let mut decisions = self.decisions.lock().clone();
        decisions.sort_by_key(|decision| decision["position"].as_u64());
        decisions
    }

    pub(super) fn ensure_retries(&self, retries: Retries) -> Result<()> {
        let failures = self.failures.lock();
        let summary = format!("{} decisions, {} failed attempts", self.acknowledged(), failures.len());
        ensure!(retries == Retries::Allowed || failures.is_empty(), "{summary}; first, {}", failures[0]);
        println!("{summary}");
        Ok(())
    }
}
