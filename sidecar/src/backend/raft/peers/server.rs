//! The peer listener. Authenticates callers and limits their connections and memory use.
//!
//! ```text
//!   accept ─▶ handshake (limited; evicts the oldest) ─▶ authenticate ─▶ connection (limited per caller)
//!                └─ rejected: counted and logged                           └─ requests (bounded memory, time)
//! ```

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::{AbortHandle, Id, JoinError, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::caller::Caller;
use super::identity::Identities;
use super::rejection::{Reason, Refusal, Refusals};
use crate::util::byte_pool::BytePool;
use crate::util::task::erase;

mod connection;
mod handshake;
pub(crate) mod stream;

use connection::SharedState;
use handshake::HandshakeResult;

/// Maximum number of concurrent TLS handshakes.
const MAX_HANDSHAKES: usize = 32;
/// Maximum connections per caller. A caller needs one, plus another while it reconnects.
const MAX_CONNECTIONS_PER_CALLER: usize = 4;
/// Maximum connections from all agents: enough for a thousand agents that reconnect at once. The operator's
/// connections are not counted, and unauthenticated clients never get past the handshake.
const MAX_CONNECTIONS: usize = 2048;
/// Memory budgets for request bodies: one for all agents and one for the operator.
const BODY_BUDGETS: (usize, usize) = (64 << 20, 2 << 20);
/// Delay after a failed accept, for example when file descriptors run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Time that in-flight requests get to finish when the listener closes.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Serves authenticated callers until `stop` is canceled. Each request carries its [`Caller`] as an
/// extension. Requests from agents also carry a [`Peer`](decree_wire::identity::Peer).
pub async fn serve(
    listener: TcpListener,
    router: Router,
    identities: Identities,
    refusals: Refusals,
    stop: CancellationToken,
) {
    let mut server = PeerServer::new(router, identities, refusals, stop.clone());
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(ended) = server.connections.join_next_with_id() => server.ended(ended),
            Some(result) = server.handshakes.join_next_with_id() => server.finish_handshake(result),
            accepted = listener.accept() => match accepted {
                Ok((stream, remote)) => server.start_handshake(stream, remote),
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a peer connection");
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            },
        }
    }
    drop(listener);
    server.handshakes.abort_all();
    let connections = &mut server.connections;
    let _ = timeout(CLOSE_TIMEOUT, async { while connections.join_next().await.is_some() {} }).await;
}

struct PeerServer {
    identities: Identities,
    refusals: Refusals,
    shared: SharedState,
    handshakes: JoinSet<HandshakeResult>,
    /// Pending handshakes, oldest first.
    waiting: VecDeque<(SocketAddr, AbortHandle)>,
    connections: JoinSet<()>,
    open: HashMap<Id, (Caller, AbortHandle)>,
    /// Open connections, oldest first.
    order: VecDeque<Id>,
}

impl PeerServer {
    fn new(router: Router, identities: Identities, refusals: Refusals, stop: CancellationToken) -> Self {
        let shared = SharedState {
            router,
            memory: (Arc::new(Semaphore::new(BODY_BUDGETS.0)), Arc::new(Semaphore::new(BODY_BUDGETS.1))),
            proposals: BytePool::default(),
            identities: identities.clone(),
            refusals: refusals.clone(),
            stop,
        };
        Self {
            identities,
            refusals,
            shared,
            handshakes: JoinSet::new(),
            waiting: VecDeque::new(),
            connections: JoinSet::new(),
            open: HashMap::new(),
            order: VecDeque::new(),
        }
    }

    fn start_handshake(&mut self, stream: TcpStream, remote: SocketAddr) {
        self.waiting.retain(|(_, handshake)| !handshake.is_finished());
        if self.waiting.len() >= MAX_HANDSHAKES
            && let Some((oldest, handshake)) = self.waiting.pop_front()
        {
            // A legitimate handshake takes milliseconds, so the oldest one is the least likely to be
            // legitimate.
            handshake.abort();
            let message =
                format!("handshake aborted: the limit of {MAX_HANDSHAKES} concurrent handshakes was reached");
            self.refusals.record(oldest, &Refusal { reason: Reason::Crowded, claimed: None, message });
        }
        let identity = self.identities.borrow().clone();
        let Some(identity) = identity else {
            tracing::debug!(%remote, "closed a peer's connection: this agent has no certificate yet");
            return;
        };
        let handshake = self.handshakes.spawn(handshake::authenticate(stream, remote, identity));
        self.waiting.push_back((remote, handshake));
    }

    fn finish_handshake(&mut self, ended: Result<(Id, HandshakeResult), JoinError>) {
        match ended {
            Ok((_, Ok(authenticated))) => self.admit(authenticated),
            Ok((_, Err((remote, refusal)))) => self.refusals.record(remote, &refusal),
            Err(error) if error.is_panic() => tracing::error!(%error, "peer handshake task panicked"),
            Err(_) => {}
        }
    }

    fn admit(&mut self, authenticated: handshake::Authenticated) {
        let of_caller = |(caller, _): &(Caller, AbortHandle)| *caller == authenticated.caller;
        let is_peer = |(caller, _): &&(Caller, AbortHandle)| caller.peer().is_some();
        if self.open.values().filter(|open| of_caller(open)).count() >= MAX_CONNECTIONS_PER_CALLER {
            // A caller that reconnects has abandoned or lost its older connections.
            let oldest = self.order.iter().find(|id| self.open.get(id).is_some_and(of_caller));
            if let Some((_, task)) = oldest.and_then(|id| self.open.get(id)) {
                task.abort();
            }
        } else if authenticated.caller.peer().is_some()
            && self.open.values().filter(is_peer).count() >= MAX_CONNECTIONS
        {
            let message = format!("the limit of {MAX_CONNECTIONS} peer connections was reached");
            let claimed = Some(authenticated.caller.to_string());
            self.refusals
                .record(authenticated.remote, &Refusal { reason: Reason::Crowded, claimed, message });
            return;
        }
        let caller = authenticated.caller.clone();
        let task = self.connections.spawn(erase(connection::run(authenticated, self.shared.clone())));
        self.order.push_back(task.id());
        self.open.insert(task.id(), (caller, task));
    }

    fn ended(&mut self, ended: Result<(Id, ()), JoinError>) {
        let id = match ended {
            Ok((id, ())) => id,
            Err(error) => {
                if error.is_panic() {
                    tracing::error!(%error, "peer connection task panicked");
                }
                error.id()
            }
        };
        self.open.remove(&id);
        self.order.retain(|other| *other != id);
    }
}
