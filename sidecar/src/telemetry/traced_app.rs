//! An [`App`] wrapper that creates the `apply` span and makes it the application's parent.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::command::Command;
use decree_wire::delivery::Place;
use decree_wire::heartbeat::State;
use opentelemetry::trace::{SpanKind, TraceId};
use sha2::{Digest, Sha256};
use tokio::sync::watch;

use super::trace::Tracing;
use crate::app::{App, Connected, Delivery, DeliveryError, HealthError, Outcome};
use crate::replica::Progress;

#[derive(Debug)]
pub(crate) struct TracedApp {
    app: Arc<dyn App>,
    tracing: Tracing,
    progress: OnceLock<watch::Receiver<Progress>>,
}

impl TracedApp {
    pub(crate) fn new(app: Arc<dyn App>, tracing: Tracing) -> Self {
        Self { app, tracing, progress: OnceLock::new() }
    }

    /// Supplies the progress of the replica that delivers through this wrapper, to recognize a replay.
    pub(crate) fn watch(&self, progress: watch::Receiver<Progress>) {
        let _ = self.progress.set(progress);
    }

    fn is_replaying(&self) -> bool {
        self.progress.get().is_none_or(|progress| progress.borrow().state != State::Running)
    }

    async fn deliver_under(&self, delivery: &Delivery<'_>, parent: String) -> Result<Outcome, DeliveryError> {
        let command = Command { traceparent: Some(parent), ..delivery.command.clone() };
        self.app.deliver(&Delivery { command: &command, ..*delivery }).await
    }

    async fn deliver_traced(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        let Delivery { command, identity, place } = *delivery;
        if self.is_replaying() {
            // Clear the sampled flag, so that the application adds no spans to the original trace either.
            let id = command.sampled_trace_id().map_or_else(|| trace_id(place).to_string(), str::to_owned);
            return self.deliver_under(delivery, format!("00-{id}-0000000000000001-00")).await;
        }
        let span = match command.traceparent.as_deref() {
            None => self.tracing.start_root("apply", SpanKind::Consumer, trace_id(place)),
            parent => self.tracing.start("apply", SpanKind::Consumer, parent, command.tracestate.as_deref()),
        };
        // An unsampled context can be passed on as it is.
        let Some(mut span) = span.filter(|span| span.is_sampled() || span.is_root()) else {
            return self.app.deliver(delivery).await;
        };
        span.set("decree.command.id", || identity.id.clone());
        span.set_position(place.position);
        let result = self.deliver_under(delivery, span.traceparent()).await;
        let status = result.as_ref().map(|outcome| outcome.status);
        tracing::debug!(trace_id = %span.trace_id(), position = %place.position, ?status, "delivered a command");
        span.end_with_response(status);
        result
    }
}

/// The trace of a command that has none, such as a plain Kafka record. It is the same in every agent.
fn trace_id(place: Place<'_>) -> TraceId {
    let hash = Sha256::new().chain_update(&place.incarnation.0).chain_update(place.position.0.to_be_bytes());
    TraceId::from_bytes(hash.finalize().first_chunk().copied().unwrap_or_default())
}

#[async_trait]
impl App for TracedApp {
    async fn connect(&self) -> Result<Connected, HealthError> {
        self.app.connect().await
    }

    async fn disconnect(&self) {
        self.app.disconnect().await;
    }

    async fn deliver(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        match self.tracing.is_on() {
            true => Box::pin(self.deliver_traced(delivery)).await,
            false => self.app.deliver(delivery).await,
        }
    }

    async fn healthy(&self) -> Result<(), HealthError> {
        self.app.healthy().await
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
}
