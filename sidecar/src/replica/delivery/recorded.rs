//! The steps of a delivery that depend on what the class has recorded about the command: its calls, and whether its
//! response is aborted.

use decree_wire::heartbeat::Refused;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::Dispatcher;
use crate::app::Delivery;
use crate::app::instance::verdict::Observation;
use crate::features::calls::{self, AttemptCalls, RecordedDelivery};
use crate::protocol::calls::{FailedCall, Recording};
use crate::replica::diagnosis;
use crate::replica::halt::{self, Halt};
use crate::replica::schema::DeliveryIntent;
use crate::replica::status::Problem;

impl Dispatcher {
    /// Ends the calls of an attempt, and reports those that got no recorded response.
    pub(super) fn check_calls(
        &self,
        recorded: &RecordedDelivery,
        delivery: &Delivery<'_>,
        has_responded: bool,
    ) -> Result<AttemptCalls, Halt> {
        let position = delivery.place.position;
        if has_responded && recorded.command.waiting_for().is_some() {
            tracing::warn!(%position, "the application responded without waiting for a recorded call; a replay may differ");
        }
        match recorded.command.take_missing() {
            Some((_, calls::Error::Trimmed)) => {
                self.clear_in_flight();
                return Err(self.invalidate_state(diagnosis::CALL_TRIMMED));
            }
            Some((upstream, _)) => {
                let suspicion = diagnosis::call_not_recorded(position, delivery.command, &upstream);
                self.findings.update(|findings| findings.suspect(suspicion));
            }
            None => {}
        }
        Ok(recorded.command.prepare_retry(has_responded))
    }

    /// Whether the response that the application aborted after this final `status` is the command's outcome.
    pub(super) async fn confirm_abort(
        &self,
        intent: &DeliveryIntent,
        status: u16,
        recording: Recording<'_>,
    ) -> bool {
        let has_survived = || self.state.observe() == Observation::Life(intent.instance.clone());
        let is_backtest = self.calls.as_ref().is_some_and(|calls| calls.backtest().is_some());
        match &self.calls {
            _ if recording.stored.is_some() && !is_backtest => {
                recording.aborted_status == Some(status) && has_survived()
            }
            Some(calls) => Box::pin(calls.confirm_abort(intent.position, status, has_survived)).await,
            None => false,
        }
    }

    /// Reports the upstream, and backs off after `failures` attempts whose calls failed. The first began at `since`.
    pub(super) async fn wait_for_upstream(
        &self,
        delivery: &Delivery<'_>,
        recorded: &RecordedDelivery,
        failure: &FailedCall,
        failures: u32,
        since: Instant,
        stop: &CancellationToken,
    ) -> Result<(), Halt> {
        let position = delivery.place.position;
        let trouble =
            diagnosis::upstream_unavailable(position, delivery.command, &failure.upstream, failure.status);
        let refused =
            (since.elapsed() >= self.app.overdue_after()).then_some(Refused { position, counted: false });
        self.set_problem(Some(Problem::Refusing(trouble, refused)));
        tokio::select! {
            biased;
            paused = self.back_off(halt::rejection_backoff(failures), stop) => paused,
            () = Box::pin(recorded.retried(failure)) => Ok(()),
        }
    }
}
