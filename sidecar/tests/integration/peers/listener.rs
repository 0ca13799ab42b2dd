//! Fixtures: a peer listener whose handler echoes the caller's identity, and a client for it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::routing::post;
use axum::{Extension, Router};
use bytes::Bytes;
use decree_sidecar::backend::raft::peers::client::PeerClient;
use decree_sidecar::backend::raft::peers::identity::Identity;
use decree_sidecar::backend::raft::peers::rejection::Refusals;
use decree_sidecar::backend::raft::peers::server::serve;
use decree_sidecar::backend::raft::peers::{Error, Target};
use decree_sidecar::telemetry::metrics::Metrics;
use decree_wire::identity::Peer;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::support::ports::{free_port, listen_async};
use crate::wait::Deadline;

/// Guards against a hang. It is below the server's request timeout, which would otherwise end a stuck call.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(25);

/// The events of a call to `/slow`, which responds only when the test releases it.
#[derive(Default)]
struct SlowCall {
    arrived: Notify,
    released: Notify,
}

/// A peer listener that runs until it is dropped.
pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    pub(crate) metrics: Metrics,
    pub(crate) identity: watch::Sender<Option<Arc<Identity>>>,
    slow_call: Arc<SlowCall>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Listener {
    pub(crate) async fn open(identity: Arc<Identity>) -> Self {
        Self::open_at(([127, 0, 0, 1], free_port()).into(), identity).await
    }

    pub(crate) async fn open_at(address: SocketAddr, identity: Arc<Identity>) -> Self {
        Self::serve(address, identity, Router::new())
    }

    /// A listener with further routes.
    pub(crate) fn with_routes(identity: Arc<Identity>, routes: Router) -> Self {
        Self::serve(([127, 0, 0, 1], free_port()).into(), identity, routes)
    }

    fn serve(address: SocketAddr, identity: Arc<Identity>, routes: Router) -> Self {
        let socket = listen_async(address.port());
        let address = socket.local_addr().unwrap();
        let (identity, identities) = watch::channel(Some(identity));
        let metrics = Metrics::default();
        let stop = CancellationToken::new();
        let refusals = Refusals::new(metrics.clone());
        let slow_call = Arc::new(SlowCall::default());
        let task = tokio::spawn(serve(
            socket,
            router(slow_call.clone()).merge(routes),
            identities,
            refusals,
            stop.clone(),
        ));
        Self { address, metrics, identity, slow_call, stop, task }
    }

    pub(crate) async fn close(mut self) {
        self.stop.cancel();
        (&mut self.task).await.unwrap();
    }

    /// Waits until the next call to `/slow` has reached its handler.
    pub(crate) async fn wait_for_slow_call(&self) {
        tokio::time::timeout(CALL_TIMEOUT, self.slow_call.arrived.notified())
            .await
            .expect("the slow call arrives");
    }

    /// Lets the pending call to `/slow` respond.
    pub(crate) fn release_slow_call(&self) {
        self.slow_call.released.notify_one();
    }

    /// The number of peers rejected for `reason`.
    pub(crate) fn rejections(&self, reason: &str) -> u64 {
        rejections(&self.metrics, reason)
    }

    pub(crate) fn target(&self, pod: &str) -> Target {
        Target { pod: pod.into(), address: self.address.to_string() }
    }
}

pub(crate) fn rejections(metrics: &Metrics, reason: &str) -> u64 {
    let text = metrics.encode("e", "c", None, None, |_| {});
    let label = format!("reason=\"{reason}\"}}");
    let line =
        text.lines().find(|line| line.starts_with("decree_peer_refusals_total") && line.contains(&label));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
}

/// The client side of another agent.
pub(crate) struct Caller {
    pub(crate) peers: PeerClient,
    pub(crate) metrics: Metrics,
    pub(crate) identity: watch::Sender<Option<Arc<Identity>>>,
}

impl Caller {
    pub(crate) fn new(identity: Arc<Identity>) -> Self {
        let (identity, identities) = watch::channel(Some(identity));
        let metrics = Metrics::default();
        let peers = PeerClient::new(identities, Refusals::new(metrics.clone()));
        Self { peers, metrics, identity }
    }

    /// Retries until a call succeeds. On a busy machine the handshake can exceed the connect timeout.
    pub(crate) async fn wait_until_reachable(&self, target: &Target) {
        let deadline = Deadline::start();
        while let Err(error) = self.peers.call(target, "/echo", Bytes::new(), CALL_TIMEOUT).await {
            assert!(matches!(error, Error::NotSent { .. }), "{error:?}");
            deadline.tick(&format!("the peer is reachable: {error:?}")).await;
        }
    }
}

fn router(slow_call: Arc<SlowCall>) -> Router {
    let echo = |Extension(peer): Extension<Peer>, body: Bytes| async move {
        format!("{} says {}", peer.pod, String::from_utf8_lossy(&body))
    };
    let size = |body: Bytes| async move { body.len().to_string() };
    let slow = move || async move {
        slow_call.arrived.notify_one();
        slow_call.released.notified().await;
        "at last"
    };
    Router::new()
        .route("/echo", post(echo))
        .route("/size", post(size).layer(axum::extract::DefaultBodyLimit::disable()))
        .route("/slow", post(slow))
        .route("/hang", post(std::future::pending::<()>))
}
