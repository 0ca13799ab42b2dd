//! The HTTP/1.1 server behind every client-facing listener, with connection limits, bounded buffers, timeouts
//! and graceful shutdown.
//!
//! ```text
//!   accept ─▶ full? ─ evict the longest idle ─▶ connection ─▶ validate request ─▶ router
//!                 └─ none idle: 503                 │
//!            every second: close if timed out ◀── activity (idle, head, busy, stalled)
//! ```

use std::any::Any;
use std::collections::HashMap;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::IntoResponse;
use axum::serve::Listener;
use http::{Request, Response, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::graceful::GracefulShutdown;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

use crate::util::observed_stream::Observed;

mod activity;
mod overload;
mod tracked_body;
mod validation;

use activity::Activity;
pub use activity::Timeouts;
use tracked_body::{RequestBody, ResponseBody};

/// Maximum size of a request's head or trailers. hyper returns 431 above it. This exceeds the 8 to 16 KiB
/// that most servers accept, yet bounds memory when every connection is a slow client.
pub const HEAD_BYTES: usize = 32 << 10;
/// Maximum number of request headers. hyper returns 431 above it. This is hyper's default and is not set
/// explicitly, because hyper would then initialize that many slots for every request.
pub const HEADERS: usize = 100;
/// Interval between timeout checks.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time that in-flight requests get to finish when a listener closes.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The limits of one listener.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of open connections.
    pub connections: usize,
    /// Client timeouts.
    pub patience: Timeouts,
}

impl Limits {
    /// Creates limits with the given connection limit and the default timeouts.
    #[must_use]
    pub const fn of(connections: usize) -> Self {
        Self { connections, patience: Timeouts::USUAL }
    }
}

/// The client's IP address, stored as a request extension. Absent on a Unix socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client(pub IpAddr);

impl Client {
    fn at(address: &dyn Any) -> Option<Self> {
        let address = address.downcast_ref::<SocketAddr>()?;
        Some(Self(address.ip().to_canonical()))
    }
}

/// Serves `router` until `stop` is canceled.
pub async fn serve<L>(mut listener: L, router: Router, limits: Limits, stop: CancellationToken)
where
    L: Listener,
    L::Addr: 'static,
{
    let mut server = Server::new(router, limits);
    let mut ticks = interval(TIMEOUT_CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(ended) = server.tasks.join_next_with_id(), if !server.tasks.is_empty() => server.ended(ended),
            _ = ticks.tick(), if !server.open.is_empty() => server.close_timed_out(Instant::now()),
            (io, address) = listener.accept() => server.admit(io, Client::at(&address)),
        }
    }
    drop(listener);
    server.close().await;
}

/// The connections of one listener. Each has a task, and an entry in `open` while it counts toward the limit.
struct Server {
    router: Router,
    limits: Limits,
    builder: http1::Builder,
    graceful: GracefulShutdown,
    tasks: JoinSet<()>,
    open: HashMap<Id, (Arc<Activity>, AbortHandle)>,
    refusals: JoinSet<()>,
}

impl Server {
    fn new(router: Router, limits: Limits) -> Self {
        let mut builder = http1::Builder::new();
        builder
            .max_header_size(HEAD_BYTES)
            .max_buf_size(HEAD_BYTES)
            // Timeouts are enforced by this server, which distinguishes idle clients from slow ones.
            .header_read_timeout(None)
            .half_close(false);
        let (graceful, open) = (GracefulShutdown::new(), HashMap::new());
        Self { router, limits, builder, graceful, tasks: JoinSet::new(), open, refusals: JoinSet::new() }
    }

    fn admit<I: AsyncRead + AsyncWrite + Unpin + Send + 'static>(&mut self, io: I, client: Option<Client>) {
        while self.refusals.try_join_next().is_some() {}
        if self.open.len() >= self.limits.connections && !self.evict_idle() {
            overload::refuse(&mut self.refusals, io);
            return;
        }
        let pace = Arc::new(Activity::new(Instant::now()));
        let (router, own) = (self.router.clone(), Arc::clone(&pace));
        let pause = self.limits.patience.pause;
        let service = service_fn(move |mut request: Request<Incoming>| {
            client.map(|client| request.extensions_mut().insert(client));
            handle_request(router.clone(), Arc::clone(&own), pause, request)
        });
        let io = TokioIo::new(Observed::new(io, Arc::clone(&pace)));
        let connection = self.graceful.watch(self.builder.serve_connection(io, service));
        let task = self.tasks.spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(%error, "client connection failed");
            }
        });
        self.open.insert(task.id(), (pace, task));
    }

    /// Closes the connection that has been idle the longest. Returns `false` if none is idle.
    fn evict_idle(&mut self) -> bool {
        let idle = self.open.iter().filter_map(|(id, (pace, _))| Some((pace.idle_since()?, *id)));
        let Some((_, id)) = idle.min() else { return false };
        self.end(id, "evicted at the connection limit");
        true
    }

    fn close_timed_out(&mut self, now: Instant) {
        let patience = self.limits.patience;
        let late = self.open.iter().filter_map(|(id, (pace, _))| Some((*id, pace.late(now, patience)?)));
        for (id, why) in late.collect::<Vec<_>>() {
            self.end(id, why);
        }
    }

    fn end(&mut self, id: Id, why: &'static str) {
        if let Some((_, task)) = self.open.remove(&id) {
            tracing::debug!(why, "closed a client connection");
            task.abort();
        }
    }

    fn ended(&mut self, ended: Result<(Id, ()), tokio::task::JoinError>) {
        match ended {
            Ok((id, ())) => drop(self.open.remove(&id)),
            Err(error) => {
                self.open.remove(&error.id());
                if error.is_panic() {
                    tracing::error!(%error, "client connection task panicked");
                }
            }
        }
    }

    async fn close(mut self) {
        if tokio::time::timeout(CLOSE_TIMEOUT, self.graceful.shutdown()).await.is_err() {
            tracing::info!("closed connections with requests still in flight");
        }
        self.tasks.shutdown().await;
        self.refusals.shutdown().await;
    }
}

async fn handle_request(
    router: Router,
    pace: Arc<Activity>,
    pause: Duration,
    request: Request<Incoming>,
) -> Result<Response<ResponseBody>, Infallible> {
    let busy = Activity::busy(&pace);
    let (parts, body) = request.into_parts();
    let (body, unread) = RequestBody::new(body, parts.headers.contains_key(header::EXPECT), pause);
    let response = match validation::validate(Request::from_parts(parts, body)) {
        // The router's error type is `Infallible`.
        Ok(request) => router.oneshot(request.map(Body::new)).await?,
        Err(problem) => problem.into_response(),
    };
    unread.discard().await;
    Ok(response.map(|body| ResponseBody::new(body, busy)))
}
