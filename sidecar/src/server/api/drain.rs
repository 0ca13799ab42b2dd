//! The drain endpoint on the Unix socket, and the client that the `preStop` hook uses to call it.

use std::path::Path;
use std::time::Duration;

use axum::extract::State;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, StatusCode, Uri};
use http_body_util::Empty;
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, timeout};

use super::state::ApiState;
use crate::agent::shutdown::{DRAIN_TIMEOUT, Phase};
use crate::server::problem::Problem;

pub(super) const PATH: &str = "/v1/drain";
/// The request target for [`Clients::Stopped`].
const UNROUTED_TARGET: &str = "/v1/drain?unrouted";
/// Time allowed for the response in addition to the drain timeout.
const RESPONSE_MARGIN: Duration = Duration::from_secs(2);

/// Whether requests still reach a sidecar when its drain begins.
#[derive(Clone, Copy, Debug)]
pub enum Clients {
    /// Until the removal of its endpoint has propagated.
    Arriving,
    Stopped,
}

/// Starts draining and waits until everything is flushed.
pub(super) async fn drain(State(state): State<ApiState>, target: Uri) -> Result<StatusCode, Problem> {
    let shutdown = state.agent.shutdown();
    let features = state.agent.features();
    if target == UNROUTED_TARGET {
        shutdown.set_unrouted();
    }
    shutdown.begin();
    match timeout(shutdown.current().drain_limit() + RESPONSE_MARGIN, shutdown.wait_for(Phase::Flushed)).await
    {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        // A final snapshot or a recorded stream may take the whole grace period, so the client must ask again.
        Err(_)
            if (features.handover.is_used()
                || features.calls.get().is_some_and(|calls| calls.has_streams()))
                && Some(Instant::now()) < shutdown.current().flush_deadline() =>
        {
            Ok(StatusCode::ACCEPTED)
        }
        Err(_) => Err(Problem::unavailable("the drain timed out")),
    }
}

/// A failed drain request.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Nothing listens on the socket, typically because the sidecar has already exited.
    #[error("cannot connect to the sidecar's socket: {0}")]
    Connect(#[source] std::io::Error),
    /// The HTTP exchange failed.
    #[error("drain request failed: {0}")]
    Ask(#[from] hyper::Error),
    /// The sidecar returned an error status.
    #[error("the sidecar returned {0}")]
    Refused(StatusCode),
    /// The drain timed out.
    #[error("the sidecar did not drain in time")]
    Late,
}

/// Asks the sidecar at `socket` to drain and waits until it has. `linger` is the duration of the
/// application's own `preStop` sleep.
///
/// # Errors
/// Fails if the request fails or times out. Pod termination continues either way.
pub async fn request_drain(socket: &Path, linger: Duration, clients: Clients) -> Result<(), Error> {
    let limit = linger + DRAIN_TIMEOUT + 2 * RESPONSE_MARGIN;
    let target = match clients {
        Clients::Arriving => PATH,
        Clients::Stopped => UNROUTED_TARGET,
    };
    while timeout(limit, exchange(socket, target)).await.map_err(|_| Error::Late)?? == StatusCode::ACCEPTED {}
    Ok(())
}

/// Boxed and not generic, so that it is compiled here instead of in each crate that awaits it.
#[inline(never)]
fn exchange<'a>(socket: &'a Path, target: &'static str) -> BoxFuture<'a, Result<StatusCode, Error>> {
    Box::pin(async move {
        let stream = tokio::net::UnixStream::connect(socket).await.map_err(Error::Connect)?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        let mut request = Request::new(Empty::<Bytes>::new());
        *request.method_mut() = http::Method::POST;
        *request.uri_mut() = Uri::from_static(target);
        request.headers_mut().insert(http::header::HOST, http::HeaderValue::from_static("decree"));
        let result = async {
            let response = sender.send_request(request).await?;
            if response.status().is_success() {
                Ok(response.status())
            } else {
                Err(Error::Refused(response.status()))
            }
        };
        tokio::select! {
            result = result => result,
            closed = connection => closed.map_err(Error::from).and(Err(Error::Late)),
        }
    })
}
