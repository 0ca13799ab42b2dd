//! Delivers one command, retrying until it has an outcome. A delivery in doubt is repeated only if the
//! command is idempotent.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::document::batch::BatchLimits;
use decree_wire::heartbeat::{Refused, Trouble};
use decree_wire::position::Position;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::batch_size::BatchSize;
use super::core::policy::RetryPolicy;
use super::diagnosis;
use super::halt::{self, Backoff, Halt};
use super::journal;
use super::progress::ApplicationHealth;
use super::schema::{Attempts, DeliveryIntent, FailedBatch};
use super::state::ReplicaState;
use crate::app::classify::{Counted, DeliveryMode, Disposition};
use crate::app::instance;
use crate::app::instance::verdict::{Observation, RecordedState, Verdict, verdict};
use crate::app::{App, BatchResponse, Connected, Delivery, DeliveryError, HealthError, Outcome};
use crate::calls::{AttemptCalls, Calls, Recording};

mod batch;
mod recorded;

/// How long the first instance's listeners must stay unchanged. A starting application may open them one by
/// one.
const LISTENER_SETTLE_TIME: Duration = Duration::from_millis(500);
/// Maximum time for a changed Secret to reach the sidecar. A new application instance sees the change at
/// once, and rejects the sidecar's credentials until then.
const SECRET_PROPAGATION: Duration = Duration::from_secs(180);
/// Interval between restart checks while backing off after a rejection.
const RESTART_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Delivers commands, one at a time.
#[derive(Debug)]
pub(super) struct Dispatcher {
    app: Arc<dyn App>,
    state: Arc<ReplicaState>,
    mode: DeliveryMode,
    pub(super) attempts: Attempts,
    /// A command that had failed attempts was applied or skipped, and the journal does not know that yet.
    has_cleared_attempts: bool,
    /// Set if the application takes batches. A single command is then a batch of one.
    pub(super) batch_size: Option<BatchSize>,
    pub(super) calls: Option<Arc<Calls>>,
    /// Allows one more attempt at the poison command, beyond the attempt limit.
    extra_attempt: bool,
    /// The instance behind the current connection, identified once, right after connecting.
    connected: Option<instance::InstanceId>,
    /// The observed instance and when it was first seen. Used only until a command has been applied.
    first: Option<(instance::InstanceId, Instant)>,
    /// The health check timed out on connect, so the next delivery does not excuse further timeouts.
    silent: bool,
}

impl Dispatcher {
    pub(super) fn new(
        app: Arc<dyn App>,
        state: Arc<ReplicaState>,
        mode: DeliveryMode,
        attempts: Attempts,
    ) -> Self {
        Self {
            app,
            state,
            mode,
            attempts,
            has_cleared_attempts: false,
            batch_size: None,
            calls: None,
            extra_attempt: false,
            connected: None,
            first: None,
            silent: false,
        }
    }

    /// Restores the previous sidecar process's attempts. An unfinished delivery counts as a failed attempt.
    pub(super) fn resume(
        &mut self,
        intent: Option<&DeliveryIntent>,
        max_attempts: u32,
    ) -> Result<(), journal::Error> {
        self.state.set_tally(self.attempts.tally);
        if let Some(poison) = self.attempts.poisoned {
            self.state.halt(self.poisoned(poison), false);
        }
        match intent {
            Some(intent) => self.count_in_doubt(intent, max_attempts),
            None => Ok(()),
        }
    }

    /// Drops the connection and forgets the instance behind it.
    pub(super) async fn disconnect(&mut self) {
        self.app.disconnect().await;
        (self.connected, self.first) = (None, None);
    }

    /// The limits of the next batch, if the application takes batches.
    pub(super) fn batch_limits(&self) -> Option<BatchLimits> {
        self.batch_size.as_ref().map(BatchSize::limits)
    }

    /// Clears the failed attempts of an applied or skipped command.
    pub(super) fn clear_attempts(&mut self, position: Position) {
        self.has_cleared_attempts |= self.attempts.clear(position);
    }

    pub(super) fn has_cleared_attempts(&self) -> bool {
        self.has_cleared_attempts
    }

    /// Ends the halt for a poison command once the journal has recorded that it is passed.
    pub(super) fn attempts_saved(&mut self) {
        if std::mem::take(&mut self.has_cleared_attempts) && self.attempts.poisoned.is_none() {
            self.state.clear_halt();
        }
    }

    /// Prepares for a new instance, which has received nothing.
    pub(super) async fn start_rebuild(&mut self) {
        self.disconnect().await;
        // The new instance may contain a fix, unless the command itself caused the restart.
        if !self.state.in_doubt() {
            self.allow_extra_attempt();
        }
        self.attempts.tally.rebuilds += 1;
        self.attempts.batch.iter_mut().for_each(|batch| batch.received = false);
    }

    /// Allows one more attempt at the poison command if every failure was a rejection. Returns whether it
    /// did.
    pub(super) fn allow_extra_attempt(&mut self) -> bool {
        self.extra_attempt = self.attempts.poisoned.is_some_and(|poison| self.attempts.only_rejected(poison));
        self.extra_attempt
    }

    /// Clears failed attempts at positions that the log lost (after `fork`, or all), and any halt that they
    /// caused.
    pub(super) fn forget_after(&mut self, fork: Option<Position>) {
        if self.attempts.forget_after(fork) {
            self.extra_attempt = false;
            self.state.clear_halt();
        }
    }

    /// Clears failed attempts at positions that a snapshot has passed, and any halt that they caused.
    pub(super) fn forget_up_to(&mut self, last: Position) {
        if self.attempts.forget_up_to(last) {
            self.extra_attempt = false;
            self.state.clear_halt();
        }
    }

    /// Waits until a healthy instance accepts connections, and returns it.
    pub(super) async fn wait_for_instance(
        &mut self,
        stop: &CancellationToken,
    ) -> Result<instance::InstanceId, Halt> {
        let mut backoff = Backoff::default();
        loop {
            self.connect(stop).await?;
            if let Some(instance) = self.connected.clone() {
                self.state.set_delivery_problem(None);
                return Ok(instance);
            }
            backoff.pause_for_listener(stop).await?;
        }
    }

    /// Marks the command at `position` as poison and describes why.
    fn poisoned(&self, position: Position) -> Trouble {
        self.state.set_poisoned(position);
        diagnosis::poisoned(position, self.attempts.at(position), self.attempts.only_rejected(position))
    }

    /// Delivers until there is an outcome, with no timeout.
    pub(super) async fn deliver(
        &mut self,
        delivery: &Delivery<'_>,
        policy: RetryPolicy<'_>,
        recording: Recording<'_>,
        stop: &CancellationToken,
    ) -> Result<Outcome, Halt> {
        let position = delivery.place.position;
        let recorded = self.calls.as_ref().and_then(|calls| calls.begin(delivery.place, recording));
        let since = Instant::now();
        let mut backoff = Backoff::default();
        let (mut untried, mut upstream_failures) = (true, 0);
        // When the application began to refuse every attempt. An outage before that does not count.
        let mut refusing: Option<Instant> = None;
        loop {
            let poison = self.attempts.poison(position, policy.max_attempts);
            if poison && !(self.extra_attempt && self.attempts.only_rejected(position)) {
                return Err(Halt::Poisoned(self.poisoned(position)));
            }
            self.connect(stop).await?;
            let Some(instance) = self.connected.clone() else {
                refusing = None;
                backoff.pause_for_listener(stop).await?;
                continue;
            };
            if !self.state.may_deliver(slice::from_ref(delivery)) {
                return Err(Halt::Held(diagnosis::withheld(position)));
            }
            self.extra_attempt &= !poison; // this uses up the extra attempt
            let attempt = self.attempts.at(position) + 1;
            let idempotent = policy.idempotent;
            let intent =
                DeliveryIntent { position, attempt, instance: instance.clone(), idempotent, batch_end: None };
            self.state.journal.begin_delivery(&intent)?;
            if self.state.in_doubt() {
                self.attempts.tally.redelivered += 1;
                self.state.set_tally(self.attempts.tally);
            }
            self.state.set_working(!std::mem::take(&mut self.silent));
            let sent = Instant::now();
            let responding = self.await_response(position, self.send(delivery));
            let (mut response, is_rejected_batch) = match &recorded {
                Some(recorded) => recorded.attempt(responding).await,
                None => responding.await,
            };
            let took = sent.elapsed();
            self.state.set_working(false);
            if let Some(status) =
                response.as_ref().ok().filter(|sent| sent.is_aborted()).map(|sent| sent.status)
                && !(policy.classify(self.mode, Ok(status), took) == Disposition::Outcome
                    && self.confirm_abort(&intent, status, recording).await)
            {
                response = Err(DeliveryError::Lost(format!("the response with status {status} was aborted")));
            }
            let calls = match &recorded {
                Some(recorded) => self.check_calls(recorded, delivery, response.is_ok())?,
                None => AttemptCalls::default(),
            };
            let took = calls.unexplained(took);
            let status = response.as_ref().map(|outcome| outcome.status);
            let disposition = if status == Ok(401) && self.is_credential_race(&instance, since, &mut untried)
            {
                Disposition::Again(Counted::No)
            } else if is_rejected_batch {
                match (RetryPolicy { final_statuses: &[], ..policy }).classify(self.mode, status, took) {
                    // The status is not the command's own, so it cannot be its outcome.
                    Disposition::Outcome => Disposition::Again(Counted::Yes),
                    other => other,
                }
            } else {
                policy.classify(self.mode, status, took)
            };
            match (disposition, response) {
                (Disposition::Outcome, Ok(outcome)) => {
                    self.state.set_delivery_problem(None);
                    self.clear_attempts(position);
                    return Ok(outcome);
                }
                (Disposition::InDoubt, response) => self.in_doubt(&intent, policy, &response, took)?,
                (Disposition::Again(_), _)
                    if let Some(call) = recorded.as_ref().zip(calls.failure.as_ref()) =>
                {
                    // The attempt says nothing about the command, so it does not use up an extra attempt either.
                    self.extra_attempt |= poison;
                    (upstream_failures, refusing) = (upstream_failures + 1, None);
                    self.record_retry(&intent, policy, Counted::No).await?;
                    self.wait_for_upstream(delivery, call, (upstream_failures, since), stop).await?;
                    continue;
                }
                (Disposition::Again(counted), response) => {
                    let counts = self.record_retry(&intent, policy, counted).await?;
                    // A 401, or a 503 that does not count, says nothing about this command.
                    let is_refusal = counts || matches!(response, Ok(Outcome { status: 408 | 429, .. }));
                    refusing = refusing.or(Some(sent)).filter(|_| is_refusal);
                    let is_overdue =
                        refusing.is_some_and(|start| start.elapsed() >= self.app.overdue_after());
                    let refused = is_overdue.then_some(Refused { position, counted: counts });
                    self.report_retry(delivery, since, &response, refused);
                    if counts {
                        // After the last attempt, the halt is reported without delay.
                        if self.attempts.poisoned != Some(position) {
                            self.back_off(halt::rejection_backoff(self.attempts.rejections(position)), stop)
                                .await?;
                        }
                        continue;
                    }
                }
                (Disposition::Outcome, Err(response)) => {
                    self.record_retry(&intent, policy, Counted::No).await?;
                    self.report_retry(delivery, since, &Err(response), None);
                }
            }
            backoff.pause(stop).await?;
        }
    }

    /// Whether a 401 may be caused by a credential rotation. It must then not become the outcome, or the
    /// application would miss the command.
    ///
    /// A 401 is final if the instance has already accepted a command or keeps responding 401 for [`SECRET_PROPAGATION`].
    /// After a rotation, however, the other credentials are tried once, which `untried` tracks.
    fn is_credential_race(
        &self,
        instance: &instance::InstanceId,
        since: Instant,
        untried: &mut bool,
    ) -> bool {
        let is_new = self.app.has_credentials()
            && since.elapsed() < SECRET_PROPAGATION
            && self.state.recorded().life.as_ref() != Some(instance);
        self.app.swap_credentials() && std::mem::take(untried) || is_new
    }

    /// The instance behind the current connection.
    pub(super) fn connected(&self) -> Option<&instance::InstanceId> {
        self.connected.as_ref()
    }

    /// Connects to an instance that may receive the next command. Leaves `connected` as `None` if there is
    /// none yet.
    async fn connect(&mut self, stop: &CancellationToken) -> Result<(), Halt> {
        let started = Instant::now();
        let mut connected = self.reach_application(stop).await?;
        if connected == Ok(Connected::Kept) && self.connected.is_none() {
            // The current listeners do not identify the peer of an older connection, so reconnect.
            self.app.disconnect().await;
            connected = self.reach_application(stop).await?;
        }
        match connected {
            Ok(Connected::Kept) => {}
            Ok(fresh) => (self.connected, self.silent) = (None, matches!(fresh, Connected::Silent(_))),
            // The application is busy with other requests, not unhealthy.
            Err(HealthError::Silent { .. })
                if self.state.responded_since(started, self.app.overdue_after()) =>
            {
                self.connected = None;
                return Ok(());
            }
            Err(unhealthy) => {
                self.connected = None;
                self.state
                    .set_delivery_problem(Some(ApplicationHealth::Unwell(diagnosis::unhealthy(&unhealthy))));
                return Ok(());
            }
        }
        if self.connected.is_none() {
            self.connected = self.identify_instance()?;
        }
        Ok(())
    }

    async fn reach_application(
        &self,
        stop: &CancellationToken,
    ) -> Result<Result<Connected, HealthError>, Halt> {
        let connected = tokio::select! {
            biased;
            () = stop.cancelled() => return Err(Halt::Stopped),
            connected = self.app.connect() => connected,
        };
        Ok(match connected {
            // A silent instance may still be starting. One that has accepted commands is merely busy, and
            // would get no deliveries for as long as it stayed so.
            Ok(Connected::Silent(silent)) if !self.has_accepted_command() => {
                self.app.disconnect().await;
                Err(silent)
            }
            connected => connected,
        })
    }

    /// Whether the listening instance has accepted a command before.
    fn has_accepted_command(&self) -> bool {
        let instance = self.state.recorded().life;
        instance.is_some_and(|instance| self.state.observe() == Observation::Life(instance))
    }

    /// Identifies the instance behind a new connection, if it may receive the next command.
    fn identify_instance(&mut self) -> Result<Option<instance::InstanceId>, Halt> {
        let observation = self.state.observe();
        let recorded = self.state.recorded();
        match verdict(&recorded, &observation) {
            Verdict::Known => {}
            Verdict::New(_) | Verdict::Alive(_) | Verdict::Gone(_) | Verdict::Hidden(_) => {
                return Err(Halt::StateUnknown);
            }
        }
        let instance = match observation {
            Observation::Nobody => {
                self.state
                    .set_delivery_problem(Some(ApplicationHealth::Unwell(diagnosis::nothing_listens())));
                return Ok(None);
            }
            Observation::Life(instance) => instance,
            Observation::Hidden => instance::InstanceId::unidentified(),
        };
        let has_received = recorded.life.is_some() || recorded.begun.is_some();
        Ok((has_received || self.settled(&instance)).then_some(instance))
    }

    /// Whether the first instance's listeners have been stable for [`LISTENER_SETTLE_TIME`].
    fn settled(&mut self, instance: &instance::InstanceId) -> bool {
        match &self.first {
            Some((observation, since)) if observation == instance => since.elapsed() >= LISTENER_SETTLE_TIME,
            _ => {
                self.first = Some((instance.clone(), Instant::now()));
                false
            }
        }
    }

    /// Sends one command. Also returns whether the response rejects the batch that contains it.
    async fn send(&self, delivery: &Delivery<'_>) -> (Result<Outcome, DeliveryError>, bool) {
        if self.batch_size.is_none() {
            return (self.app.deliver(delivery).await, false);
        }
        match self.app.deliver_batch(slice::from_ref(delivery)).await {
            Ok(BatchResponse::Outcomes(outcomes)) => match <[Outcome; 1]>::try_from(outcomes) {
                Ok([outcome]) => (Ok(outcome), false),
                Err(all) => (
                    Err(DeliveryError::Invalid(format!("it has {} outcomes for 1 command", all.len()))),
                    false,
                ),
            },
            Ok(BatchResponse::Rejected(response)) => (Ok(response), true),
            Err(error) => (Err(error), false),
        }
    }

    /// Waits for the response while the connection stays open, and reports the delivery once it is overdue.
    async fn await_response<T>(&self, position: Position, pending: impl Future<Output = T>) -> T {
        let overdue_after = self.app.overdue_after();
        tokio::pin!(pending);
        let mut since = Some(Instant::now());
        while let Some(start) = since {
            if let Ok(response) = tokio::time::timeout_at(start + overdue_after, &mut pending).await {
                return response;
            }
            // The application is not late while it waits for a recorded call.
            since = self.calls.as_ref().and_then(|calls| calls.last_wait()).filter(|wait| *wait > start);
        }
        let overdue = diagnosis::overdue(position, overdue_after);
        self.state.set_delivery_problem(Some(ApplicationHealth::Overdue(overdue)));
        pending.await
    }

    /// Records that the delivery must be retried. Returns whether it counts as a failed attempt.
    async fn record_retry(
        &mut self,
        intent: &DeliveryIntent,
        policy: RetryPolicy<'_>,
        counted: Counted,
    ) -> Result<bool, Halt> {
        self.state.clear_in_flight();
        let counts = match counted {
            Counted::No => false,
            Counted::Yes => true,
            Counted::UnlessUnwell => self.app.healthy().await.is_ok(),
        };
        if counts {
            self.attempts.reject(intent.position, policy.max_attempts);
        }
        if self.state.in_doubt() {
            // This attempt was not applied, but the earlier one is still in doubt, so keep its delivery
            // intent.
            self.state.journal.save_attempts(&self.attempts)?;
            let before = DeliveryIntent { attempt: self.attempts.at(intent.position), ..intent.clone() };
            self.state.journal.begin_delivery(&before)?;
        } else {
            self.state.journal.abort_delivery(&self.attempts)?;
        }
        self.state.count_retry();
        Ok(counts)
    }

    /// Reports why the command is being retried, and whether it is overdue.
    fn report_retry(
        &self,
        delivery: &Delivery<'_>,
        since: Instant,
        response: &Result<Outcome, DeliveryError>,
        refused: Option<Refused>,
    ) {
        let (position, why) = (delivery.place.position, describe_result(response));
        let overdue_after = self.app.overdue_after();
        let trouble = if since.elapsed() < overdue_after {
            diagnosis::not_processed(position, &why)
        } else {
            diagnosis::overdue_rejected(position, delivery.command, &why, overdue_after)
        };
        // An application that responds is alive. Every agent may get the same rejection, so keep serving
        // reads.
        let health = match response {
            Ok(_) => ApplicationHealth::Refusing(trouble),
            Err(_) => ApplicationHealth::Unwell(trouble),
        };
        self.state.set_delivery_problem_and_refusal(Some(health), refused);
    }

    /// Backs off after a rejection.
    async fn back_off(&self, pause: Duration, stop: &CancellationToken) -> Result<(), Halt> {
        let refused = Instant::now();
        while refused.elapsed() < pause {
            halt::sleep_or_stop(stop, RESTART_CHECK_INTERVAL.min(pause.saturating_sub(refused.elapsed())))
                .await?;
            // Start the rebuild without delay if the application restarts.
            let observation = self.state.observe();
            match verdict(&self.state.recorded(), &observation) {
                Verdict::Known | Verdict::Hidden(_) => {}
                Verdict::New(_) | Verdict::Alive(_) | Verdict::Gone(_) => return Err(Halt::StateUnknown),
            }
        }
        Ok(())
    }

    /// Records a delivery in doubt. Returns `Ok` only if the command is idempotent and may be retried.
    fn in_doubt(
        &mut self,
        intent: &DeliveryIntent,
        policy: RetryPolicy<'_>,
        response: &Result<Outcome, DeliveryError>,
        took: Duration,
    ) -> Result<(), Halt> {
        if response.is_ok() {
            self.attempts.reject_late(intent.position);
        }
        let (position, attempt, response) = (intent.position, intent.attempt, describe_result(response));
        tracing::warn!(%position, attempt, end = response, ?took, "a delivery is in doubt");
        self.connected = None;
        self.state.set_delivery_problem(None);
        self.state.clear_in_flight();
        self.count_in_doubt(intent, policy.max_attempts)?;
        let recorded = self.state.recorded();
        self.state.set_recorded(RecordedState { begun: Some(intent.pending()), ..recorded });
        if intent.idempotent { Ok(()) } else { Err(Halt::StateUnknown) }
    }

    /// Counts a delivery in doubt as a failed attempt, and halts at once if it was the last. A batch is only
    /// remembered.
    pub(super) fn count_in_doubt(
        &mut self,
        intent: &DeliveryIntent,
        max_attempts: u32,
    ) -> Result<(), journal::Error> {
        let is_counted = match intent.batch_end {
            Some(_) => self.attempts.is_suspect(intent.position),
            None => self.attempts.at(intent.position) >= intent.attempt,
        };
        if is_counted {
            return Ok(()); // when it ended, or at an earlier start
        }
        self.attempts.tally.doubts += 1;
        if let Some(response) = intent.batch_end {
            self.attempts.batch = Some(FailedBatch { positions: intent.position..=response, received: true });
            self.batch_size.iter_mut().for_each(BatchSize::halve);
        }
        let poison =
            intent.batch_end.is_none() && self.attempts.fail(intent.position, intent.attempt, max_attempts);
        self.state.journal.save_attempts(&self.attempts)?;
        self.state.set_tally(self.attempts.tally);
        if poison {
            self.state.halt(self.poisoned(intent.position), false);
        }
        Ok(())
    }
}

/// Describes the result of a delivery for messages.
fn describe_result(response: &Result<Outcome, DeliveryError>) -> String {
    match response {
        Ok(outcome) => format!("it responded with status {}", outcome.status),
        Err(response) => response.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::heartbeat::State;

    use super::*;
    use crate::app::instance::scripted::ScriptedDetector;
    use crate::app::scripted::ScriptedApp;
    use crate::replica::journal::Journal;

    #[test]
    fn the_halt_ends_when_the_log_loses_the_poison_command() {
        let folder = tempfile::tempdir().unwrap();
        let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
        let skips = tokio::sync::watch::channel(Default::default()).1;
        let state = Arc::new(ReplicaState::new(
            journal,
            Arc::new(ScriptedDetector::new(1)),
            RecordedState::default(),
            skips,
        ));
        let mut attempts = Attempts::default();
        attempts.reject(Position(100), 3);
        let surviving = attempts.clone();
        for _ in 0..3 {
            attempts.reject(Position(101), 3);
        }
        let app = Arc::new(ScriptedApp::default());
        let mut dispatcher = Dispatcher::new(app, Arc::clone(&state), DeliveryMode::Apply, attempts);
        dispatcher.resume(None, 3).unwrap();
        let state = || state.progress().borrow().state;
        dispatcher.forget_after(Some(Position(101)));
        assert_eq!(state(), State::Halted, "the poison command is still in the log");
        dispatcher.forget_after(Some(Position(100)));
        assert_eq!((state(), &dispatcher.attempts), (State::Waiting, &surviving));
        dispatcher.forget_after(None);
        assert_eq!(dispatcher.attempts, Attempts::default());
    }
}
