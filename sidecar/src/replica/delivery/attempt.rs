//! Makes one attempt at a command, and collects what the core's retry policy needs to know about it.

use std::slice;
use std::time::Duration;

use decree_wire::hook::Capability;
use decree_wire::key::Key;
use decree_wire::position::Position;
use futures::future::OptionFuture;
use tokio::time::Instant;

use super::lane::Lane;
use crate::app::classify::Disposition;
use crate::app::instance::InstanceId;
use crate::app::instance::verdict::Observation;
use crate::app::{BatchResponse, Delivery, DeliveryError, Outcome};
use crate::hook::table::Slot;
use crate::protocol::calls::Recording;
use crate::protocol::calls::span::{CallSpan, generator};
use crate::replica::core::policy::{Attempt, RetryPolicy};
use crate::replica::diagnosis;
use crate::replica::halt::Halt;
use crate::replica::ports::calls::{AttemptCalls, DeliveryCalls, MissingCall};
use crate::replica::schema::DeliveryIntent;

/// Maximum time for a changed Secret to reach the sidecar. A new application instance sees the change at
/// once, and rejects the sidecar's credentials until then.
const SECRET_PROPAGATION: Duration = Duration::from_secs(180);

/// What belongs to one command, over all its attempts.
pub(super) struct PendingCommand<'a> {
    pub(super) delivery: &'a Delivery<'a>,
    pub(super) policy: RetryPolicy<'a>,
    pub(super) recording: Recording<'a>,
    pub(super) calls: Option<Box<dyn DeliveryCalls>>,
    pub(super) since: Instant,
    /// When the application began to refuse every attempt. An outage before that does not count.
    pub(super) refused_since: Option<Instant>,
    /// Set if it overlaps commands with other keys.
    pub(super) key: Option<Key>,
    /// The next attempt does not wait for the handlers of earlier commands, because they are overdue.
    pub(super) releases_handlers: bool,
    /// The next attempt waits for them in the sidecar, because the hook cannot hold it.
    pub(super) awaits_handlers: bool,
    /// The last attempt was only for the worker that runs such a handler.
    pub(super) follows_handler: bool,
    /// Where the hook marks the next attempt's handler.
    pub(super) slot: Option<Slot>,
    has_swapped_credentials: bool,
}

impl PendingCommand<'_> {
    pub(super) fn position(&self) -> Position {
        self.delivery.place.position
    }

    pub(super) fn is_from_snapshot(&self) -> bool {
        self.recording.stored.is_some()
    }

    /// Whether it has recorded calls that last until its handler ends.
    pub(super) fn has_handler_calls(&self) -> bool {
        self.calls.is_some() && self.recording.span == CallSpan::Handler
    }

    pub(super) fn intent(&self, attempt: u32, instance: InstanceId) -> DeliveryIntent {
        DeliveryIntent {
            position: self.position(),
            attempt,
            instance,
            idempotent: self.policy.idempotent,
            batch_end: None,
        }
    }
}

impl Lane {
    pub(super) fn pending<'a>(
        &self,
        delivery: &'a Delivery<'a>,
        policy: RetryPolicy<'a>,
        recording: Recording<'a>,
    ) -> PendingCommand<'a> {
        let span = CallSpan::of_command(delivery.command);
        let generator = generator(delivery.command);
        let has_hook = generator.is_some();
        let records_all = generator.is_some_and(|generator| Capability::AllCalls.is_in(generator));
        let recording =
            Recording { span, has_hook, records_all, is_detached: policy.is_detached, ..recording };
        PendingCommand {
            delivery,
            policy,
            recording,
            calls: self.calls.clone().and_then(|calls| calls.begin_delivery(delivery.place, recording)),
            since: Instant::now(),
            refused_since: None,
            key: None,
            releases_handlers: false,
            awaits_handlers: false,
            follows_handler: false,
            slot: None,
            has_swapped_credentials: false,
        }
    }

    /// Sends the command once. Fails if the application got a wrong response to one of its calls, and must be rebuilt.
    pub(super) async fn attempt(
        &self,
        command: &mut PendingCommand<'_>,
        instance: &InstanceId,
        sent: Instant,
    ) -> Result<Attempt, Halt> {
        if let Some(calls) = &command.calls {
            calls.open();
        }
        let label = self.guard(command, instance);
        let (mut response, is_rejected_batch) = tokio::select! {
            biased;
            Some(why) = OptionFuture::from(command.calls.as_ref().map(|calls| calls.interrupted())) => {
                return Err(self.lose_state(why));
            }
            sent = self.await_response(command.position(), command.key, self.send(command.delivery)) => sent,
        };
        let may_call_later = command.has_handler_calls() && command.slot.is_some();
        if let Some(calls) = &command.calls
            && !may_call_later
        {
            calls.close();
        }
        if command.policy.is_detached {
            // Many servers read a connection's next request only once the handler has ended.
            self.app.disconnect().await;
        }
        let took = sent.elapsed();
        self.report.set_working(false);

        let is_blocked = self.is_blocked(command, &response, took);
        let is_canceled = self.is_canceled(command, &response, took).await;
        if let Ok(outcome) = &response
            && outcome.is_aborted()
        {
            let status = outcome.status;
            let has_final_status = is_blocked
                || is_canceled
                || command.policy.classify(self.mode, Ok(status), took) == Disposition::Outcome;
            if !has_final_status || !self.is_abort_final(command, instance, status).await {
                let why = format!("the response with status {status} was aborted");
                response = Err(DeliveryError::Lost(why));
            }
        } else if is_blocked
            && response.is_err()
            && let Some(outcome) = self.blocked_outcome(instance).await
        {
            response = Ok(outcome);
        }
        let is_any_status_final = (is_blocked || is_canceled) && response.is_ok();
        let is_credential_race =
            matches!(response, Ok(Outcome { status: 401, .. })) && self.is_credential_race(command, instance);
        let status = response.as_ref().map(|outcome| outcome.status);
        let is_outcome =
            is_any_status_final || command.policy.classify(self.mode, status, took) == Disposition::Outcome;
        let is_final = is_outcome && !is_credential_race;
        // A wrong outcome must not be recorded while its handler goes on.
        self.check_calls(command)?;
        self.track_handler(command, &label, status.ok(), is_final);
        let calls = self.end_calls(command, response.is_ok(), is_final)?;
        let took = calls.unexplained(took);
        Ok(Attempt {
            response,
            took,
            failed_call: calls.failure,
            is_rejected_batch,
            is_credential_race,
            is_any_status_final,
        })
    }

    /// Whether a cancellation makes a rejection the command's outcome.
    async fn is_canceled(
        &self,
        command: &PendingCommand<'_>,
        response: &Result<Outcome, DeliveryError>,
        took: Duration,
    ) -> bool {
        let (Some(calls), Ok(outcome)) = (&command.calls, response) else { return false };
        command.policy.classify(self.mode, Ok(outcome.status), took) != Disposition::Outcome
            && calls.is_rejection_final().await
    }

    /// Sends one command. Also returns whether the response rejects the batch that contains it.
    async fn send(&self, delivery: &Delivery<'_>) -> (Result<Outcome, DeliveryError>, bool) {
        if !self.takes_batches {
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

    /// Whether the response that `instance` aborted after this final `status` is the command's outcome.
    async fn is_abort_final(&self, command: &PendingCommand<'_>, instance: &InstanceId, status: u16) -> bool {
        let Some(calls) = &self.calls else { return false };
        let has_survived = || self.state.observe() == Observation::Life(instance.clone());
        calls.is_abort_final(command.position(), status, command.recording, &has_survived).await
    }

    /// Ends the calls of an attempt, unless its handler has taken them over.
    fn end_calls(
        &self,
        command: &PendingCommand<'_>,
        has_responded: bool,
        is_final: bool,
    ) -> Result<AttemptCalls, Halt> {
        let Some(calls) = &command.calls else { return Ok(AttemptCalls::default()) };
        calls.close();
        if is_final {
            calls.finish();
        }
        self.check_calls(command)?;
        Ok(calls.end_attempt(has_responded))
    }

    /// Reports a call that got no recorded response.
    fn check_calls(&self, command: &PendingCommand<'_>) -> Result<(), Halt> {
        match command.calls.as_ref().and_then(|calls| calls.take_missing()) {
            Some(MissingCall::Lost(why)) => return Err(self.lose_state(why)),
            Some(MissingCall::NotRecorded { call }) => {
                let request = diagnosis::describe(command.delivery.command);
                self.report.call_not_recorded(command.position(), &request, &call);
            }
            None => {}
        }
        Ok(())
    }

    fn lose_state(&self, why: &str) -> Halt {
        self.report.set_working(false);
        self.report.clear_in_flight();
        self.report.invalidate_state(why)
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
}
