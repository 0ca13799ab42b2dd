//! Generates trace and span IDs, and lets a caller choose the ID of a new trace.

use std::cell::Cell;

use opentelemetry::trace::{SpanId, TraceId};
use opentelemetry_sdk::trace::{IdGenerator, RandomIdGenerator};

thread_local! {
    static CHOSEN: Cell<Option<TraceId>> = const { Cell::new(None) };
}

/// Gives a trace that `start` creates the ID `id`. The SDK has no parameter for this.
pub(super) fn with_trace_id<T>(id: TraceId, start: impl FnOnce() -> T) -> T {
    CHOSEN.set(Some(id));
    let started = start();
    CHOSEN.set(None);
    started
}

#[derive(Debug, Default)]
pub(super) struct Ids(RandomIdGenerator);

impl IdGenerator for Ids {
    fn new_trace_id(&self) -> TraceId {
        CHOSEN.get().unwrap_or_else(|| self.0.new_trace_id())
    }

    fn new_span_id(&self) -> SpanId {
        self.0.new_span_id()
    }
}
