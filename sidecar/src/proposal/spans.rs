//! The `propose` and `append` spans. Each makes itself the parent in the command's trace context.

use decree_wire::command::Command;
use decree_wire::position::Position;
use opentelemetry::trace::SpanKind;

use super::error::Error;
use crate::telemetry::trace::{Span, Tracing};

/// Starts the `propose` span. Returns `None`, and leaves the command unchanged, if tracing is off.
pub(super) fn start(tracing: &Tracing, command: &mut Command) -> Option<Span> {
    let parent = command.traceparent.as_deref();
    let state = command.tracestate.as_deref();
    let mut span = tracing.start("propose", SpanKind::Server, parent, state)?;
    if let Some(request) = &command.request {
        span.set("http.request.method", || request.method.clone());
        span.set("url.path", || request.target.split('?').next().unwrap_or_default().to_owned());
    }
    if span.is_root() {
        command.tracestate = None;
    }
    command.traceparent = Some(span.traceparent());
    Some(span)
}

/// Ends the `propose` span with the command's ID and position, and logs the result with the trace ID.
pub(super) fn end(mut span: Span, result: Result<(&str, Position), &Error>) {
    let trace_id = span.trace_id();
    match result {
        Ok((id, position)) => {
            span.set("decree.command.id", || id.to_owned());
            span.set_position(position);
            tracing::debug!(%trace_id, id, %position, "proposed a command");
        }
        Err(error) => {
            span.fail(error);
            match error {
                Error::NotOrdered { .. } | Error::NotApplied { .. } if span.is_sampled() => {
                    tracing::warn!(%trace_id, %error, "a proposal ended without an outcome");
                }
                _ => tracing::debug!(%trace_id, %error, "a proposal failed"),
            }
        }
    }
}

pub(super) fn start_append(propose: &Span, command: &mut Command) -> Option<Span> {
    let span = propose.child("append", SpanKind::Producer)?;
    command.traceparent = Some(span.traceparent());
    Some(span)
}

pub(super) fn end_append(mut span: Span, result: Result<Position, &Error>) {
    match result {
        Ok(position) => span.set_position(position),
        Err(error) => span.fail(error),
    }
}
