//! Answers a command's call from the log.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use decree_wire::hook::{ANY_UPSTREAM, STREAM_HEADER};
use decree_wire::record::MAX_VALUE;
use futures::stream;
use http::request::Parts;
use http::{HeaderName, HeaderValue, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use tokio::time::{Instant, timeout};

use super::exempt::is_exempt;
use super::forward::Destination;
use super::source::call_upstream;
use crate::features::calls::{self, Calls, CommandCalls, StreamFeed, Units};
use crate::protocol::call_request::json_rpc::{self, Ids, RPC_IDS, Renumbering};
use crate::protocol::call_request::summary::RequestSummary;
use crate::protocol::call_request::{CallRequest, MCP_SESSION, RequestHash};
use crate::protocol::calls::message::RecordedResponse;
use crate::protocol::calls::stream::{StreamEnd, StreamHead};
use crate::server::body::{BODY_TIMEOUT, body_timeout};
use crate::server::listener::WritePause;
use crate::server::problem::Problem;
use crate::server::response::abort;
use crate::upstream::CALL_TIMEOUT;
use crate::util::buffer::BufferPool;

type Headers = Vec<(String, Bytes)>;

/// What a kept client of this replica must get back, whichever replica has made the call.
#[derive(Debug, Default)]
struct ClientState {
    ids: Ids,
    session: Option<Bytes>,
}

impl ClientState {
    /// Adapts the recorded `headers`, and returns what adapts the body.
    fn restore(&self, headers: &mut Headers) -> Renumbering {
        if let Some((own, (_, value))) =
            self.session.clone().zip(headers.iter_mut().find(|(name, _)| name == MCP_SESSION))
        {
            *value = own;
        }
        let recorded = headers.extract_if(.., |(name, _)| name == RPC_IDS).last();
        let recorded = recorded.and_then(|(_, ids)| serde_json::from_slice(&ids).ok());
        Renumbering::new(recorded.unwrap_or_default(), &self.ids)
    }
}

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
    mut destination: Destination,
    request: Request,
) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    let buffers = destination.agent.buffers().clone();
    let body = read_request(body, &buffers).await?;
    let target = destination.whole_target(&command.routes);
    if command.records_all
        && is_exempt(describe(&destination, &target, &parts, &body), destination.is_declared())
    {
        destination.is_exempt = true;
        if destination.agent.features().is_backtest() && destination.origin.is_some() {
            // A backtest has none of the spec's upstreams.
            destination = Destination { name: ANY_UPSTREAM.into(), target, ..destination };
        }
        return Ok(destination.forward(Request::from_parts(parts, body.into())).await);
    }
    let is_listening = describe(&destination, &target, &parts, &body).is_listening();
    let identifying = (Arc::clone(&command), destination.clone(), parts.clone(), body.clone());
    let (hash, client) = buffers
        .process(body.len(), move || {
            let (command, destination, parts, body) = identifying;
            identify(&command, &destination, describe(&destination, &target, &parts, &body))
        })
        .await;
    let service = destination.service();
    let stand_in = hash.stand_in.clone();
    let ids = client.ids.clone();
    let model = hash.summary.as_ref().and_then(|summary| summary.model.clone());
    let request = Request::from_parts(parts, body);
    let (feed, reader) = StreamFeed::new(&buffers);
    // A hook orders each read of a response, which it can do only for some clients.
    let feed = (destination.accepts_stream || !command.has_hook).then_some(feed);
    // The other agents need the response even if this application is gone.
    let calling = tokio::spawn(async move {
        calls
            .call(&command, hash, feed, |key| {
                call_upstream(destination, &command, request, key, ids, is_listening, model)
            })
            .await
    });
    if let Some((head, units)) = reader.begin().await {
        return Ok(respond_with_stream(head, units, &client));
    }
    let result = calling.await.map_err(|error| Problem::unavailable(error.to_string()))?;
    let mut response = result.map_err(|error| not_recorded(&service, error, stand_in))?;
    if response.is_canceled() {
        // The client of a whole response has seen nothing of the stream.
        response = RecordedResponse::canceled();
    }
    if response.end() != StreamEnd::Complete {
        let detail = format!("the streamed response of {service} broke off");
        return Err(Problem::new(StatusCode::BAD_GATEWAY, "upstream-failed", "the upstream failed", detail));
    }
    let has_lines = response.unit().is_some();
    let body = client.restore(&mut response.headers).apply(response.body, has_lines);
    Ok(respond(response.status, response.headers, body.into()))
}

fn not_recorded(service: &str, error: calls::Error, stand_in: Option<String>) -> Problem {
    let (kind, title) = match error {
        calls::Error::TooMany | calls::Error::TooLarge => {
            ("call-limit", "a limit on recorded calls was exceeded")
        }
        _ => ("call-not-recorded", "the call has no record"),
    };
    let advice = stand_in.map(|name| format!("; to let the backtest make it, pass --upstream {name}=URL"));
    let detail = format!("the call to {service} {error}{}", advice.unwrap_or_default());
    Problem::new(StatusCode::BAD_GATEWAY, kind, title, detail)
}

/// Not from the budget for commands' bodies. The commands that wait behind this one can exhaust that in one replica alone.
pub(super) async fn read_request(body: Body, buffers: &BufferPool) -> Result<Bytes, Problem> {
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

pub(super) fn describe<'a>(
    destination: &'a Destination,
    target: &'a str,
    parts: &'a Parts,
    body: &'a [u8],
) -> CallRequest<'a> {
    let Destination { name, origin, .. } = destination;
    CallRequest {
        upstream: name,
        origin: origin.as_deref(),
        method: &parts.method,
        target,
        headers: &parts.headers,
        body,
    }
}

fn identify(
    command: &CommandCalls,
    destination: &Destination,
    request: CallRequest<'_>,
) -> (RequestHash, ClientState) {
    let summary = Some(RequestSummary::of(request, !destination.agent.features().document().omits_prompts));
    if !command.records_all {
        let Destination { name, target, .. } = destination;
        let method = request.method.as_str();
        let exact = RequestHash::of(name, method, target, request.body);
        let of_parts =
            RequestHash::of_parts(name, method, target, request.header(header::CONTENT_TYPE), request.body);
        return (RequestHash { summary, ..command.choose_hash(exact, of_parts) }, ClientState::default());
    }
    let hash = RequestHash {
        may_go_direct: request.is_read() && !destination.is_declared(),
        stand_in: destination.stand_in(),
        summary,
        ..RequestHash::of_task(request, destination.task.as_deref().unwrap_or_default())
    };
    let session = request.headers.get(MCP_SESSION).map(|value| Bytes::copy_from_slice(value.as_bytes()));
    (hash, ClientState { ids: json_rpc::ids(request.body), session })
}

/// Sends each unit as one chunk. After the last unit of a broken stream, the connection is closed.
fn respond_with_stream(head: StreamHead, units: Units, client: &ClientState) -> Response {
    let StreamHead { status, mut headers, unit } = head;
    let renumbering = client.restore(&mut headers);
    headers.push((STREAM_HEADER.into(), unit.header_value().into()));
    let chunks = stream::unfold(Some((units, renumbering)), |state| async move {
        let (mut units, renumbering) = state?;
        match units.next().await {
            Some(unit) => Some((Ok(renumbering.apply(unit, true)), Some((units, renumbering)))),
            None if units.is_complete() => None,
            None => Some((abort().await, None)),
        }
    });
    let mut response = respond(status, headers, Body::from_stream(chunks));
    // The application may wait for another call between two reads, while a replay has already filled the socket.
    response.extensions_mut().insert(WritePause(CALL_TIMEOUT));
    response
}

fn respond(status: u16, headers: Headers, body: Body) -> Response {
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
