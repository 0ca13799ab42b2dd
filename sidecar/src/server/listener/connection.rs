//! Serves one client connection, with HTTP/1.1 or with HTTP/2 without TLS (h2c).

use std::any::Any;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse;
use http::{Request, Response, Version, header};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use super::activity::Activity;
use super::preface;
use super::tracked_body::{RequestBody, ResponseBody};
use super::validation::{self, HEAD_BYTES};
use crate::server::problem::Problem;
use crate::util::observed_stream::Observed;

/// Maximum number of concurrent requests on one HTTP/2 connection.
const MAX_STREAMS: u32 = 128;
/// HTTP/2 flow control window of each request body. It bounds what is buffered before the body is read.
const STREAM_WINDOW: u32 = 64 << 10;

/// The client's IP address, stored as a request extension. Absent on a Unix socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client(pub IpAddr);

impl Client {
    pub(super) fn at(address: &dyn Any) -> Option<Self> {
        let address = address.downcast_ref::<SocketAddr>()?;
        Some(Self(address.ip().to_canonical()))
    }
}

/// Everything that a connection's requests need.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) router: Router,
    pub(super) client: Option<Client>,
    pub(super) activity: Arc<Activity>,
    /// See [`super::Timeouts::pause`].
    pub(super) pause: Duration,
    /// Limits the listener's HTTP/2 requests, which its connection limit does not bound.
    pub(super) streams: Arc<Semaphore>,
    /// Closes the connection once its requests have finished.
    pub(super) closing: CancellationToken,
}

impl Connection {
    pub(super) async fn serve<I: AsyncRead + AsyncWrite + Unpin + Send + 'static>(self, io: I) {
        let activity = Arc::clone(&self.activity);
        let closing = self.closing.clone();
        let sniffed = closing.run_until_cancelled(preface::sniff(Observed::new(io, Arc::clone(&activity))));
        let Some(Ok((is_http2, io))) = sniffed.await else { return };
        let io = TokioIo::new(io);
        let connection = Arc::new(self);
        let service = service_fn(move |request| Arc::clone(&connection).handle(request));
        let result = if is_http2 {
            activity.switch_to_http2();
            let mut builder = http2::Builder::new(TokioExecutor::new());
            builder
                .max_concurrent_streams(MAX_STREAMS)
                .initial_stream_window_size(STREAM_WINDOW)
                // Uploads that wait for space must not use up the window of the other requests.
                .initial_connection_window_size(MAX_STREAMS * STREAM_WINDOW)
                .max_header_list_size(HEAD_BYTES as u32)
                .max_send_buf_size(HEAD_BYTES);
            // Boxed, so that HTTP/1.1 connections do not pay for its size.
            let connection = builder.serve_connection(io, service);
            Box::pin(drive(connection, http2::Connection::graceful_shutdown, &closing)).await
        } else {
            let mut builder = http1::Builder::new();
            builder
                .max_header_size(HEAD_BYTES)
                .max_buf_size(HEAD_BYTES)
                // Timeouts are enforced by the listener, which distinguishes idle clients from slow ones.
                .header_read_timeout(None)
                .half_close(false);
            let connection = builder.serve_connection(io, service).with_upgrades();
            drive(connection, http1::UpgradeableConnection::graceful_shutdown, &closing).await
        };
        if let Err(error) = result {
            tracing::debug!(%error, "client connection failed");
        }
    }

    async fn handle(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<ResponseBody>, Infallible> {
        let busy = Activity::busy(&self.activity);
        let (mut parts, body) = request.into_parts();
        self.client.map(|client| parts.extensions.insert(client));
        let is_http2 = parts.version == Version::HTTP_2;
        let slot = is_http2.then(|| self.streams.try_acquire()).transpose();
        let (body, unread) = RequestBody::new(body, parts.headers.contains_key(header::EXPECT), self.pause);
        let request = match slot {
            Ok(_) => validation::validate(Request::from_parts(parts, body)),
            Err(_) => {
                Err(Problem::unavailable("this port has reached its request limit; try again in a moment"))
            }
        };
        let mut response = match request {
            // The router's error type is `Infallible`.
            Ok(request) => self.router.clone().oneshot(request.map(Body::new)).await?,
            Err(problem) => problem.into_response(),
        };
        unread.discard().await;
        // HTTP/2 has no `Connection: close`. Its equivalent is a GOAWAY frame.
        if is_http2 && response.headers_mut().remove(header::CONNECTION).is_some() {
            self.closing.cancel();
        }
        busy.set_write_pause(response.extensions().get().copied());
        Ok(response.map(|body| ResponseBody::new(body, busy)))
    }
}

/// Runs a connection to its end, and starts its graceful shutdown once `closing` is canceled.
async fn drive<C: Future>(
    connection: C,
    shut_down: fn(Pin<&mut C>),
    closing: &CancellationToken,
) -> C::Output {
    let mut connection = pin!(connection);
    if let Some(result) = closing.run_until_cancelled(connection.as_mut()).await {
        return result;
    }
    shut_down(connection.as_mut());
    connection.await
}
