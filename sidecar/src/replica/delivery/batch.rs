//! Makes one attempt at delivering several commands in a request. Retries are left to single deliveries, where a
//! failure can be attributed to a command.
//!
//! A batch changes only the transport. Its commands are still decided and recorded one by one.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::Dispatcher;
use super::retry::Accounting as _;
use super::serial::Serial;
use crate::app::classify::{applied_prefix, precedes_batch};
use crate::app::{BatchResponse, Delivery, DeliveryError, Outcome};
use crate::replica::core::policy::RetryPolicy;
use crate::replica::halt::Halt;
use crate::replica::schema::DeliveryIntent;

impl Dispatcher {
    /// Returns the outcomes of the leading commands that were applied. The caller must record them, which ends the
    /// delivery. If there are none, it must deliver the first command alone.
    pub(crate) async fn deliver_batch(
        &mut self,
        batch: &[Delivery<'_>],
        policy: RetryPolicy<'_>,
        stop: &CancellationToken,
    ) -> Result<Vec<Outcome>, Halt> {
        let [first, .., last] = batch else { return Ok(Vec::new()) };
        let Some(instance) = self.serial.connect(stop).await? else {
            return Ok(Vec::new());
        };
        if batch.iter().any(|delivery| self.serial.is_held(delivery.place.position)) {
            self.report.clear_in_flight();
            return Ok(Vec::new());
        }
        let position = first.place.position;
        let batch_end = Some(last.place.position);
        let intent =
            DeliveryIntent { position, attempt: 1, instance, idempotent: policy.idempotent, batch_end };
        self.report.set_in_flight(position..=last.place.position);
        self.state.journal.begin_delivery(&intent)?;
        let sent = self.serial.start_working();
        let response = self.serial.await_response(position, None, self.serial.app.deliver_batch(batch)).await;
        let took = sent.elapsed();
        self.report.set_working(false);
        if let Ok(BatchResponse::Rejected(Outcome { status: 413, .. })) = response {
            self.failures.halve_batch_size();
        }
        match self.applied(batch.len(), response, policy, took) {
            Ok(outcomes) if outcomes.is_empty() => {
                self.report.clear_in_flight();
                self.state.journal.abort_delivery(self.attempts())?;
                self.report.count_retry();
                Ok(outcomes)
            }
            Ok(outcomes) => {
                self.report.set_problem(None);
                Ok(outcomes)
            }
            Err(error) => {
                self.serial.end_in_doubt(&intent, &Err(error), took);
                let mut accounting =
                    Serial::new(&self.state, &self.report, &mut self.failures, policy.max_attempts);
                accounting.in_doubt(&intent, false)?;
                Ok(Vec::new())
            }
        }
    }

    /// The outcomes of the commands that were applied, or why that is in doubt.
    fn applied(
        &self,
        size: usize,
        response: Result<BatchResponse, DeliveryError>,
        policy: RetryPolicy<'_>,
        took: Duration,
    ) -> Result<Vec<Outcome>, DeliveryError> {
        match response {
            Ok(BatchResponse::Outcomes(mut outcomes)) => {
                let dispositions: Vec<_> = outcomes
                    .iter()
                    .map(|outcome| policy.classify(self.serial.mode, Ok(outcome.status), took))
                    .collect();
                outcomes.truncate(applied_prefix(size, &dispositions).map_err(DeliveryError::Invalid)?);
                Ok(outcomes)
            }
            Ok(BatchResponse::Rejected(Outcome { status, .. })) if !precedes_batch(status, took) => {
                Err(DeliveryError::Invalid(format!("it has status {status} instead of a list of outcomes")))
            }
            Ok(BatchResponse::Rejected(_))
            | Err(DeliveryError::NotConnected(_) | DeliveryError::Refused(_)) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}
