//! An [`App`] wrapper that records delivery latency.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use decree_wire::position::Position;
use parking_lot::Mutex;

use super::Metrics;
use crate::app::speed::Speed;
use crate::app::{App, BatchResponse, Connected, Delivery, DeliveryError, HealthError, HookRefusal, Outcome};

/// Delegates to the wrapped application and times each delivery that gets a response.
#[derive(Debug)]
pub(crate) struct TimedApp {
    app: Arc<dyn App>,
    metrics: Metrics,
    speed: Speed,
    /// The command that the hook last refused because of a running handler, and when its first attempt began.
    held: Mutex<Option<(Position, Instant)>>,
}

impl TimedApp {
    /// Wraps `app`.
    pub(crate) fn new(app: Arc<dyn App>, metrics: Metrics) -> Self {
        Self { app, metrics, speed: Speed::default(), held: Mutex::default() }
    }

    /// The speed of this application's deliveries, including those of its siblings.
    pub(crate) fn speed(&self) -> Speed {
        self.speed.clone()
    }

    /// `held_for` is the time that the command first spent waiting for the handlers of earlier ones. That is their work,
    /// which the queue must count although they have responded.
    fn record(&self, elapsed: Duration, held_for: Duration, delivery: &Delivery<'_>) {
        self.metrics.record_delivery(elapsed, since(delivery.place.log_time));
        self.speed.record(held_for + elapsed);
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
        let result = self.app.deliver(delivery).await;
        let position = delivery.place.position;
        let mut held = self.held.lock();
        let first = held.take().filter(|(command, _)| *command == position).map_or(started, |(_, time)| time);
        match &result {
            Ok(_) => self.record(started.elapsed(), started - first, delivery),
            Err(DeliveryError::Refused(HookRefusal::Handlers(_))) => *held = Some((position, first)),
            Err(_) => {}
        }
        result
    }

    async fn deliver_batch(&self, batch: &[Delivery<'_>]) -> Result<BatchResponse, DeliveryError> {
        let started = Instant::now();
        let response = self.app.deliver_batch(batch).await?;
        let elapsed = started.elapsed();
        for delivery in batch {
            self.record(elapsed, Duration::ZERO, delivery);
        }
        Ok(response)
    }

    fn sibling(&self) -> Option<Arc<dyn App>> {
        Some(Arc::new(Self {
            app: self.app.sibling()?,
            metrics: self.metrics.clone(),
            speed: self.speed(),
            held: Mutex::default(),
        }))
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
