//! Makes one attempt at delivering several commands in a request. Retries are left to single deliveries, where a
//! failure can be attributed to a command.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::Dispatcher;
use crate::app::classify::{applied_prefix, precedes_batch};
use crate::app::{BatchResponse, Delivery, DeliveryError, Outcome};
use crate::replica::core::policy::RetryPolicy;
use crate::replica::halt::Halt;
use crate::replica::schema::DeliveryIntent;

impl Dispatcher {
    /// Returns the outcomes of the leading commands that were applied. The caller must record them, which ends the
    /// delivery. If there are none, it must deliver the first command alone.
    pub(in super::super) async fn deliver_batch(
        &mut self,
        batch: &[Delivery<'_>],
        policy: RetryPolicy<'_>,
        stop: &CancellationToken,
    ) -> Result<Vec<Outcome>, Halt> {
        let [first, .., last] = batch else { return Ok(Vec::new()) };
        let Some(instance) = self.connect(stop).await? else {
            return Ok(Vec::new());
        };
        if !self.may_deliver(batch) {
            return Ok(Vec::new());
        }
        let position = first.place.position;
        let batch_end = Some(last.place.position);
        let intent =
            DeliveryIntent { position, attempt: 1, instance, idempotent: policy.idempotent, batch_end };
        let sent = self.begin(&intent)?;
        let response = self.await_response(position, self.app.deliver_batch(batch)).await;
        let took = sent.elapsed();
        self.set_working(false);
        if let Ok(BatchResponse::Rejected(Outcome { status: 413, .. })) = response {
            if let Some(batch_size) = &mut self.batch_size {
                batch_size.halve();
            }
        }
        match self.applied(batch.len(), response, policy, took) {
            Ok(outcomes) if outcomes.is_empty() => {
                self.clear_in_flight();
                self.state.journal.abort_delivery(&self.attempts)?;
                self.status.update(|status| status.retries += 1);
                Ok(outcomes)
            }
            Ok(outcomes) => {
                self.set_problem(None);
                Ok(outcomes)
            }
            Err(error) => self.in_doubt(&intent, policy, &Err(error), took).map(|()| Vec::new()),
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
                    .map(|outcome| policy.classify(self.mode, Ok(outcome.status), took))
                    .collect();
                outcomes.truncate(applied_prefix(size, &dispositions).map_err(DeliveryError::Invalid)?);
                Ok(outcomes)
            }
            Ok(BatchResponse::Rejected(Outcome { status, .. })) if !precedes_batch(status, took) => {
                Err(DeliveryError::Invalid(format!("it has status {status} instead of a list of outcomes")))
            }
            Ok(BatchResponse::Rejected(_)) | Err(DeliveryError::NotConnected(_)) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}
