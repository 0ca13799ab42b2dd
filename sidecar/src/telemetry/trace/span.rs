//! A span whose parent and children are connected through W3C `traceparent` values.

use std::fmt::Display;
use std::sync::Arc;

use decree_wire::attributes::{TRACEPARENT, TRACESTATE};
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{Span as _, SpanBuilder, SpanKind, Status, TraceContextExt, Tracer};
use opentelemetry::{Context, KeyValue, Value};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::SdkTracer;

/// A span that ends when it is dropped. An unsampled span records nothing but still has a context to pass on.
#[derive(Debug)]
pub(crate) struct Span {
    tracer: Arc<SdkTracer>,
    /// Boxed to keep the futures that hold a span small.
    inner: Box<opentelemetry_sdk::trace::Span>,
    is_root: bool,
}

struct Headers<'a> {
    traceparent: Option<&'a str>,
    tracestate: Option<&'a str>,
}

impl Extractor for Headers<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        match key {
            TRACEPARENT => self.traceparent,
            TRACESTATE => self.tracestate,
            _ => None,
        }
    }

    fn keys(&self) -> Vec<&str> {
        vec![TRACEPARENT, TRACESTATE]
    }
}

impl Span {
    pub(super) fn start(
        tracer: Arc<SdkTracer>,
        name: &'static str,
        kind: SpanKind,
        traceparent: Option<&str>,
        tracestate: Option<&str>,
    ) -> Self {
        let headers = Headers { traceparent, tracestate };
        let parent = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
        Self::under(tracer, name, kind, &parent)
    }

    fn under(tracer: Arc<SdkTracer>, name: &'static str, kind: SpanKind, parent: &Context) -> Self {
        let inner = Box::new(tracer.build_with_context(SpanBuilder::from_name(name).with_kind(kind), parent));
        Self { tracer, inner, is_root: !parent.has_active_span() }
    }

    /// Starts a child span, unless this one is not sampled.
    pub(crate) fn child(&self, name: &'static str, kind: SpanKind) -> Option<Self> {
        self.is_sampled().then(|| {
            let parent = Context::new().with_remote_span_context(self.inner.span_context().clone());
            Self::under(Arc::clone(&self.tracer), name, kind, &parent)
        })
    }

    pub(crate) fn is_sampled(&self) -> bool {
        self.inner.is_recording()
    }

    /// Whether the span started a new trace. Any incoming `tracestate` then belongs to another trace.
    pub(crate) fn is_root(&self) -> bool {
        self.is_root
    }

    /// The trace ID in hexadecimal.
    pub(crate) fn trace_id(&self) -> impl Display + use<> {
        self.inner.span_context().trace_id()
    }

    /// The header value that makes this span the parent.
    pub(crate) fn traceparent(&self) -> String {
        let context = self.inner.span_context();
        format!("00-{}-{}-{:02x}", context.trace_id(), context.span_id(), context.trace_flags())
    }

    /// Sets an attribute. `value` runs only if the span is sampled.
    pub(crate) fn set<V: Into<Value>>(&mut self, key: &'static str, value: impl FnOnce() -> V) {
        if self.is_sampled() {
            self.inner.set_attribute(KeyValue::new(key, value()));
        }
    }

    pub(crate) fn set_position(&mut self, position: decree_wire::position::Position) {
        self.set("decree.position", || i64::try_from(position.0).unwrap_or(i64::MAX));
    }

    pub(crate) fn fail(&mut self, error: &impl Display) {
        if self.is_sampled() {
            self.inner.set_status(Status::error(error.to_string()));
        }
    }

    /// Ends the span with the status code of an HTTP response, or with the reason why there was none.
    pub(crate) fn end_with_response(mut self, status: Result<u16, impl Display>) {
        match status {
            Ok(status) => {
                self.set("http.response.status_code", || i64::from(status));
                if status >= 500 {
                    self.fail(&format_args!("status {status}"));
                }
            }
            Err(error) => self.fail(&error),
        }
    }
}
