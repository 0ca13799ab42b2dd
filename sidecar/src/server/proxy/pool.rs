//! Keeps connections to the application for forwarded requests.
//!
//! An open connection cannot move to another application instance. The listening socket is therefore checked once
//! for each connection, and each instance gets its own pool.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::BoxError;
use axum::body::Body;
use decree_wire::level::LogCapability;
use futures::future::BoxFuture;
use http::uri::Authority;
use http::{HeaderValue, Uri};
use hyper_util::client::legacy::{Builder, Client};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tower::Service;

use crate::agent::Engine;
use crate::app::instance::{InstanceDetector, InstanceId};
use crate::app::loopback::{self, Origin};
use crate::server::file_budget::FileBudget;
use crate::server::listener::HEAD_BYTES;

/// Maximum number of response headers. Few clients would accept more.
const MAX_HEADERS: usize = 256;
/// As many connections may be idle as requests may be in flight, or every burst would reconnect.
const MAX_IDLE: usize = FileBudget::FULL.requests;
/// Idle timeout for pooled connections; closing can take up to twice as long. It is short because servers may
/// close an idle connection just as a request is sent, and some serve no other client while one is open.
const IDLE_TIMEOUT: Duration = Duration::from_millis(250);

/// Where a request is forwarded to.
#[derive(Clone, Debug)]
pub(super) struct Destination {
    pub(super) port: u16,
    /// The only instance that may get the request. `None` allows any, and leaves the checks to the caller.
    pub(super) instance: Option<InstanceId>,
    /// The hook's header, if only one process of that instance may get the request.
    pub(super) guard: Option<HeaderValue>,
    detector: Arc<dyn InstanceDetector>,
    origin: Origin,
}

impl Destination {
    pub(super) fn of(Engine { port, replica, .. }: &Engine) -> Self {
        let instance = replica.recorded_instance();
        let guard = instance.as_ref().and_then(|instance| replica.read_guard(instance));
        let origin = Origin::new(replica.log().has(LogCapability::Callers));
        Self { port: *port, instance, guard, detector: replica.detector(), origin }
    }
}

/// The pool of the latest destination.
#[derive(Debug, Default)]
pub(super) struct Pools(Mutex<Option<Arc<Pool>>>);

impl Pools {
    pub(super) fn get(&self, to: &Destination) -> Arc<Pool> {
        let mut latest = self.0.lock();
        latest.take_if(|pool| pool.instance != to.instance || pool.origin != to.origin);
        Arc::clone(latest.get_or_insert_with(|| Arc::new(Pool::new(to))))
    }
}

/// Connections to one instance.
#[derive(Debug)]
pub(super) struct Pool {
    instance: Option<InstanceId>,
    origin: Origin,
    pub(super) authority: Authority,
    pub(super) http1: Client<Connector, Body>,
    /// For gRPC.
    pub(super) http2: Client<Connector, Body>,
}

impl Pool {
    fn new(to: &Destination) -> Self {
        let connector = Connector(Arc::new(to.clone()));
        let http2 = Client::builder(TokioExecutor::new()).http2_only(true).build(connector.clone());
        let http1 = http1_builder().build(connector);
        let authority =
            format!("localhost:{}", to.port).parse().expect("a host and a port are a valid authority");
        Self { instance: to.instance.clone(), origin: to.origin, authority, http1, http2 }
    }
}

/// The limits of an HTTP/1.1 client for forwarded requests.
pub(super) fn http1_builder() -> Builder {
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(MAX_IDLE)
        .http1_max_buf_size(HEAD_BYTES)
        .http1_max_headers(MAX_HEADERS)
        .clone()
}

#[derive(Clone, Debug)]
pub(super) struct Connector(Arc<Destination>);

impl Service<Uri> for Connector {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let to = Arc::clone(&self.0);
        Box::pin(async move {
            let stream = loopback::connect(to.port, to.origin).await?;
            // The instance was listening before the connect. If it still is, it has accepted this connection.
            if to.instance.is_some() && to.detector.current()? != to.instance {
                return Err("another application instance is listening".into());
            }
            Ok(TokioIo::new(stream))
        })
    }
}
