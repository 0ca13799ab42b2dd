//! Schedules the synchronization of broker quotas and caches its results.
//!
//! Synchronization runs in the background, so a reconcile never waits for it. Each engine has at most one in
//! flight. It starts when the targets or the credentials change, and periodically otherwise.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::{BackoffBuilder, ExponentialBuilder};
use decree_kafka::Connection;
use decree_wire::position::EngineName;
use parking_lot::Mutex;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::backend::kafka::quotas::plan::{Target, Targets};
use crate::backend::kafka::quotas::sync::{Outcome, sync};
use crate::backend::kafka::quotas::warning::warning;
use crate::model::conditions::Alert;

/// Interval between synchronizations after a success. It reverts manual changes.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_secs(5))
    .with_max_delay(MAX_RETRY_DELAY)
    .with_max_times(5);
/// Requeue delay after the recorded pods change. A status write does not trigger a reconcile.
const STATUS_DELAY: Duration = Duration::from_secs(1);
/// Maximum concurrent synchronizations over all engines.
const MAX_CONCURRENT_SYNCS: usize = 16;

/// What one reconcile observed.
#[derive(Debug)]
pub(crate) struct QuotaInputs<'a> {
    /// The engine's UID.
    pub(crate) uid: &'a str,
    /// The operator's connection. `None` while Kafka is not known to be available.
    pub(crate) connection: Option<&'a Connection>,
    pub(crate) targets: Targets,
    /// The pods in the current status.
    pub(crate) recorded: &'a [String],
    /// The warning in the current status. After an operator restart, it stays until there is a new result.
    pub(crate) alert: Option<Alert>,
}

/// What the reconcile should report.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct QuotaReport {
    /// The pods to record in the status. `None` keeps the recorded ones.
    pub(crate) pods: Option<Vec<String>>,
    pub(crate) alert: Option<Alert>,
    /// The delay until the engine needs another reconcile.
    pub(crate) requeue: Option<Duration>,
}

/// The scheduler for all engines. It holds no state for engines without broker quotas.
#[derive(Debug)]
pub(crate) struct QuotaScheduler {
    engines: Mutex<HashMap<EngineName, State>>,
    permits: Arc<Semaphore>,
    /// Triggers a reconcile of an engine whose synchronization finished.
    finished: mpsc::Sender<EngineName>,
}

#[derive(Debug, Default)]
struct State {
    uid: String,
    /// The arguments of the latest synchronization.
    request: Option<(Connection, Targets)>,
    in_flight: Option<oneshot::Receiver<Outcome>>,
    /// When to repeat an unchanged request.
    next: Option<Instant>,
    failures: u32,
    /// The pods to record, until the status contains them.
    unwritten: Option<Vec<String>>,
    alert: Option<Alert>,
}

impl QuotaScheduler {
    pub(crate) fn new(finished: mpsc::Sender<EngineName>) -> Self {
        Self { engines: Mutex::default(), permits: Arc::new(Semaphore::new(MAX_CONCURRENT_SYNCS)), finished }
    }

    /// Collects the result of a finished synchronization, and starts another if one is due.
    pub(crate) fn poll(&self, name: &EngineName, inputs: QuotaInputs<'_>, now: Instant) -> QuotaReport {
        self.release_predecessor(name, inputs.uid);
        let mut engines = self.engines.lock();
        let state = engines.entry(name.clone()).or_insert_with(|| State {
            uid: inputs.uid.to_owned(),
            alert: inputs.alert,
            ..State::default()
        });
        state.collect(inputs.recorded, now);
        if let Some(connection) = inputs.connection
            && state.is_due(connection, &inputs.targets, now)
        {
            state.request = Some((connection.clone(), inputs.targets.clone()));
            state.in_flight = Some(self.spawn(name.clone(), connection.clone(), inputs.targets));
        }
        state.report(now)
    }

    /// Drops an engine's state and leaves its quotas on the brokers.
    pub(crate) fn forget(&self, name: &EngineName) {
        self.engines.lock().remove(name);
    }

    /// Drops the state of a deleted engine, and makes one attempt to remove its quotas.
    pub(crate) fn release(&self, name: &EngineName) {
        let state = self.engines.lock().remove(name);
        let Some(State { request: Some((connection, mut targets)), in_flight, .. }) = state else { return };
        targets.retain(|_, target| std::mem::replace(target, Target::Remove) != Target::Record);
        if targets.is_empty() {
            return;
        }
        let name = name.clone();
        let permits = self.permits.clone();
        tokio::spawn(async move {
            // Otherwise the running synchronization could set a quota after its removal.
            if let Some(in_flight) = in_flight {
                _ = in_flight.await;
            }
            let _permit = permits.acquire().await;
            if let Err(error) = sync(&name, connection, &targets).await.result {
                tracing::warn!(engine = %name, %error, "failed to remove a deleted engine's producer quotas");
            }
        });
    }

    /// Releases a deleted engine that was recreated under the same name before its deletion was noticed.
    pub(crate) fn release_predecessor(&self, name: &EngineName, uid: &str) {
        let recreated = self.engines.lock().get(name).is_some_and(|state| state.uid != uid);
        if recreated {
            self.release(name);
        }
    }

    fn spawn(
        &self,
        name: EngineName,
        connection: Connection,
        targets: Targets,
    ) -> oneshot::Receiver<Outcome> {
        let (sender, receiver) = oneshot::channel();
        let permits = self.permits.clone();
        let finished = self.finished.clone();
        tokio::spawn(async move {
            let _permit = permits.acquire().await;
            if sender.is_closed() {
                return; // the engine was paused in the meantime
            }
            let outcome = sync(&name, connection, &targets).await;
            if let Err(error) = &outcome.result {
                tracing::warn!(engine = %name, %error, "failed to update producer quotas");
            }
            if sender.send(outcome).is_ok() && finished.try_send(name).is_err() {
                tracing::debug!("reconcile queue is full; dropping the trigger");
            }
        });
        receiver
    }
}

impl State {
    fn collect(&mut self, recorded: &[String], now: Instant) {
        match self.in_flight.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Ok(outcome)) => self.finish(outcome, now),
            // The task panicked.
            Some(Err(TryRecvError::Closed)) => {
                self.in_flight = None;
                self.next = Some(now + MAX_RETRY_DELAY);
            }
            Some(Err(TryRecvError::Empty)) | None => {}
        }
        self.unwritten.take_if(|pods| pods == recorded);
    }

    fn finish(&mut self, outcome: Outcome, now: Instant) {
        self.in_flight = None;
        self.unwritten = outcome.pods;
        match outcome.result {
            Ok(()) => {
                self.failures = 0;
                self.alert = None;
                self.next = Some(now + RESYNC_INTERVAL);
            }
            Err(error) => {
                let delay = RETRY_BACKOFF.build().nth(self.failures as usize);
                self.next = Some(now + delay.unwrap_or(MAX_RETRY_DELAY));
                self.failures = self.failures.saturating_add(1);
                self.alert = warning(&error, self.failures).or(self.alert.take());
            }
        }
    }

    fn is_due(&self, connection: &Connection, targets: &Targets, now: Instant) -> bool {
        let unchanged = self.request.as_ref().is_some_and(|last| last.0 == *connection && last.1 == *targets);
        // Targets are derived from the status, so they are stale until it is written.
        let idle = self.in_flight.is_none() && self.unwritten.is_none();
        idle && (!unchanged || self.next.is_none_or(|next| next <= now))
    }

    fn report(&self, now: Instant) -> QuotaReport {
        let next = self.next.filter(|next| *next > now).map(|next| next - now);
        let requeue = if self.unwritten.is_some() { Some(STATUS_DELAY) } else { next };
        QuotaReport { pods: self.unwritten.clone(), alert: self.alert.clone(), requeue }
    }
}

#[cfg(test)]
mod tests {
    use decree_kafka::Error;

    use super::*;

    fn connection() -> Connection {
        Connection::plain(["a:1"], "test")
    }

    fn targets(target: Target) -> Targets {
        Targets::from([("p".to_owned(), target)])
    }

    fn started(target: Target) -> State {
        State { request: Some((connection(), targets(target))), ..State::default() }
    }

    fn failed(error: Error) -> Outcome {
        Outcome { pods: None, result: Err(error) }
    }

    #[test]
    fn an_unchanged_request_is_repeated_only_periodically() {
        let mut state = started(Target::Set(1));
        let now = Instant::now();
        state.finish(Outcome { pods: Some(vec!["p".into()]), result: Ok(()) }, now);
        state.collect(&["p".into()], now);
        assert!(!state.is_due(&connection(), &targets(Target::Set(1)), now));
        assert!(state.is_due(&connection(), &targets(Target::Set(1)), now + RESYNC_INTERVAL));
        assert!(state.is_due(&connection(), &targets(Target::Set(2)), now));
        assert!(state.is_due(&Connection::plain(["b:1"], "test"), &targets(Target::Set(1)), now));
    }

    #[test]
    fn nothing_starts_until_the_previous_result_is_in_the_status() {
        let now = Instant::now();
        let (sender, receiver) = oneshot::channel();
        let mut state = State { in_flight: Some(receiver), ..started(Target::Record) };
        let is_due = |state: &State| state.is_due(&connection(), &targets(Target::Set(1)), now);
        state.collect(&[], now);
        assert!(!is_due(&state));
        sender.send(Outcome { pods: Some(vec!["p".into()]), result: Ok(()) }).unwrap();
        state.collect(&[], now);
        assert!(!is_due(&state));
        let expected = QuotaReport { pods: Some(vec!["p".into()]), alert: None, requeue: Some(STATUS_DELAY) };
        assert_eq!(state.report(now), expected);
        state.collect(&["p".into()], now);
        assert!(is_due(&state));
    }

    #[test]
    fn a_missing_acl_is_reported_at_once_and_retried_with_backoff() {
        let mut state = started(Target::Record);
        let now = Instant::now();
        let reports = [1, 2, 3, 4, 5, 6].map(|attempt: u32| {
            let attempt = attempt.to_string();
            let brokers = String::new();
            let needs = String::new();
            state.finish(failed(Error::Unauthorized { attempt, brokers, needs }), now);
            state.report(now)
        });
        assert_eq!(
            reports.each_ref().map(|report| report.requeue.unwrap().as_secs()),
            [5, 10, 20, 40, 60, 60]
        );
        assert!(reports[0].alert.as_ref().unwrap().message.contains("DescribeConfigs and AlterConfigs"));
        assert!(reports.iter().all(|report| report.alert == reports[0].alert));
        state.finish(Outcome { pods: None, result: Ok(()) }, now);
        assert_eq!(state.report(now).alert, None);
    }

    #[test]
    fn other_errors_are_reported_only_if_they_persist() {
        let mut state = started(Target::Record);
        let now = Instant::now();
        let reported = [(); 3].map(|()| {
            state.finish(failed(Error::Failed { attempt: String::new(), detail: String::new() }), now);
            state.report(now).alert.is_some()
        });
        assert_eq!(reported, [false, false, true]);
    }

    #[test]
    fn the_status_is_kept_after_a_restart_until_there_is_a_result() {
        let scheduler = QuotaScheduler::new(mpsc::channel(1).0);
        let name = EngineName { namespace: "shop".into(), name: "policy".into() };
        let alert = Some(Alert { reason: "BrokerQuotaNotSet", message: "earlier".into() });
        let inputs = QuotaInputs {
            uid: "uid",
            connection: None,
            targets: targets(Target::Keep),
            recorded: &["p".into()],
            alert: alert.clone(),
        };
        assert_eq!(
            scheduler.poll(&name, inputs, Instant::now()),
            QuotaReport { alert, ..QuotaReport::default() }
        );
    }
}
