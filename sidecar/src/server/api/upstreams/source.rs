//! Makes a recorded call in the agent that has won its claim, and turns the response into its record.

use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, to_bytes};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use decree_wire::attributes::header::IDEMPOTENCY_KEY;
use decree_wire::hook::{ANY_UPSTREAM, QUIET_HEADER};
use decree_wire::level::LogCapability;
use futures::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Body as _;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::forward::Destination;
use super::meter::Meter;
use super::redirect;
use crate::features::calls::{Chunks, CommandCalls, UpstreamResponse, UpstreamStream};
use crate::protocol::call_request::json_rpc::{Ids, RPC_IDS};
use crate::protocol::call_request::model::ModelCall;
use crate::protocol::calls::message::{MAX_RESPONSE_BYTES, RecordedResponse};
use crate::protocol::calls::stream::{MAX_HEAD_BYTES, StreamHead, Unit};
use crate::protocol::calls::usage::UsageReader;
use crate::server::problem::Problem;
use crate::upstream::{CALL_TIMEOUT, Error};

/// A GET's stream that sends nothing for this long may stay silent.
const QUIET_AFTER: Duration = Duration::from_millis(100);
/// The log's settings can name an upstream before this pod's copy of the configuration does.
const CONFIGURATION_TIMEOUT: Duration = Duration::from_secs(180);
const CONFIGURATION_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn call_upstream(
    destination: Destination,
    command: &CommandCalls,
    mut request: Request<Bytes>,
    key: String,
    ids: Ids,
    is_listening: bool,
    model: Option<ModelCall>,
) -> UpstreamResponse {
    let method = request.method().clone();
    let headers = request.headers_mut();
    // Another replica's client may not support the same encodings.
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    if let Ok(key) = HeaderValue::try_from(key) {
        headers.entry(IDEMPOTENCY_KEY).or_insert(key);
    }
    let limit = call_timeout(&destination).await;
    let started = Instant::now();
    let deadline = started + limit;
    let (parts, body) = match timeout_at(deadline, Box::pin(send(&destination, command, request))).await {
        Ok(Ok(response)) => response.into_parts(),
        Ok(Err(error)) => return recorded(destination.error_response(&error)).await.into(),
        Err(_) => return recorded(destination.error_response(&Error::Timeout(limit))).await.into(),
    };
    let mut headers = recorded_headers(&parts.headers);
    // Before generator 8, a cookie is left out.
    headers.retain(|(name, _)| command.records_all || name != header::SET_COOKIE.as_str());
    if let Some(length) = parts.headers.get(header::CONTENT_LENGTH).filter(|_| method == Method::HEAD) {
        headers.push((header::CONTENT_LENGTH.to_string(), Bytes::copy_from_slice(length.as_bytes())));
    }
    if !ids.is_empty() {
        headers.push((RPC_IDS.into(), serde_json::to_vec(&ids).unwrap_or_default().into()));
    }
    let may_stream = command.streams(&destination.name) && !body.is_end_stream();
    let unit = stream_unit(parts.status, &parts.headers);
    let mut meter = model.filter(|_| parts.status.is_success()).map(|call| Meter {
        metrics: destination.agent.metrics().models().clone(),
        call,
        started,
        usage: UsageReader::new(unit),
    });
    let unit = unit.filter(|unit| may_stream && (command.records_all || *unit != Unit::Frame));
    let head = unit.map(|unit| StreamHead { status: parts.status.as_u16(), headers: headers.clone(), unit });
    let buffers = destination.agent.buffers().clone();
    let mut chunks = read_chunks(destination, body, command.max_response_bytes(), deadline, limit);
    if let Some(mut head) = head.filter(|head| head.encode().len() <= MAX_HEAD_BYTES) {
        if command.records_all && method == Method::GET && (is_listening || is_silent(&mut chunks).await) {
            head.headers.push((QUIET_HEADER.into(), "1".into()));
        }
        if let Some(mut meter) = meter {
            chunks = chunks.inspect_ok(move |chunk| meter.push(chunk)).boxed();
        }
        return UpstreamResponse::Stream(UpstreamStream::new(head, chunks, &buffers));
    }
    let mut body = buffers.buffer();
    while let Some(chunk) = chunks.next().await {
        match chunk {
            Ok(chunk) => body.append(chunk).await,
            Err(failure) => return failure.into(),
        }
    }
    if let Some(meter) = &mut meter {
        meter.push(&body);
    }
    RecordedResponse::whole(parts.status.as_u16(), headers, body.freeze().into_bytes()).into()
}

/// Whether a stream begins with a pause or with a comment. `chunks` still has all of it afterward.
async fn is_silent(chunks: &mut Chunks) -> bool {
    let Ok(first) = timeout(QUIET_AFTER, chunks.next()).await else { return true };
    let is_comment = matches!(&first, Some(Ok(chunk)) if chunk.starts_with(b":"));
    let rest = std::mem::replace(chunks, stream::empty().boxed());
    if let Some(first) = first {
        *chunks = stream::iter([first]).chain(rest).boxed();
    }
    is_comment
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
    if destination.name != ANY_UPSTREAM && !destination.agent.features().is_backtest() {
        let _ = timeout(CONFIGURATION_TIMEOUT, configured).await;
    }
    let configured = destination.resolve().ok().and_then(|(name, _)| upstreams.timeout(&name));
    configured.unwrap_or_default().max(CALL_TIMEOUT)
}

async fn send(
    destination: &Destination,
    command: &CommandCalls,
    request: Request<Bytes>,
) -> Result<Response, Error> {
    // The hook routes the request that follows a redirect.
    let client_follows = command.records_all && destination.origin.is_some();
    // A backtest's live calls are in no history, and must not bypass its limit.
    match !client_follows && (command.normalizes || destination.agent.features().is_backtest()) {
        true => redirect::follow(destination, command, request).await,
        false => destination.send(request.map(Body::from)).await,
    }
}

/// `None` if the response cannot be recorded as a stream.
fn stream_unit(status: StatusCode, headers: &HeaderMap) -> Option<Unit> {
    if !status.is_success() || headers.contains_key(header::CONTENT_ENCODING) {
        return None;
    }
    Unit::of_content_type(headers.get(header::CONTENT_TYPE)?.to_str().ok()?)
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
                tracing::warn!(upstream = destination.service(), %error, "the response to a recorded call broke off");
                Err(recorded(body_error(&destination, &error, max_bytes)).await)
            }
        };
        Some((chunk, (destination, body)))
    });
    chunks.boxed()
}

fn body_error(destination: &Destination, error: &BoxError, max_bytes: usize) -> Response {
    if error.is::<LengthLimitError>() {
        let mut detail =
            format!("{} sent more than the {max_bytes} bytes that can be recorded", destination.service());
        if max_bytes < MAX_RESPONSE_BYTES {
            let level = LogCapability::BatchedCallNotes.first_level();
            detail += &format!("; protocol level {level} allows {MAX_RESPONSE_BYTES}");
        } else if destination.name == ANY_UPSTREAM {
            detail += "; if every replica may download it, add its address to allowDirect";
        }
        return Problem::new(StatusCode::BAD_GATEWAY, "call-limit", "the response is too large", detail)
            .into_response();
    }
    let mut causes = std::iter::successors(Some(&**error as &dyn std::error::Error), |error| error.source());
    match causes.find_map(|cause| cause.downcast_ref::<Error>()) {
        Some(timeout) => destination.error_response(timeout),
        None => destination.error_response(&Error::Failed(format!("its response broke off: {error}"))),
    }
}

/// The record of one of the sidecar's own errors.
async fn recorded(error: Response) -> RecordedResponse {
    let (parts, body) = error.into_parts();
    let body = to_bytes(body, MAX_RESPONSE_BYTES).await.unwrap_or_default();
    RecordedResponse::whole(parts.status.as_u16(), recorded_headers(&parts.headers), body)
}

fn recorded_headers(headers: &HeaderMap) -> Vec<(String, Bytes)> {
    let headers = headers.iter().filter(|(name, _)| *name != header::CONTENT_LENGTH && *name != RPC_IDS);
    headers.map(|(name, value)| (name.to_string(), Bytes::copy_from_slice(value.as_bytes()))).collect()
}
