//! Converts the result of a proposal into an HTTP response: the application's response plus headers that
//! identify the command.

use std::borrow::Cow;
use std::io;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use decree_wire::attributes::header as names;
use decree_wire::position::Position;
use futures::{StreamExt, stream};
use http::{HeaderName, HeaderValue, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde::Serialize;

use crate::app::{Outcome, request_summary};
use crate::proposal::ProposalResponse;

/// Characters that the CloudEvents HTTP binding percent-encodes, so that clients can send the id back as
/// `ce-id`.
const ID_ENCODE_SET: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

/// Time for the status and the events to be sent before a response is aborted.
const ABORT_DELAY: Duration = Duration::from_millis(100);

/// Marks a response whose body is in the spool.
#[derive(Clone, Copy, Debug)]
pub(super) struct Spooled;

/// Response body for a client that waited only for the commit.
#[derive(Serialize)]
struct AcceptedBody<'a> {
    id: &'a str,
    position: Position,
}

/// Builds the response: the application's outcome, or 202 if the client waited only for the commit.
pub fn respond(result: ProposalResponse) -> Response {
    let mut response = match result.outcome {
        Some(outcome) => outcome_response(outcome),
        None => {
            let ordered = AcceptedBody { id: &result.id, position: result.position };
            (StatusCode::ACCEPTED, Json(ordered)).into_response()
        }
    };
    let headers = response.headers_mut();
    headers.insert(HeaderName::from_static(names::POSITION), HeaderValue::from(result.position.0));
    if let Some(id) = encode_id(&result.id) {
        headers.insert(HeaderName::from_static(names::ID), id);
    }
    if result.duplicate {
        headers.insert(names::DUPLICATE, HeaderValue::from_static("true"));
    }
    response
}

/// Encodes a command id as a header value.
pub(crate) fn encode_id(id: &str) -> Option<HeaderValue> {
    // `Cow` avoids an allocation in the common case where nothing needs encoding.
    HeaderValue::from_str(&Cow::from(utf8_percent_encode(id, ID_ENCODE_SET))).ok()
}

/// Ends a body with an error, so that the client cannot mistake it for the whole response.
pub(super) async fn abort() -> io::Result<Bytes> {
    tokio::time::sleep(ABORT_DELAY).await;
    Err(io::Error::other("the application's response is incomplete"))
}

fn outcome_response(outcome: Outcome) -> Response {
    let is_spooled = outcome.body.is_spooled();
    let body = match outcome.is_incomplete() {
        true => Body::from_stream(stream::iter([Ok(outcome.body.into_bytes())]).chain(stream::once(abort()))),
        false => Body::from(outcome.body.into_bytes()),
    };
    let mut response = Response::new(body);
    if is_spooled {
        response.extensions_mut().insert(Spooled);
    }
    // A 1xx status is not a final response, so treat it as an application failure.
    let status = StatusCode::from_u16(outcome.status).ok().filter(|status| !status.is_informational());
    *response.status_mut() = status.unwrap_or(StatusCode::BAD_GATEWAY);
    for (name, value) in outcome.headers.into_iter().filter(|(name, _)| !request_summary::is_summary(name)) {
        if let (Ok(name), Ok(value)) =
            (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_maybe_shared(value))
        {
            response.headers_mut().append(name, value);
        }
    }
    response
}
