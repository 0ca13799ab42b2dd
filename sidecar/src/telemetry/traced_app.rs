//! An [`App`] wrapper that creates the `apply` span and makes it the application's parent.

use std::fmt::{Debug, Display};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::command::Command;
use decree_wire::delivery::Place;
use decree_wire::heartbeat::State;
use opentelemetry::trace::{SpanKind, TraceId};
use sha2::{Digest, Sha256};
use tokio::sync::watch;

use super::trace::{Span, Tracing};
use crate::app::{App, BatchResponse, Connected, Delivery, DeliveryError, HealthError, Outcome};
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

    /// Starts the command's span. Also returns the command with its new `traceparent`, if that changes.
    fn start(&self, delivery: &Delivery<'_>) -> (Option<Span>, Option<Command>) {
        let Delivery { command, identity, place } = *delivery;
        let under = |parent| Some(Command { traceparent: Some(parent), ..command.clone() });
        if self.is_replaying() {
            // Clear the sampled flag, so that the application adds no spans to the original trace either.
            let id = command.sampled_trace_id().map_or_else(|| trace_id(place).to_string(), str::to_owned);
            return (None, under(format!("00-{id}-0000000000000001-00")));
        }
        let span = match command.traceparent.as_deref() {
            None => self.tracing.start_root("apply", SpanKind::Consumer, trace_id(place)),
            parent => self.tracing.start("apply", SpanKind::Consumer, parent, command.tracestate.as_deref()),
        };
        // An unsampled context can be passed on as it is.
        let Some(mut span) = span.filter(|span| span.is_sampled() || span.is_root()) else {
            return (None, None);
        };
        span.set("decree.command.id", || identity.id.clone());
        span.set_position(place.position);
        let command = under(span.traceparent());
        (Some(span), command)
    }

    async fn deliver_traced(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        let (span, command) = self.start(delivery);
        let result = self.app.deliver(&replaced(delivery, command.as_ref())).await;
        end(span, delivery, result.as_ref().map(|outcome| outcome.status));
        result
    }

    async fn deliver_batch_traced(&self, batch: &[Delivery<'_>]) -> Result<BatchResponse, DeliveryError> {
        let (spans, commands): (Vec<_>, Vec<_>) = batch.iter().map(|delivery| self.start(delivery)).unzip();
        let traced: Vec<_> = batch
            .iter()
            .zip(&commands)
            .map(|(delivery, command)| replaced(delivery, command.as_ref()))
            .collect();
        let result = self.app.deliver_batch(&traced).await;
        for (index, (span, delivery)) in spans.into_iter().zip(batch).enumerate() {
            let status = match &result {
                Ok(BatchResponse::Outcomes(outcomes)) => match outcomes.get(index) {
                    Some(outcome) => Ok(outcome.status),
                    None => Err("the batch ended before this command".to_owned()),
                },
                Ok(BatchResponse::Rejected(response)) => Ok(response.status),
                Err(error) => Err(error.to_string()),
            };
            end(span, delivery, status);
        }
        result
    }
}

fn replaced<'a>(delivery: &Delivery<'a>, command: Option<&'a Command>) -> Delivery<'a> {
    Delivery { command: command.unwrap_or(delivery.command), ..*delivery }
}

fn end(span: Option<Span>, delivery: &Delivery<'_>, status: Result<u16, impl Debug + Display>) {
    let Some(span) = span else { return };
    let position = delivery.place.position;
    tracing::debug!(trace_id = %span.trace_id(), %position, ?status, "delivered a command");
    span.end_with_response(status);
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

    async fn deliver_batch(&self, batch: &[Delivery<'_>]) -> Result<BatchResponse, DeliveryError> {
        match self.tracing.is_on() {
            true => Box::pin(self.deliver_batch_traced(batch)).await,
            false => self.app.deliver_batch(batch).await,
        }
    }

    fn sibling(&self) -> Option<Arc<dyn App>> {
        let tracing = self.tracing.clone();
        let progress = self.progress.clone();
        Some(Arc::new(Self { app: self.app.sibling()?, tracing, progress }))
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
