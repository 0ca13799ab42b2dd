//! The HTTP server behind every client-facing listener, with connection limits, bounded buffers, timeouts
//! and graceful shutdown.
//!
//! ```text
//!   accept ─▶ full? ─ evict the longest idle ─▶ connection ─▶ validate request ─▶ router
//!                 └─ none idle: 503, or wait        │
//!            every second: close if timed out ◀── activity (idle, head, busy, stalled)
//! ```

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::serve::Listener;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, Id, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use crate::util::task::erase;

mod activity;
mod connection;
mod overload;
mod preface;
mod tracked_body;
mod validation;

use activity::Activity;
pub use activity::Timeouts;
pub(crate) use activity::WritePause;
pub use connection::Client;
use connection::Connection;
pub use validation::{HEAD_BYTES, HEADERS};

/// Interval between timeout checks.
const TIMEOUT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time that in-flight requests get to finish when a listener closes.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a connection must be idle before a listener that waits evicts it. A new one may be about to send a request.
const MIN_IDLE_TIME: Duration = Duration::from_secs(1);
/// Interval between such a listener's checks for an idle connection.
const FULL_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The limits of one listener.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of open connections, and also of HTTP/2 requests that await a response.
    pub connections: usize,
    /// Client timeouts.
    pub patience: Timeouts,
    /// At the limit, new connections wait in the kernel's queue. A recorded call must not fail in one replica alone.
    pub waits_when_full: bool,
}

impl Limits {
    /// Creates limits with the given connection limit and the default timeouts.
    pub const fn new(connections: usize) -> Self {
        Self { connections, patience: Timeouts::DEFAULT, waits_when_full: false }
    }
}

/// Serves `router` until `stop` is canceled.
pub async fn serve<L>(listener: L, router: Router, limits: Limits, stop: CancellationToken)
where
    L: Listener,
    L::Addr: 'static,
{
    serve_scaled(listener, router, limits, || 0, stop).await;
}

/// Like [`serve`]. `extra` returns how many connections it accepts beyond `limits` at present.
pub(crate) async fn serve_scaled<L>(
    mut listener: L,
    router: Router,
    limits: Limits,
    extra: impl Fn() -> usize,
    stop: CancellationToken,
) where
    L: Listener,
    L::Addr: 'static,
{
    let mut server = Server::new(router, limits);
    let mut ticks = interval(TIMEOUT_CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        server.raise_limit(limits.connections + extra());
        let may_accept = !limits.waits_when_full || server.make_room(MIN_IDLE_TIME);
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(joined) = server.tasks.join_next_with_id(), if !server.tasks.is_empty() => server.on_task_exit(joined),
            _ = ticks.tick(), if !server.open.is_empty() => server.close_timed_out(Instant::now()),
            (io, address) = listener.accept(), if may_accept => server.admit(io, Client::at(&address)),
            () = async { sleep(FULL_POLL_INTERVAL).await }, if !may_accept => {}
        }
    }
    drop(listener);
    server.close().await;
}

/// The connections of one listener. Each has a task, and an entry in `open` while it counts toward the limit.
struct Server {
    router: Router,
    limits: Limits,
    streams: Arc<Semaphore>,
    closing: CancellationToken,
    tasks: JoinSet<()>,
    open: HashMap<Id, (Arc<Activity>, AbortHandle)>,
    rejections: JoinSet<()>,
}

impl Server {
    fn new(router: Router, limits: Limits) -> Self {
        Self {
            router,
            limits,
            streams: Arc::new(Semaphore::new(limits.connections)),
            closing: CancellationToken::new(),
            tasks: JoinSet::new(),
            open: HashMap::new(),
            rejections: JoinSet::new(),
        }
    }

    fn raise_limit(&mut self, connections: usize) {
        if connections > self.limits.connections {
            self.streams.add_permits(connections - self.limits.connections);
            self.limits.connections = connections;
        }
    }

    fn admit<I: AsyncRead + AsyncWrite + Unpin + Send + 'static>(&mut self, io: I, client: Option<Client>) {
        while self.rejections.try_join_next().is_some() {}
        if !self.make_room(Duration::ZERO) {
            overload::reject(&mut self.rejections, io);
            return;
        }
        let activity = Arc::new(Activity::new(Instant::now()));
        let connection = Connection {
            router: self.router.clone(),
            client,
            activity: Arc::clone(&activity),
            pause: self.limits.patience.pause,
            streams: Arc::clone(&self.streams),
            closing: self.closing.child_token(),
        };
        let task = self.tasks.spawn(erase(connection.serve(io)));
        self.open.insert(task.id(), (activity, task));
    }

    /// At the limit, closes the connection that has been idle the longest. Returns `false` if none has for `min_idle`.
    fn make_room(&mut self, min_idle: Duration) -> bool {
        if self.open.len() < self.limits.connections {
            return true;
        }
        let idle = self.open.iter().filter_map(|(id, (activity, _))| Some((activity.idle_since()?, *id)));
        let Some((_, id)) = idle.min().filter(|(since, _)| since.elapsed() >= min_idle) else { return false };
        self.abort(id, "evicted at the connection limit");
        true
    }

    fn close_timed_out(&mut self, now: Instant) {
        let timeouts = self.limits.patience;
        let timed_out = self
            .open
            .iter()
            .filter_map(|(id, (activity, _))| Some((*id, activity.timed_out(now, timeouts)?)));
        for (id, why) in timed_out.collect::<Vec<_>>() {
            self.abort(id, why);
        }
    }

    fn abort(&mut self, id: Id, why: &'static str) {
        if let Some((_, task)) = self.open.remove(&id) {
            tracing::debug!(why, "closed a client connection");
            task.abort();
        }
    }

    fn on_task_exit(&mut self, joined: Result<(Id, ()), tokio::task::JoinError>) {
        match joined {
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
        self.closing.cancel();
        let finished = async { while self.tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(CLOSE_TIMEOUT, finished).await.is_err() {
            tracing::info!("closed connections with requests still in flight");
        }
        self.tasks.shutdown().await;
        self.rejections.shutdown().await;
    }
}
