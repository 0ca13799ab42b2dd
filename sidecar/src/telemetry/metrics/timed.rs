//! An [`App`] wrapper that records delivery latency.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;

use super::Metrics;
use crate::app::{App, BatchResponse, Connected, Delivery, DeliveryError, HealthError, Outcome};

/// Delegates to the wrapped application and times each delivery that gets a response.
#[derive(Debug)]
pub struct TimedApp {
    app: Arc<dyn App>,
    metrics: Metrics,
}

impl TimedApp {
    /// Wraps `app`.
    #[must_use]
    pub fn new(app: Arc<dyn App>, metrics: Metrics) -> Self {
        Self { app, metrics }
    }
}

#[async_trait]
impl App for TimedApp {
    async fn connect(&self) -> Result<Connected, HealthError> {
        self.app.connect().await
    }

    async fn disconnect(&self) {
        self.app.disconnect().await;
    }

    async fn deliver(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        let started = Instant::now();
        let outcome = self.app.deliver(delivery).await?;
        self.metrics.record_delivery(started.elapsed(), since(delivery.place.log_time));
        Ok(outcome)
    }

    async fn deliver_batch(&self, batch: &[Delivery<'_>]) -> Result<BatchResponse, DeliveryError> {
        let started = Instant::now();
        let response = self.app.deliver_batch(batch).await?;
        let elapsed = started.elapsed();
        for delivery in batch {
            self.metrics.record_delivery(elapsed, since(delivery.place.log_time));
        }
        Ok(response)
    }

    fn sibling(&self) -> Option<Arc<dyn App>> {
        Some(Arc::new(Self::new(self.app.sibling()?, self.metrics.clone())))
    }

    fn has_credentials(&self) -> bool {
        self.app.has_credentials()
    }

    fn swap_credentials(&self) -> bool {
        self.app.swap_credentials()
    }

    fn overdue_after(&self) -> Duration {
        self.app.overdue_after()
    }

    async fn healthy(&self) -> Result<(), HealthError> {
        self.app.healthy().await
    }
}

fn since(log_time: i64) -> Duration {
    let then = Duration::from_millis(u64::try_from(log_time).unwrap_or_default());
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(then)
}
