//! Forwards non-replicated requests to the application, streaming both bodies.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use decree_wire::attributes::header::{HOOK, is_reserved};
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Uri, Version, header};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::Connect;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::pool::{Destination, Pools};
use super::{forwarded_for, upgrade};
use crate::server::file_budget::FileBudget;
use crate::server::header_names;
use crate::server::problem::Problem;
use crate::server::{body, hop_by_hop};

/// Interval at which one busy connection is closed, so that a single-connection server also handles
/// deliveries.
const YIELD_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout from the last chunk of the request body to the response head. The bodies themselves may stream
/// indefinitely.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);

/// HTTP client for the local application.
#[derive(Debug)]
pub(super) struct Forwarder {
    pools: Pools,
    limits: FileBudget,
    in_flight: Arc<Semaphore>,
    streams: Arc<Semaphore>,
    /// When a connection was last closed to let other clients in.
    last_yield: Mutex<Instant>,
}

impl Forwarder {
    pub(super) fn new(limits: FileBudget) -> Self {
        Self {
            pools: Pools::default(),
            limits,
            in_flight: Arc::new(Semaphore::new(limits.requests)),
            streams: Arc::new(Semaphore::new(limits.streams)),
            last_yield: Mutex::new(Instant::now()),
        }
    }

    /// Forwards a request and returns the streaming response.
    pub(super) async fn send(
        &self,
        to: &Destination,
        parts: Parts,
        body: Body,
    ) -> Result<Response<Body>, Problem> {
        let mut slot = Arc::clone(&self.in_flight).try_acquire_owned().map_err(|_| {
            Problem::over_quota(format!(
                "this agent already has {} requests in flight; try again",
                self.limits.requests
            ))
        })?;
        let is_grpc = is_grpc(&parts);
        let is_safe = parts.method.is_safe();
        let port = to.port;
        let pool = self.pools.get(to);
        let mut request = request(&pool.authority, parts, body)?;
        if !is_grpc && let Some(guard) = &to.guard {
            request.headers_mut().insert(HOOK, guard.clone());
        }
        let client = if is_grpc { &pool.http2 } else { &pool.http1 };
        if !is_grpc && !request.headers().contains_key(header::UPGRADE) && self.should_yield() {
            request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        let response = match exchange(client, request).await {
            Some(Ok(response)) => response,
            Some(Err(error)) if error.is_connect() => {
                return Err(Problem::unavailable(format!(
                    "cannot connect to the application on port {port}"
                )));
            }
            Some(Err(error)) if is_client_body_error(&error) => return Err(body::body_timeout()),
            Some(Err(error)) => return Err(failed(&error)),
            None => {
                return Err(Problem::new(
                    StatusCode::GATEWAY_TIMEOUT,
                    "application-late",
                    "the application did not respond in time",
                    format!("no response within {} s", RESPONSE_TIMEOUT.as_secs()),
                ));
            }
        };
        if is_event_stream(response.headers()) {
            match Arc::clone(&self.streams).try_acquire_owned() {
                Ok(stream) => slot = stream,
                Err(_) if is_safe => {
                    let limit = self.limits.streams;
                    return Err(Problem::over_quota(format!(
                        "this agent already has {limit} event streams; try again"
                    )));
                }
                // The request may have had an effect, so it cannot be refused any more.
                Err(_) => {}
            }
        }
        // Hold the permit until the body is dropped.
        Ok(response.map(|body| {
            Body::new(body.map_frame(move |frame| {
                let _held = &slot;
                frame
            }))
        }))
    }

    /// Whether it is time to close a connection so that the application can serve others.
    fn should_yield(&self) -> bool {
        let mut last = self.last_yield.lock();
        let is_due = last.elapsed() >= YIELD_INTERVAL;
        if is_due {
            *last = Instant::now();
        }
        is_due
    }
}

fn is_event_stream(headers: &HeaderMap) -> bool {
    let media = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
    media.is_some_and(|media| media.trim().eq_ignore_ascii_case("text/event-stream"))
}

/// Whether the request is a gRPC call. gRPC-Web works over HTTP/1.1 and does not count.
pub(super) fn is_grpc(parts: &Parts) -> bool {
    let media = parts.headers.get(header::CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
    let subtype = media.strip_prefix(b"application/grpc");
    parts.version == Version::HTTP_2 && subtype.is_some_and(|rest| !rest.starts_with(b"-"))
}

/// Sends a request, and removes the hop-by-hop headers of its response. Returns `None` on a timeout.
pub(super) async fn exchange<C: Connect + Clone + Send + Sync + 'static>(
    client: &Client<C, Body>,
    request: Request<Body>,
) -> Option<Result<Response<Incoming>, hyper_util::client::legacy::Error>> {
    let (request, sent) = observed(request);
    Some(await_response(client.request(request), sent).await?.map(|mut response| {
        let switched = response.headers().get(header::UPGRADE).cloned();
        hop_by_hop::strip(response.headers_mut());
        if let Some(protocol) = switched
            && response.status() == StatusCode::SWITCHING_PROTOCOLS
        {
            upgrade::announce(response.headers_mut(), protocol);
        }
        response
    }))
}

/// Builds the request for the next hop.
pub(super) fn request(authority: &Authority, mut parts: Parts, body: Body) -> Result<Request<Body>, Problem> {
    let upgrade = upgrade::offer(&parts);
    let mut uri = parts.uri.into_parts();
    uri.scheme = Some(Scheme::HTTP);
    uri.authority = Some(authority.clone());
    parts.uri = Uri::from_parts(uri)
        .map_err(|_| Problem::bad_request("the request target is not a valid path and query"))?;
    parts.version = if is_grpc(&parts) { Version::HTTP_2 } else { Version::HTTP_11 };
    hop_by_hop::strip(&mut parts.headers);
    if parts.version == Version::HTTP_2 {
        parts.headers.insert(header::TE, HeaderValue::from_static("trailers"));
    } else if let Some(protocols) = upgrade {
        upgrade::announce(&mut parts.headers, protocols);
    }
    if parts.version == Version::HTTP_11 && !body.is_end_stream() && body.size_hint().exact().is_none() {
        // hyper omits the body of a GET or HEAD request unless a framing header is set.
        parts.headers.insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    // The sidecar handles `Expect: 100-continue` itself and sends the body without waiting.
    parts.headers.remove(header::EXPECT);
    // The application must not mistake a forwarded request for a delivery, or take its time and seed from a client.
    header_names::remove_if(&mut parts.headers, is_reserved);
    forwarded_for::append_forwarded_for(&mut parts);
    parts.extensions.clear();
    Ok(Request::from_parts(parts, body))
}

/// When the latest chunk of a request body was sent.
#[derive(Clone, Debug)]
struct LastChunk(Arc<Mutex<Instant>>);

impl LastChunk {
    fn new() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    fn touch(&self) {
        *self.0.lock() = Instant::now();
    }

    fn get(&self) -> Instant {
        *self.0.lock()
    }
}

/// Wraps the request body to report when its latest chunk was sent.
fn observed(request: Request<Body>) -> (Request<Body>, LastChunk) {
    let sent = LastChunk::new();
    let on_send = sent.clone();
    let request = request.map(|body| {
        Body::new(body.map_frame(move |frame| {
            on_send.touch();
            frame
        }))
    });
    (request, sent)
}

/// Waits for the response. Returns `None` if it does not arrive within [`RESPONSE_TIMEOUT`] of the latest chunk
/// `sent`.
async fn await_response<T>(response: impl Future<Output = T>, sent: LastChunk) -> Option<T> {
    tokio::pin!(response);
    loop {
        let last = sent.get();
        if let Ok(response) = timeout_at(last + RESPONSE_TIMEOUT, &mut response).await {
            return Some(response);
        }
        if sent.get() == last {
            return None;
        }
    }
}

/// Whether the error came from a truncated or stalled client body, not from the application.
fn is_client_body_error(error: &hyper_util::client::legacy::Error) -> bool {
    let source = std::error::Error::source(error).and_then(|source| source.downcast_ref::<hyper::Error>());
    source.is_some_and(hyper::Error::is_user)
}

fn failed(error: &hyper_util::client::legacy::Error) -> Problem {
    let detail = std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string);
    broke_off(&detail)
}

/// 502: the application may have processed the request.
pub(super) fn broke_off(detail: &str) -> Problem {
    Problem::new(
        StatusCode::BAD_GATEWAY,
        "application-broke-off",
        "the connection to the application failed",
        format!("the connection to the application was lost before it responded: {detail}"),
    )
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_response_timeout_starts_at_the_last_chunk_of_the_upload() {
        let sent = LastChunk::new();
        let upload = async {
            for _ in 0..3 {
                sleep(RESPONSE_TIMEOUT - Duration::from_secs(1)).await;
                sent.touch();
            }
            "done"
        };
        assert_eq!(await_response(upload, sent.clone()).await, Some("done"));
        let started = Instant::now();
        assert_eq!(await_response(std::future::pending::<()>(), sent).await, None);
        assert_eq!(started.elapsed(), RESPONSE_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn sending_a_body_chunk_updates_the_last_chunk_time() {
        let (request, sent) = observed(Request::new(Body::from("x")));
        let started = sent.get();
        sleep(Duration::from_secs(1)).await;
        request.into_body().collect().await.unwrap();
        assert_eq!(sent.get() - started, Duration::from_secs(1));
    }
}
