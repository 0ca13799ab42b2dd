//! Serves one peer connection, with memory and time limits on requests, while the caller's certificate stays
//! valid.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use bytes::{Bytes, BytesMut};
use futures::FutureExt;
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::pki_types::UnixTime;
use tokio::sync::Semaphore;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::handshake::Authenticated;
use super::stream::StreamLimits;
use crate::backend::raft::peers::caller::{Caller, Remote};
use crate::backend::raft::peers::error_chain;
use crate::backend::raft::peers::identity::Identities;
use crate::backend::raft::peers::rejection::Refusals;
use crate::backend::raft::peers::tasks::{AbortGuard, Tasks};
use crate::backend::raft::peers::trust::Side;
use crate::backend::raft::peers::{
    LARGE_PROPOSAL_BYTES, MAX_BODY_BYTES, PROPOSE_PATH, REQUEST_TIMEOUT, STREAMS,
};
use crate::util::byte_pool::BytePool;

/// Maximum number of concurrent requests per connection.
const MAX_STREAMS: u32 = 256;
/// HTTP/2 flow control windows: per stream and per connection.
const WINDOW: (u32, u32) = (1 << 20, 4 << 20);
const FRAME: u32 = 256 << 10;
/// Maximum total size of a request's header names and values.
const HEAD_BYTES: u32 = 8 << 10;
/// Maximum body size of a request from the operator.
const OPERATOR_BYTES: usize = 1 << 20;
/// The total size of large forwarded proposals above which the next one is refused. Making it wait would leave a flow
/// control window in memory for each member.
const PROPOSAL_BYTES: usize = 8 << 20;
/// Interval between checks that the caller's certificate is still valid.
const CERT_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Keep-alive ping interval and timeout.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// State shared by all connections.
#[derive(Clone, Debug)]
pub(super) struct SharedState {
    pub(super) router: Router,
    /// Separate memory budgets for agents and for the operator, so that neither can starve the other.
    pub(super) memory: (Arc<Semaphore>, Arc<Semaphore>),
    /// The large forwarded proposals that are being read or ordered.
    pub(super) proposals: BytePool,
    pub(super) identities: Identities,
    pub(super) refusals: Refusals,
    pub(super) stop: CancellationToken,
}

/// Serves the connection until the caller disconnects, its certificate becomes invalid or the listener
/// closes.
pub(super) async fn run(authenticated: Authenticated, mut shared: SharedState) {
    let Authenticated { stream, remote, caller, chain } = authenticated;
    let tasks = Tasks::default();
    let _owner = AbortGuard(tasks.clone());
    let (peers, operator) = shared.memory.clone();
    let router = shared.router.clone();
    let proposals = shared.proposals.clone();
    let stop = shared.stop.clone();
    let authenticated_caller = caller.clone();
    let (memory, max_bytes) = match &caller {
        Caller::Peer(_) => (peers, MAX_BODY_BYTES),
        Caller::Operator(_) => (operator, OPERATOR_BYTES),
    };
    let service = service_fn(move |mut request: Request<Incoming>| {
        let is_stream = request.uri().path().starts_with(STREAMS);
        let extensions = request.extensions_mut();
        extensions.insert(Remote(remote));
        extensions.insert(authenticated_caller.clone());
        if let Caller::Peer(peer) = &authenticated_caller {
            extensions.insert(peer.clone());
            if is_stream {
                extensions.insert(StreamLimits { memory: memory.clone(), stop: stop.clone() });
                return router.clone().oneshot(request).left_future();
            }
        }
        handle_request(router.clone(), memory.clone(), proposals.clone(), max_bytes, request).right_future()
    });
    let connection = http2::Builder::new(tasks)
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(WINDOW.0)
        .initial_connection_window_size(WINDOW.1)
        .max_frame_size(FRAME)
        .max_header_list_size(HEAD_BYTES)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL)
        .serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let mut check = interval(CERT_CHECK_INTERVAL);
    check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut closing = false;
    loop {
        tokio::select! {
            biased;
            ended = &mut connection => {
                if let Err(error) = ended {
                    tracing::debug!(%caller, error = error_chain(&error), "peer connection failed");
                }
                return;
            }
            () = shared.stop.cancelled(), if !closing => {
                closing = true;
                connection.as_mut().graceful_shutdown();
            }
            Ok(()) = shared.identities.changed() => {}
            _ = check.tick() => {}
        }
        let identity = shared.identities.borrow_and_update().clone();
        if let (Some(identity), Some((leaf, intermediates))) = (identity, chain.split_first())
            && let Err((refusal, _)) =
                identity.trust().check(Side::Client, leaf, intermediates, UnixTime::now())
            && !closing
        {
            shared.refusals.record(remote, &refusal);
            return;
        }
    }
}

async fn handle_request(
    router: Router,
    memory: Arc<Semaphore>,
    proposals: BytePool,
    max_bytes: usize,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let handled = timeout(REQUEST_TIMEOUT, async {
        let (head, mut body) = request.into_parts();
        let length = body.size_hint().exact().and_then(|length| usize::try_from(length).ok());
        let length = length.or((head.method == Method::GET).then_some(0));
        let Some(length) = length.filter(|length| *length <= max_bytes) else {
            return error_response(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the body must have a known length of at most {max_bytes} bytes"),
            );
        };
        let mut share = proposals.share();
        let is_large_proposal = length > LARGE_PROPOSAL_BYTES && head.uri.path() == PROPOSE_PATH;
        if is_large_proposal && !share.try_grow(length, PROPOSAL_BYTES) {
            // h2 closes a connection on which too many requests are reset.
            while let Some(Ok(_)) = body.frame().await {}
            return error_response(StatusCode::TOO_MANY_REQUESTS, "too many proposals are buffered".into());
        }
        // Reserve memory for the whole body before reading. Flow control bounds what is buffered while
        // waiting.
        let Ok(_permit) = memory.acquire_many(u32::try_from(length).unwrap_or(u32::MAX)).await else {
            return error_response(StatusCode::SERVICE_UNAVAILABLE, "this agent is shutting down".into());
        };
        let body = match read(body, length).await {
            Ok(body) => body,
            Err(why) => return error_response(StatusCode::BAD_REQUEST, why),
        };
        // The router's error type is `Infallible`.
        router
            .oneshot(Request::from_parts(head, Body::from(body)))
            .await
            .unwrap_or_else(|never| match never {})
    });
    let timed_out = |_| {
        error_response(
            StatusCode::GATEWAY_TIMEOUT,
            format!("the request timed out after {REQUEST_TIMEOUT:?}"),
        )
    };
    Ok(handled.await.unwrap_or_else(timed_out))
}

/// Reads a body into one buffer, without a copy if it arrives in one chunk.
async fn read(mut body: Incoming, length: usize) -> Result<Bytes, String> {
    let mut whole = Bytes::new();
    let mut parts = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|error| error_chain(&error))?.into_data() else { continue };
        let missing = length - whole.len() - parts.len();
        if data.len() > missing {
            return Err(format!("the body exceeds its length of {length} bytes"));
        }
        if data.len() == length {
            whole = data;
        } else {
            parts.reserve(missing);
            parts.extend_from_slice(&data);
        }
    }
    Ok(if whole.is_empty() { parts.freeze() } else { whole })
}

fn error_response(status: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Body::from(text));
    *response.status_mut() = status;
    response
}
