//! Answers a command's call from the log, and reads the upstream's response if this agent makes the call.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::BoxError;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use decree_wire::attributes::header::IDEMPOTENCY_KEY;
use decree_wire::hook::{ACCEPT_STREAM_HEADER, STREAM_HEADER};
use decree_wire::level::LogCapability;
use decree_wire::record::MAX_VALUE;
use decree_wire::shown::truncate;
use futures::{StreamExt, stream};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Body as _;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::forward::Destination;
use super::redirect;
use crate::features::calls::{
    self, Calls, Chunks, CommandCalls, StreamFeed, Units, UpstreamResponse, UpstreamStream,
};
use crate::protocol::calls::message::{MAX_RESPONSE_BYTES, RecordedResponse, RequestHash};
use crate::protocol::calls::stream::{MAX_HEAD_BYTES, StreamEnd, StreamHead, Unit};
use crate::server::body::{BODY_TIMEOUT, body_timeout};
use crate::server::listener::WritePause;
use crate::server::problem::Problem;
use crate::server::response::abort;
use crate::upstream::Error;
use crate::util::buffer::BufferPool;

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
) -> Response {
    let time = UNIX_EPOCH + Duration::from_millis(command.log_time.unsigned_abs());
    let mut response = resolve(calls, command, destination, request).await.into_response();
    // The server would add the real time, which differs between replicas.
    if let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(time)) {
        response.headers_mut().entry(header::DATE).or_insert(date);
    }
    response
}

async fn resolve(
    calls: Arc<Calls>,
    command: Arc<CommandCalls>,
    destination: Destination,
    request: Request,
) -> Result<Response, Problem> {
    let (mut parts, body) = request.into_parts();
    // A hook orders each read of a response, which it can do only for some clients.
    let accepts_stream = parts.headers.remove(ACCEPT_STREAM_HEADER).is_some() || !command.has_hook;
    let body = read_request(body, destination.agent.buffers()).await?;
    let name = truncate(&destination.name);
    let (hash, of_parts) = hash_request(&destination, &parts, body.clone()).await;
    let hash = command.choose_hash(hash, of_parts);
    let request = Request::from_parts(parts, body);
    let (feed, reader) = StreamFeed::new(destination.agent.buffers());
    let feed = accepts_stream.then_some(feed);
    // The other agents need the response even if this application is gone.
    let calling = tokio::spawn(async move {
        calls.call(&command, hash, feed, |key| call_upstream(destination, &command, request, key)).await
    });
    if let Some((head, units)) = reader.begin().await {
        return Ok(respond_with_stream(head, units));
    }
    let result = calling.await.map_err(|error| Problem::unavailable(error.to_string()))?;
    let response = result.map_err(|error| {
        let (kind, title) = match error {
            calls::Error::TooMany | calls::Error::TooLarge => {
                ("call-limit", "a limit on recorded calls was exceeded")
            }
            _ => ("call-not-recorded", "the call has no record"),
        };
        Problem::new(StatusCode::BAD_GATEWAY, kind, title, format!("the call to upstream {name} {error}"))
    })?;
    if response.end() != StreamEnd::Complete {
        let detail = format!("the streamed response of upstream {name} broke off");
        return Err(Problem::new(StatusCode::BAD_GATEWAY, "upstream-failed", "the upstream failed", detail));
    }
    Ok(respond(response.status, response.headers, response.body.into()))
}

/// Not from the budget for commands' bodies. The commands that wait behind this one can exhaust that in one replica alone.
async fn read_request(body: Body, buffers: &BufferPool) -> Result<Bytes, Problem> {
    let mut body = Limited::new(body, MAX_VALUE);
    let mut buffer = buffers.buffer();
    let mut time_left = BODY_TIMEOUT;
    loop {
        // The wait for the spool is not the application's.
        let started = Instant::now();
        let Some(frame) = timeout(time_left, body.frame()).await.map_err(|_| body_timeout())? else {
            return Ok(buffer.freeze().into_bytes());
        };
        time_left = time_left.saturating_sub(started.elapsed());
        let frame = frame.map_err(|error| {
            Problem::bad_request(format!(
                "cannot read the request's body of at most {MAX_VALUE} bytes: {error}"
            ))
        })?;
        buffer.append(frame.into_data().unwrap_or_default()).await;
    }
}

/// The hash of a request's bytes, and that of its parts if it is a multipart request.
async fn hash_request(
    destination: &Destination,
    parts: &Parts,
    body: Bytes,
) -> (RequestHash, Option<RequestHash>) {
    let upstream = destination.name.clone();
    let target = destination.target.clone();
    let method = parts.method.clone();
    let content_type = parts.headers.get(header::CONTENT_TYPE).cloned();
    destination
        .agent
        .buffers()
        .process(body.len(), move || {
            let method = method.as_str();
            let media = content_type.as_ref().and_then(|value| value.to_str().ok());
            let of_parts =
                media.and_then(|media| RequestHash::of_parts(&upstream, method, &target, media, &body));
            (RequestHash::of(&upstream, method, &target, &body), of_parts)
        })
        .await
}

async fn call_upstream(
    destination: Destination,
    command: &CommandCalls,
    mut request: Request<Bytes>,
    key: String,
) -> UpstreamResponse {
    let headers = request.headers_mut();
    // Another replica's client may not support the same encodings.
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    if let Ok(key) = HeaderValue::try_from(key) {
        headers.entry(IDEMPOTENCY_KEY).or_insert(key);
    }
    let limit = call_timeout(&destination).await;
    let deadline = Instant::now() + limit;
    let (parts, body) = match timeout_at(deadline, Box::pin(send(&destination, command, request))).await {
        Ok(Ok(response)) => response.into_parts(),
        Ok(Err(error)) => return recorded_problem(destination.problem(&error)).await.into(),
        Err(_) => return recorded_problem(destination.problem(&Error::Timeout(limit))).await.into(),
    };
    let may_stream = command.streams(&destination.name) && !body.is_end_stream();
    let head = if may_stream { stream_head(parts.status, &parts.headers) } else { None };
    let buffers = destination.agent.buffers().clone();
    let mut chunks = read_chunks(destination, body, command.max_response_bytes(), deadline, limit);
    if let Some(head) = head {
        return UpstreamResponse::Stream(UpstreamStream::new(head, chunks, &buffers));
    }
    let mut body = buffers.buffer();
    while let Some(chunk) = chunks.next().await {
        match chunk {
            Ok(chunk) => body.append(chunk).await,
            Err(failure) => return failure.into(),
        }
    }
    RecordedResponse::whole(
        parts.status.as_u16(),
        recorded_headers(&parts.headers),
        body.freeze().into_bytes(),
    )
    .into()
}

/// Waits until the upstream is configured, and returns the limit on a whole call to it.
async fn call_timeout(destination: &Destination) -> Duration {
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
    upstreams.timeout(&destination.name).unwrap_or_default().max(CALL_TIMEOUT)
}

async fn send(
    destination: &Destination,
    command: &CommandCalls,
    request: Request<Bytes>,
) -> Result<Response, Error> {
    // A backtest's live calls are in no history, and must not bypass its limit.
    match command.normalizes || destination.agent.features().is_backtest() {
        true => redirect::follow(destination, command, request).await,
        false => destination.send(request.map(Body::from)).await,
    }
}

/// `None` if the response cannot be recorded as a stream.
fn stream_head(status: StatusCode, headers: &HeaderMap) -> Option<StreamHead> {
    if !status.is_success() || headers.contains_key(header::CONTENT_ENCODING) {
        return None;
    }
    let unit = Unit::of_content_type(headers.get(header::CONTENT_TYPE)?.to_str().ok()?)?;
    let head = StreamHead { status: status.as_u16(), headers: recorded_headers(headers), unit };
    (head.encode().len() <= MAX_HEAD_BYTES).then_some(head)
}

/// Reads a body up to `max_bytes` and the call's `deadline`, which is `limit` after its start.
fn read_chunks(
    destination: Destination,
    body: Body,
    max_bytes: usize,
    deadline: Instant,
    limit: Duration,
) -> Chunks {
    let body = Limited::new(body, max_bytes);
    let chunks = stream::unfold((destination, body), move |(destination, mut body)| async move {
        let frame = timeout_at(deadline, body.frame()).await;
        let chunk = match frame.unwrap_or_else(|_| Some(Err(Error::Timeout(limit).into())))? {
            Ok(frame) => Ok(frame.into_data().unwrap_or_default()),
            Err(error) => {
                tracing::warn!(upstream = destination.name, %error, "the response to a recorded call broke off");
                Err(recorded_problem(body_problem(&destination, &error, max_bytes)).await)
            }
        };
        Some((chunk, (destination, body)))
    });
    chunks.boxed()
}

fn body_problem(destination: &Destination, error: &BoxError, max_bytes: usize) -> Problem {
    if error.is::<LengthLimitError>() {
        let name = truncate(&destination.name);
        let mut detail = format!("upstream {name} sent more than the {max_bytes} bytes that can be recorded");
        if max_bytes < MAX_RESPONSE_BYTES {
            let level = LogCapability::BatchedCallNotes.first_level();
            detail += &format!("; protocol level {level} allows {MAX_RESPONSE_BYTES}");
        }
        return Problem::new(StatusCode::BAD_GATEWAY, "call-limit", "the response is too large", detail);
    }
    let mut causes = std::iter::successors(Some(&**error as &dyn std::error::Error), |error| error.source());
    match causes.find_map(|cause| cause.downcast_ref::<Error>()) {
        Some(timeout) => destination.problem(timeout),
        None => destination.problem(&Error::Failed(format!("its response broke off: {error}"))),
    }
}

async fn recorded_problem(problem: Problem) -> RecordedResponse {
    let (parts, body) = problem.into_response().into_parts();
    let body = to_bytes(body, MAX_RESPONSE_BYTES).await.unwrap_or_default();
    RecordedResponse::whole(parts.status.as_u16(), recorded_headers(&parts.headers), body)
}

fn recorded_headers(headers: &HeaderMap) -> Vec<(String, Bytes)> {
    // A cookie is a credential. It would also stay in the client, and differ after a restore.
    let omitted = [header::CONTENT_LENGTH, header::SET_COOKIE, HeaderName::from_static(STREAM_HEADER)];
    let headers = headers.iter().filter(|(name, _)| !omitted.contains(name));
    headers.map(|(name, value)| (name.to_string(), Bytes::copy_from_slice(value.as_bytes()))).collect()
}

/// Sends each unit as one chunk. After the last unit of a broken stream, the connection is closed.
fn respond_with_stream(StreamHead { status, mut headers, unit }: StreamHead, units: Units) -> Response {
    headers.push((STREAM_HEADER.into(), unit.header_value().into()));
    let chunks = stream::unfold(Some(units), |units| async move {
        let mut units = units?;
        match units.next().await {
            Some(unit) => Some((Ok(unit), Some(units))),
            None if units.is_complete() => None,
            None => Some((abort().await, None)),
        }
    });
    let mut response = respond(status, headers, Body::from_stream(chunks));
    // The application may wait for another call between two reads, while a replay has already filled the socket.
    response.extensions_mut().insert(WritePause(CALL_TIMEOUT));
    response
}

fn respond(status: u16, headers: Vec<(String, Bytes)>, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_GATEWAY);
    for (name, value) in headers {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_maybe_shared(value)) {
            // This fails only beyond the number of headers that any upstream can send.
            let _ = response.headers_mut().try_append(name, value);
        }
    }
    response
}
