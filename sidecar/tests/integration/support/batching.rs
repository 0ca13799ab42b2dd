//! Turns a test application into one that takes batches.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_sidecar::app::{App, BatchResponse, Connected, Delivery, DeliveryError, HealthError, Outcome};
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Batches {
    /// The positions in each request so far.
    pub(crate) received: Vec<Vec<u64>>,
    /// Statuses with which the next requests are rejected as a whole.
    pub(crate) rejections: VecDeque<u16>,
}

/// Passes a batch's commands to `app` in order, and stops at the first 429 or 5xx.
#[derive(Debug)]
pub(crate) struct Batching {
    pub(crate) app: Arc<dyn App>,
    pub(crate) batches: Arc<Mutex<Batches>>,
}

#[async_trait]
impl App for Batching {
    async fn connect(&self) -> Result<Connected, HealthError> {
        self.app.connect().await
    }

    async fn disconnect(&self) {
        self.app.disconnect().await;
    }

    async fn deliver(&self, _: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        panic!("a command was delivered outside a batch");
    }

    async fn deliver_batch(&self, batch: &[Delivery<'_>]) -> Result<BatchResponse, DeliveryError> {
        let rejection = {
            let mut batches = self.batches.lock();
            batches.received.push(batch.iter().map(|delivery| delivery.place.position.0).collect());
            batches.rejections.pop_front()
        };
        if let Some(status) = rejection {
            return Ok(BatchResponse::Rejected(Outcome {
                status,
                headers: vec![],
                body: "".into(),
                omitted: None,
            }));
        }
        let mut outcomes = Vec::new();
        for delivery in batch {
            match self.app.deliver(delivery).await {
                Ok(outcome) => outcomes.push(outcome),
                Err(error) if outcomes.is_empty() => return Err(error),
                Err(error) => return Err(DeliveryError::Lost(error.to_string())),
            }
            if matches!(outcomes.last(), Some(Outcome { status: 429 | 500.., .. })) {
                break;
            }
        }
        Ok(BatchResponse::Outcomes(outcomes))
    }

    async fn healthy(&self) -> Result<(), HealthError> {
        self.app.healthy().await
    }

    fn overdue_after(&self) -> Duration {
        self.app.overdue_after()
    }
}
