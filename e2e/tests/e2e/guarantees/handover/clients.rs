//! Clients that send payments with IDs, and keep each decision and each failed attempt.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::client::{Client, Request};
use decree_e2e::util::threads::{join, stop_after};
use decree_e2e::util::wait;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::timeline::Timeline;

/// Keys for an engine that declares them. The last one is a key only from protocol level 19 on.
const PAYERS: [&str; 4] = ["ann", "bob", "José", "Дмитрий"];
const PACE: Duration = Duration::from_millis(100);
/// A client waits this much longer than the sidecar, so that a pause alone fails no request.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(10);
const RETRY_TIMEOUT: Duration = Duration::from_secs(240);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retries {
    Forbidden,
    Allowed,
}

/// Where payments go.
pub(super) struct Target {
    pub(super) base: String,
    pub(super) path: &'static str,
    pub(super) token: Option<String>,
    /// How long the sidecar waits for an outcome.
    pub(super) wait: Duration,
}

#[derive(Default)]
pub(crate) struct Clients {
    decisions: Mutex<Vec<Value>>,
    failures: Mutex<Vec<String>>,
    stop: AtomicBool,
    /// The fault that the next payment causes.
    poison: Mutex<Option<&'static str>>,
}

impl Clients {
    /// Sends payments until `work` returns. One client keeps its connection, and one reaches every pod.
    pub(super) fn during(
        &self,
        target: &Target,
        timeline: &Timeline,
        work: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        std::thread::scope(|scope| {
            let threads = ["keep-alive", "close"]
                .map(|connection| scope.spawn(move || self.pay(target, connection, timeline)));
            let done = stop_after(&self.stop, work);
            done?;
            threads.into_iter().try_for_each(|thread| join(thread)?)
        })
    }

    /// Makes the next payment cause a fault in the application. Its client retries it like any other.
    pub(super) fn send_poison(&self, fault: &'static str) {
        *self.poison.lock() = Some(fault);
    }

    fn pay(&self, target: &Target, connection: &str, timeline: &Timeline) -> Result<()> {
        let service = Client::with_timeout(&target.base, target.wait + TIMEOUT_MARGIN);
        let mut headers = vec![
            ("content-type", "application/json".into()),
            ("connection", connection.into()),
            ("prefer", format!("wait={}", target.wait.as_secs())),
        ];
        headers.extend(target.token.iter().map(|token| ("authorization", format!("Bearer {token}"))));
        for number in (0_usize..).take_while(|_| !self.stop.load(Ordering::SeqCst)) {
            let id = format!("{connection}-{number}");
            let fault = self.poison.lock().take();
            let payer = PAYERS[number % PAYERS.len()];
            let amount = 25 + number % 3 * 50;
            let request = Request {
                headers: headers.clone(),
                body: json!({"id": id, "payer": payer, "amount": amount, "fault": fault}).to_string(),
                ..Request::post_token(target.path, &id)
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
    pub(crate) fn decisions(&self) -> Vec<Value> {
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
