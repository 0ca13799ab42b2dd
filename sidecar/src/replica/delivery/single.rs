//! Delivers one command, and retries as the core's policy decides.

use std::slice;
use std::time::Duration;

use decree_wire::heartbeat::Refused;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Dispatcher, describe_result};
use crate::app::classify::{Counted, Disposition};
use crate::app::instance::InstanceId;
use crate::app::instance::verdict::{Verdict, verdict};
use crate::app::{BatchResponse, Delivery, DeliveryError, Outcome};
use crate::features::calls::RecordedDelivery;
use crate::protocol::calls::Recording;
use crate::replica::core::policy::{Attempt, Decision, RetryPolicy};
use crate::replica::diagnosis;
use crate::replica::halt::{self, Backoff, Halt};
use crate::replica::schema::DeliveryIntent;
use crate::replica::status::{BLOCKED_AFTER, Problem};

/// Maximum time for a changed Secret to reach the sidecar. A new application instance sees the change at
/// once, and rejects the sidecar's credentials until then.
const SECRET_PROPAGATION: Duration = Duration::from_secs(180);
/// Interval between restart checks while backing off after a rejection.
const RESTART_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// What belongs to one command, over all its attempts.
pub(super) struct PendingCommand<'a> {
    delivery: &'a Delivery<'a>,
    policy: RetryPolicy<'a>,
    recording: Recording<'a>,
    pub(super) calls: Option<RecordedDelivery>,
    pub(super) since: Instant,
    /// When the application began to refuse every attempt. An outage before that does not count.
    pub(super) refused_since: Option<Instant>,
    has_swapped_credentials: bool,
}

impl Dispatcher {
    pub(super) fn pending<'a>(
        &self,
        delivery: &'a Delivery<'a>,
        policy: RetryPolicy<'a>,
        recording: Recording<'a>,
    ) -> PendingCommand<'a> {
        PendingCommand {
            delivery,
            policy,
            recording,
            calls: self.calls.as_ref().and_then(|calls| calls.begin(delivery.place, recording)),
            since: Instant::now(),
            refused_since: None,
            has_swapped_credentials: false,
        }
    }

    /// Delivers until there is an outcome, with no timeout.
    pub(in super::super) async fn deliver(
        &mut self,
        delivery: &Delivery<'_>,
        policy: RetryPolicy<'_>,
        recording: Recording<'_>,
        stop: &CancellationToken,
    ) -> Result<Outcome, Halt> {
        let position = delivery.place.position;
        let idempotent = policy.idempotent;
        let mut command = self.pending(delivery, policy, recording);
        let mut backoff = Backoff::default();
        let mut upstream_failures = 0;
        loop {
            if recording.stored.is_none() {
                self.check_handover(position)?;
            }
            let poison = self.attempts.poison(position, policy.max_attempts);
            if poison && !(self.extra_attempt && self.attempts.only_rejected(position)) {
                return Err(Halt::Poisoned(self.report_poison(position, recording.stored.is_some())));
            }
            let Some(instance) = self.connect(stop).await? else {
                command.refused_since = None;
                backoff.pause_for_listener(stop).await?;
                continue;
            };
            if !self.may_deliver(slice::from_ref(delivery)) {
                return Err(Halt::Held(diagnosis::withheld(position)));
            }
            self.extra_attempt &= !poison; // this uses up the extra attempt
            let attempt = self.attempts.at(position) + 1;
            let intent = DeliveryIntent { position, attempt, instance, idempotent, batch_end: None };
            let sent = self.begin(&intent)?;
            if self.state.in_doubt() {
                self.attempts.tally.redelivered += 1;
                self.publish_tally();
            }
            match policy.decide(self.mode, self.attempt(&mut command, &intent, sent).await?) {
                Decision::Finish(outcome) => {
                    self.set_problem(None);
                    self.clear_attempts(position);
                    return Ok(outcome);
                }
                Decision::InDoubt(response, took) => {
                    self.in_doubt(&intent, policy, &response, took)?;
                    backoff.pause(stop).await?;
                }
                Decision::AwaitUpstream(failure) => {
                    // The attempt says nothing about the command, so it does not use up an extra attempt either.
                    self.extra_attempt |= poison;
                    upstream_failures += 1;
                    command.refused_since = None;
                    self.record_retry(&intent, policy, Counted::No).await?;
                    self.return_to_lane(&command)?;
                    if let Some(calls) = &command.calls {
                        self.wait_for_upstream(
                            delivery,
                            calls,
                            &failure,
                            upstream_failures,
                            command.since,
                            stop,
                        )
                        .await?;
                    }
                }
                Decision::Retry(response, counted) => {
                    let counts = self.record_retry(&intent, policy, counted).await?;
                    self.report_retry(&mut command, &response, sent, counts);
                    if !counts {
                        self.return_to_lane(&command)?;
                        backoff.pause(stop).await?;
                    } else if self.attempts.poisoned != Some(position) {
                        // After the last attempt, the halt is reported without delay.
                        self.back_off(halt::rejection_backoff(self.attempts.rejections(position)), stop)
                            .await?;
                    }
                }
            }
        }
    }

    /// Ends the single deliveries after a crash if this command blocks its key, because every other key would wait for
    /// it. If a later command caused the crash, the application crashes again.
    fn return_to_lane(&mut self, command: &PendingCommand<'_>) -> Result<(), Halt> {
        let position = command.delivery.place.position;
        let is_only_suspect = self.attempts.is_in_failed_batch(position) && self.attempts.at(position) == 0;
        let is_state_known = self.attempts.received().is_none() && !self.state.in_doubt();
        let is_blocked = command.recording.has_key && command.since.elapsed() >= BLOCKED_AFTER;
        if !(is_only_suspect && is_state_known && is_blocked && command.recording.stored.is_none()) {
            return Ok(());
        }
        self.attempts.batch = None;
        self.state.journal.save_attempts(&self.attempts)?;
        Err(Halt::KeyBlocked)
    }

    /// Sends the command once, and collects what the decision depends on.
    pub(super) async fn attempt(
        &self,
        command: &mut PendingCommand<'_>,
        intent: &DeliveryIntent,
        sent: Instant,
    ) -> Result<Attempt, Halt> {
        let responding = self.await_response(intent.position, self.send(command.delivery));
        let (mut response, is_rejected_batch) = match &command.calls {
            Some(calls) => calls.attempt(responding).await,
            None => responding.await,
        };
        let took = sent.elapsed();
        self.set_working(false);
        if let Some(status) =
            response.as_ref().ok().filter(|outcome| outcome.is_aborted()).map(|outcome| outcome.status)
            && !(command.policy.classify(self.mode, Ok(status), took) == Disposition::Outcome
                && self.confirm_abort(intent, status, command.recording).await)
        {
            response = Err(DeliveryError::Lost(format!("the response with status {status} was aborted")));
        }
        let check = |calls| self.check_calls(calls, command.delivery, response.is_ok());
        let calls = command.calls.as_ref().map(check).transpose()?.unwrap_or_default();
        let is_credential_race = matches!(response, Ok(Outcome { status: 401, .. }))
            && self.is_credential_race(command, &intent.instance);
        let took = calls.unexplained(took);
        let failed_call = calls.failure;
        Ok(Attempt { response, took, failed_call, is_rejected_batch, is_credential_race })
    }

    /// Whether a 401 may be caused by a credential rotation.
    ///
    /// A 401 is final if the instance has already accepted a command or keeps responding 401 for [`SECRET_PROPAGATION`].
    /// After a rotation, however, the other credentials are tried once.
    fn is_credential_race(&self, command: &mut PendingCommand<'_>, instance: &InstanceId) -> bool {
        let is_new = self.app.has_credentials()
            && command.since.elapsed() < SECRET_PROPAGATION
            && self.state.recorded().life.as_ref() != Some(instance);
        self.app.swap_credentials() && !std::mem::replace(&mut command.has_swapped_credentials, true)
            || is_new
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

    pub(super) async fn counts(&self, counted: Counted) -> bool {
        match counted {
            Counted::No => false,
            Counted::Yes => true,
            Counted::UnlessUnwell => self.app.healthy().await.is_ok(),
        }
    }

    /// Records that the delivery must be retried. Returns whether it counts as a failed attempt.
    async fn record_retry(
        &mut self,
        intent: &DeliveryIntent,
        policy: RetryPolicy<'_>,
        counted: Counted,
    ) -> Result<bool, Halt> {
        self.clear_in_flight();
        let counts = self.counts(counted).await;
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
        self.status.update(|status| status.retries += 1);
        Ok(counts)
    }

    /// Reports why the command is being retried, and whether it is overdue.
    pub(super) fn report_retry(
        &self,
        PendingCommand { delivery, since, refused_since, .. }: &mut PendingCommand<'_>,
        response: &Result<Outcome, DeliveryError>,
        sent: Instant,
        counted: bool,
    ) {
        let position = delivery.place.position;
        let why = describe_result(response);
        let overdue_after = self.app.overdue_after();
        let trouble = if since.elapsed() < overdue_after {
            diagnosis::not_processed(position, &why)
        } else {
            diagnosis::overdue_rejected(position, delivery.command, &why, overdue_after)
        };
        // A 401, or a 503 that does not count, says nothing about this command.
        let is_refusal = counted || matches!(response, Ok(Outcome { status: 408 | 429, .. }));
        *refused_since = if is_refusal { refused_since.or(Some(sent)) } else { None };
        let is_overdue = refused_since.is_some_and(|start| start.elapsed() >= overdue_after);
        // An application that responds is alive. Every agent may get the same rejection, so keep serving reads.
        self.set_problem(Some(match response {
            Ok(_) => Problem::Refusing(trouble, is_overdue.then_some(Refused { position, counted })),
            Err(_) => Problem::Unreachable(trouble),
        }));
    }

    /// Backs off after a rejection.
    pub(super) async fn back_off(&self, pause: Duration, stop: &CancellationToken) -> Result<(), Halt> {
        let refused = Instant::now();
        let is_handing_over =
            || self.handover.as_ref().is_some_and(|handover| handover.view().is_interrupted());
        while refused.elapsed() < pause && !is_handing_over() {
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
}
