//! Answers a command's call from the log, and reads the upstream's whole response if this agent makes the call.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use decree_wire::attributes::header::IDEMPOTENCY_KEY;
use decree_wire::record::MAX_VALUE;
use decree_wire::shown::truncate;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use tokio::time::{sleep, timeout};

use super::forward::Destination;
use super::{location, redirect};
use crate::features::calls::{self, Calls, CommandCalls};
use crate::protocol::calls::message::{MAX_RESPONSE_BYTES, RecordedResponse, RequestHash};
use crate::server::body::{BODY_TIMEOUT, body_timeout};
use crate::server::problem::Problem;
use crate::upstream::Error;

/// Limit on a whole call, unless the upstream's timeout is longer. A stream that never ends would stop the class.
const CALL_TIMEOUT: Duration = Duration::from_secs(600);
/// The log's settings can name an upstream before this pod's copy of the configuration does.
const CONFIGURATION_TIMEOUT: Duration = Duration::from_secs(180);
const CONFIGURATION_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn call(
    calls: Arc<Calls>,
    command: Arc<CommandCalls>,
    destination: Destination,
    request: Request,
) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    // Not from the budget for bodies. The commands that wait behind this one can exhaust it in one replica alone.
    let body = timeout(BODY_TIMEOUT, to_bytes(body, MAX_VALUE)).await.map_err(|_| body_timeout())?;
    let body = body.map_err(|error| {
        Problem::bad_request(format!("cannot read the request's body of at most {MAX_VALUE} bytes: {error}"))
    })?;
    let name = truncate(&destination.name);
    let upstream = &destination.name;
    let method = parts.method.as_str();
    let target = &destination.target;
    let content_type = parts.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let of_parts =
        content_type.and_then(|media| RequestHash::of_parts(upstream, method, target, media, &body));
    let is_multipart = of_parts.is_some();
    let hash = command.choose_hash(RequestHash::of(upstream, method, target, &body), of_parts);
    let request = Request::from_parts(parts, body);
    // The other agents need the response even if this application is gone.
    let calling = tokio::spawn(async move {
        let result =
            calls.call(&command, hash, |key| call_upstream(destination, &command, request, key)).await;
        if !command.normalizes && (is_multipart || result.as_ref().is_ok_and(has_location)) {
            calls.request_level();
        }
        result
    });
    let result = calling.await.map_err(|error| Problem::unavailable(error.to_string()))?;
    result.map(respond).map_err(|error| {
        let (kind, title) = match error {
            calls::Error::TooMany | calls::Error::TooLarge => {
                ("call-limit", "a limit on recorded calls was exceeded")
            }
            _ => ("call-not-recorded", "the call has no record"),
        };
        Problem::new(StatusCode::BAD_GATEWAY, kind, title, format!("the call to upstream {name} {error}"))
    })
}

fn has_location(response: &RecordedResponse) -> bool {
    response.headers.iter().any(|(name, _)| location::HEADERS.contains(&name.as_str()))
}

async fn call_upstream(
    destination: Destination,
    command: &CommandCalls,
    mut request: Request<Bytes>,
    key: String,
) -> RecordedResponse {
    let headers = request.headers_mut();
    // Another replica's client may not support the same encodings.
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    if let Ok(key) = HeaderValue::try_from(key) {
        headers.entry(IDEMPOTENCY_KEY).or_insert(key);
    }
    let upstreams = &destination.agent.features().upstreams;
    let configured = async {
        while upstreams.timeout(&destination.name).is_none() {
            sleep(CONFIGURATION_POLL_INTERVAL).await;
        }
    };
    // A backtest's configuration never changes.
    if !destination.agent.features().is_backtest() {
        let _ = timeout(CONFIGURATION_TIMEOUT, configured).await;
    }
    let limit = upstreams.timeout(&destination.name).unwrap_or_default().max(CALL_TIMEOUT);
    let problem = match timeout(limit, Box::pin(exchange(&destination, command, request))).await {
        Ok(Ok(response)) => return response,
        Ok(Err(problem)) => problem,
        Err(_) => destination.problem(&Error::Timeout(limit)),
    };
    let (parts, body) = problem.into_response().into_parts();
    recorded(parts.status, &parts.headers, to_bytes(body, MAX_RESPONSE_BYTES).await.unwrap_or_default())
}

async fn exchange(
    destination: &Destination,
    command: &CommandCalls,
    request: Request<Bytes>,
) -> Result<RecordedResponse, Problem> {
    // A backtest's live calls are in no history, and must not bypass its limit.
    let response = match command.normalizes || destination.agent.features().is_backtest() {
        true => redirect::follow(destination, command, request).await,
        false => destination.send(request.map(Body::from)).await,
    };
    let (parts, body) = response.map_err(|error| destination.problem(&error))?.into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await.map_err(|error| {
        if error.is::<LengthLimitError>() {
            let name = truncate(&destination.name);
            let detail =
                format!("upstream {name} sent more than the {MAX_RESPONSE_BYTES} bytes that can be recorded");
            return Problem::new(StatusCode::BAD_GATEWAY, "call-limit", "the response is too large", detail);
        }
        let mut causes =
            std::iter::successors(Some(&*error as &dyn std::error::Error), |error| error.source());
        match causes.find_map(|cause| cause.downcast_ref::<Error>()) {
            Some(timeout) => destination.problem(timeout),
            None => destination.problem(&Error::Failed(format!("its response broke off: {error}"))),
        }
    })?;
    Ok(recorded(parts.status, &parts.headers, body.to_bytes()))
}

fn recorded(status: StatusCode, headers: &HeaderMap, body: Bytes) -> RecordedResponse {
    // A cookie is a credential. It would also stay in the client, and differ after a restore.
    let headers =
        headers.iter().filter(|(name, _)| ![header::CONTENT_LENGTH, header::SET_COOKIE].contains(name));
    let headers = headers.map(|(name, value)| (name.to_string(), Bytes::copy_from_slice(value.as_bytes())));
    RecordedResponse { status: status.as_u16(), headers: headers.collect(), body }
}

fn respond(RecordedResponse { status, headers, body }: RecordedResponse) -> Response {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    for (name, value) in headers {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_maybe_shared(value)) {
            // This fails only beyond the number of headers that any upstream can send.
            let _ = response.headers_mut().try_append(name, value);
        }
    }
    response
}
