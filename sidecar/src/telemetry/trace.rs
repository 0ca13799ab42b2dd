//! OpenTelemetry tracing.
//!
//! ```text
//!   client ─▶ propose ─▶ append ─▶ apply (in every agent) ─▶ application
//! ```
//!
//! The trace context travels in the command's `traceparent`, so no span depends on task-local state.

use std::sync::Arc;
use std::time::Duration;

use opentelemetry::trace::{SpanKind, TraceId, TracerProvider};
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider};
use parking_lot::RwLock;
use serde::Serialize;

use crate::util::task::spawn_blocking;

#[cfg(not(decree_quickstart))]
mod exporter;
mod health;
mod ids;
mod settings;
mod span;

use health::ExportHealth;

#[cfg(decree_quickstart)]
mod exporter {
    use super::{ExportHealth, SdkTracerProvider, Settings};

    pub(super) fn provider(_: &Settings, _: &ExportHealth) -> Result<SdkTracerProvider, String> {
        Err(crate::util::left_out("OTLP"))
    }
}

pub(crate) use settings::{Environment, Settings};
pub(crate) use span::Span;

/// Time that an exporter gets to send its remaining spans when it is replaced or the sidecar stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Creates spans, or nothing while tracing is off. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tracing(Arc<RwLock<Option<Pipeline>>>);

#[derive(Debug)]
struct Pipeline {
    settings: Settings,
    /// `None` if the exporter could not be built. `health` then has the error.
    sdk: Option<(SdkTracerProvider, Arc<SdkTracer>)>,
    health: ExportHealth,
}

/// The `tracing` section of `/status`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct TracingStatus {
    endpoint: String,
    /// The error, if the latest export failed.
    trouble: Option<String>,
}

impl Tracing {
    /// Starts, replaces or stops the exporter if `settings` differ from the current ones.
    pub(crate) async fn configure(&self, settings: Option<Settings>) {
        let replaced = {
            let mut current = self.0.write();
            if current.as_ref().map(|pipeline| &pipeline.settings) == settings.as_ref() {
                return;
            }
            std::mem::replace(&mut *current, settings.map(Pipeline::new))
        };
        if let Some((provider, _)) = replaced.and_then(|pipeline| pipeline.sdk) {
            // Shutdown blocks on exports that need this runtime. A failed export is already logged.
            let _ = spawn_blocking(move || provider.shutdown_with_timeout(FLUSH_TIMEOUT)).await;
        }
    }

    /// Starts a span under the given W3C context, or a new trace if that is missing or invalid.
    pub(crate) fn start(
        &self,
        name: &'static str,
        kind: SpanKind,
        traceparent: Option<&str>,
        tracestate: Option<&str>,
    ) -> Option<Span> {
        Some(Span::start(self.tracer()?, name, kind, traceparent, tracestate))
    }

    /// Starts a root span in the trace `id`. Agents that choose the same ID make the same sampling decision.
    pub(super) fn start_root(&self, name: &'static str, kind: SpanKind, id: TraceId) -> Option<Span> {
        ids::with_trace_id(id, || self.start(name, kind, None, None))
    }

    pub(super) fn is_on(&self) -> bool {
        self.tracer().is_some()
    }

    pub(crate) fn status(&self) -> Option<TracingStatus> {
        let current = self.0.read();
        let Pipeline { settings, health, .. } = current.as_ref()?;
        Some(TracingStatus { endpoint: settings.endpoint.clone(), trouble: health.last_error() })
    }

    fn tracer(&self) -> Option<Arc<SdkTracer>> {
        let current = self.0.read();
        current.as_ref()?.sdk.as_ref().map(|(_, tracer)| Arc::clone(tracer))
    }
}

impl Pipeline {
    fn new(settings: Settings) -> Self {
        let health = ExportHealth::default();
        let provider = exporter::provider(&settings, &health).map_err(|error| health.record(Some(error)));
        let sdk = provider.ok().map(|provider| {
            let tracer = Arc::new(provider.tracer("decree-sidecar"));
            (provider, tracer)
        });
        Self { settings, sdk, health }
    }
}
