//! A persistent connection to one peer. It connects on demand, backs off after failures and reconnects when
//! the identity changes.
//!
//! ```text
//!   Idle ─ call ─▶ Dialling ─▶ Up ─ lost ─▶ Idle        Up ─ new identity or max age ─▶ Up (new connection)
//!                      └─ failed ─▶ Down ─ backoff ─▶ Idle
//! ```
//!
//! Calls use the old connection until its replacement is ready, unless the peer is no longer trusted.

use std::future::pending;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use h2::client::{self, SendRequest};
use h2::{Ping, PingPong};
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use super::identity::{Identities, Identity};
use super::observer::{ReadCount, ReadTracker};
use super::rejection::{Reason, Refusal, Refusals};
use super::segments::Segments;
use super::trust::Side;
use super::{HANDSHAKE_TIMEOUT, Target, error_chain};
use crate::util::task::{self, erase};

/// Maximum number of concurrent calls to one peer.
const MAX_CALLS: usize = 256;
/// How long a call waits for a new connection, and the timeout of TCP's handshake. Waiting longer for that gains nothing,
/// since a lost packet is retransmitted only after a second.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Reconnect backoff.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(20))
    .with_max_delay(MAX_BACKOFF)
    .without_max_times();
const MAX_BACKOFF: Duration = Duration::from_millis(500);
/// Silence after which the peer is pinged, if calls are in flight.
const PING_AFTER: Duration = Duration::from_millis(500);
/// Silence after a ping after which the connection counts as lost.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum connection age. Certificates are verified only during the handshake.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(3600);
/// HTTP/2 flow control windows: per stream and per connection.
const WINDOW: (u32, u32) = (1 << 20, 4 << 20);
const FRAME: u32 = 256 << 10;
/// Placeholder server name for the TLS handshake. It is never verified, because pods have no host name.
const SERVER_NAME: &str = "peer.decree.invalid";

/// Sends requests directly on the h2 connection, each together with its body. An intermediate task would cost
/// three wakeups per request and a separate write for the body.
pub(super) type Sender = SendRequest<Segments>;

/// Identifies a connection by the task that drives it.
pub(super) type ConnectionId = tokio::task::Id;

/// A leaf certificate followed by its intermediates.
type Chain = Vec<CertificateDer<'static>>;

#[derive(Clone, Debug)]
enum State {
    Idle,
    Dialling,
    /// Holds the handle of the task that drives the connection.
    Up(Sender, AbortHandle),
    Down(String),
}

/// A persistent connection to a peer. Closed on drop.
#[derive(Debug)]
pub(super) struct Link {
    /// One permit per call in flight.
    pub(super) calls: Arc<Semaphore>,
    state: watch::Receiver<State>,
    wanted: Arc<Notify>,
    used: Mutex<Instant>,
    _task: AbortOnDropHandle<()>,
}

impl Link {
    pub(super) fn new(target: Target, identities: Identities, refusals: Refusals) -> Self {
        let (sender, state) = watch::channel(State::Idle);
        let wanted = Arc::new(Notify::new());
        let calls = Arc::new(Semaphore::new(MAX_CALLS));
        let link_task = LinkTask {
            target,
            identities,
            refusals,
            state: sender,
            wanted: wanted.clone(),
            calls: calls.clone(),
            drivers: JoinSet::new(),
            chain: Vec::new(),
            old: None,
        };
        let task = AbortOnDropHandle::new(task::spawn(link_task.run()));
        Self { calls, state, wanted, used: Mutex::new(Instant::now()), _task: task }
    }

    /// When the connection was last used.
    pub(super) fn used(&self) -> Instant {
        *self.used.lock()
    }

    /// Whether new calls use `connection`.
    pub(super) fn is_current(&self, connection: ConnectionId) -> bool {
        matches!(&*self.state.borrow(), State::Up(_, driver) if driver.id() == connection && !driver.is_finished())
    }

    /// Waits for the connection, or returns why connecting failed.
    pub(super) async fn sender(&self) -> Result<(Sender, ConnectionId), String> {
        *self.used.lock() = Instant::now();
        let mut state = self.state.clone();
        loop {
            match &*state.borrow_and_update() {
                State::Up(sender, driver) if !driver.is_finished() => {
                    return Ok((sender.clone(), driver.id()));
                }
                State::Down(why) => return Err(why.clone()),
                State::Idle => self.wanted.notify_one(),
                State::Up(..) | State::Dialling => {}
            }
            state.changed().await.map_err(|_| "the connection task has stopped".to_owned())?;
        }
    }
}

/// The background task that maintains a [`Link`].
struct LinkTask {
    target: Target,
    identities: Identities,
    refusals: Refusals,
    state: watch::Sender<State>,
    wanted: Arc<Notify>,
    calls: Arc<Semaphore>,
    drivers: JoinSet<()>,
    /// The certificate chain that the peer presented on the latest connection.
    chain: Chain,
    /// The previous connection. It closes once its calls have finished.
    old: Option<AbortHandle>,
}

impl LinkTask {
    async fn run(mut self) {
        let mut backoff = BACKOFF.build();
        let mut replacing = false;
        loop {
            if !replacing {
                self.state.send_replace(State::Idle);
                self.wanted.notified().await;
            }
            let identity = self.identities.borrow_and_update().clone();
            if !self.is_usable(identity.as_deref()) {
                self.state.send_replace(State::Dialling);
            }
            let dialled = match &identity {
                Some(identity) => tokio::select! {
                    biased;
                    dialled = self.dial(identity) => dialled,
                    why = self.wait_overdue(identity) => Err(why),
                },
                None => Err("this agent has no certificate yet".into()),
            };
            replacing = match dialled {
                Ok((sender, driver, chain)) => {
                    backoff = BACKOFF.build();
                    self.chain = chain;
                    self.drive(sender, driver).await
                }
                Err(why) => {
                    tracing::debug!(peer = %self.target, why, "cannot connect to peer");
                    let is_usable = self.is_usable(identity.as_deref());
                    if !is_usable {
                        self.state.send_replace(State::Down(why));
                    }
                    sleep(backoff.next().unwrap_or(MAX_BACKOFF)).await;
                    is_usable
                }
            };
        }
    }

    /// Fails the calls that wait for a slow handshake, and completes when the handshake itself has timed out.
    ///
    /// The handshake goes on meanwhile. If its callers started over, a peer that is short of CPU would spend all of it on
    /// handshakes that never finish.
    async fn wait_overdue(&self, identity: &Identity) -> String {
        let limit = sleep(HANDSHAKE_TIMEOUT);
        sleep(CONNECT_TIMEOUT).await;
        if !self.is_usable(Some(identity)) {
            self.state.send_replace(State::Down(timed_out(CONNECT_TIMEOUT)));
        }
        limit.await;
        timed_out(HANDSHAKE_TIMEOUT)
    }

    /// Whether the current connection is alive and `identity` still trusts the peer.
    fn is_usable(&self, identity: Option<&Identity>) -> bool {
        let works = matches!(&*self.state.borrow(), State::Up(_, driver) if !driver.is_finished());
        let presented = identity.zip(self.chain.split_first());
        let trusted = presented.is_some_and(|(identity, (leaf, intermediates))| {
            identity.trust().check(Side::Server, leaf, intermediates, UnixTime::now()).is_ok()
        });
        works && trusted
    }

    /// Runs the connection. Returns `false` if it is lost and `true` if it is due for replacement.
    async fn drive(&mut self, sender: Sender, driver: impl Future<Output = ()> + Send + 'static) -> bool {
        let current = self.drivers.spawn(erase(driver));
        self.state.send_replace(State::Up(sender, current.clone()));
        let max_age = sleep(MAX_CONNECTION_AGE);
        tokio::pin!(max_age);
        let mut may_rotate = true;
        loop {
            tokio::select! {
                Some(ended) = self.drivers.join_next_with_id() => {
                    let id = ended.map_or_else(|error| error.id(), |(id, ())| id);
                    if id == current.id() {
                        return false;
                    }
                }
                changed = self.identities.changed(), if may_rotate => {
                    if changed.is_ok() {
                        break;
                    }
                    // The identity sender is gone. Stop polling it and keep the connection.
                    may_rotate = false;
                }
                () = &mut max_age => break,
            }
        }
        if let Some(old) = self.old.replace(current) {
            old.abort();
        }
        true
    }

    /// Connects to the peer. Returns the sender, the future that drives the connection, and the peer's
    /// certificate chain.
    async fn dial(
        &self,
        identity: &Identity,
    ) -> Result<(Sender, impl Future<Output = ()> + Send + 'static, Chain), String> {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(&self.target.address)).await;
        let stream = connected.map_err(|_| timed_out(CONNECT_TIMEOUT))?.map_err(|error| error.to_string())?;
        let remote = stream.peer_addr().map_err(|error| error.to_string())?;
        // Calls are small and latency-sensitive.
        stream.set_nodelay(true).map_err(|error| error.to_string())?;
        let (config, verifier) = identity.client().map_err(|error| error_chain(&error))?;
        let name = ServerName::try_from(SERVER_NAME).map_err(|error| error.to_string())?;
        let connected = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        if let Some(Err(refusal)) = verifier.result() {
            return Err(self.refused(remote, &refusal));
        }
        let stream = connected.map_err(|error| error_chain(&error))?;
        if let Some(Ok(caller)) = verifier.result()
            && caller.peer().is_none_or(|peer| peer.pod != self.target.pod)
        {
            let message = format!("a different pod is listening at {}", self.target.address);
            let refusal = Refusal { reason: Reason::Pod, claimed: Some(caller.to_string()), message };
            return Err(self.refused(remote, &refusal));
        }
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
        let (stream, first_read, reads) = ReadTracker::wrap(stream);
        let (sender, mut connection) = client::Builder::new()
            .enable_push(false)
            .initial_window_size(WINDOW.0)
            .initial_connection_window_size(WINDOW.1)
            .max_frame_size(FRAME)
            .handshake(stream)
            .await
            .map_err(|error| error_chain(&error))?;
        let unresponsive = wait_unresponsive(connection.ping_pong(), reads, self.calls.clone());
        let mut connection = Box::pin(connection);
        tokio::select! {
            biased;
            // The first bytes from the peer prove that it accepted this agent's certificate.
            Ok(()) = first_read => {}
            ended = &mut connection => {
                return Err(ended.map_or_else(|error| error_chain(&error), |()| "the peer closed the connection".into()));
            }
        }
        let target = self.target.clone();
        let driver = async move {
            let error = tokio::select! {
                ended = connection => ended.err().map(|error| error_chain(&error)),
                () = unresponsive => Some(format!("no ping response within {PING_TIMEOUT:?}")),
            };
            if let Some(error) = error {
                tracing::debug!(peer = %target, error, "lost the connection to a peer");
            }
        };
        Ok((sender, driver, chain))
    }

    fn refused(&self, remote: SocketAddr, refusal: &Refusal) -> String {
        self.refusals.record(remote, refusal);
        refusal.to_string()
    }
}

fn timed_out(limit: Duration) -> String {
    format!("no connection within {limit:?}")
}

/// Completes when the peer stops responding while calls are in flight.
async fn wait_unresponsive(pings: Option<PingPong>, reads: ReadCount, calls: Arc<Semaphore>) {
    let Some(mut pings) = pings else { return pending().await };
    loop {
        let mut last_count = reads.get();
        sleep(PING_AFTER).await;
        if reads.get() != last_count || calls.available_permits() == MAX_CALLS {
            continue;
        }
        let mut pong = pin!(pings.ping(Ping::opaque()));
        while let Err(_elapsed) = timeout(PING_TIMEOUT, &mut pong).await {
            // The pong may be queued behind a large response, so any inbound data counts.
            let before = std::mem::replace(&mut last_count, reads.get());
            if last_count == before {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::telemetry::metrics::Metrics;

    #[tokio::test(start_paused = true)]
    async fn a_link_does_not_busy_loop_after_the_identity_sender_is_dropped() {
        let (stream, _peer) = tokio::io::duplex(64 << 10);
        let (sender, driver) =
            client::Builder::new().handshake(stream).await.expect("the handshake does not wait for the peer");
        let (rotate, identities) = watch::channel(None);
        let mut link_task = LinkTask {
            target: Target { pod: "a-1".into(), address: "a-1:7073".into() },
            identities,
            refusals: Refusals::new(Metrics::default()),
            state: watch::Sender::new(State::Idle),
            wanted: Arc::default(),
            calls: Arc::new(Semaphore::new(MAX_CALLS)),
            drivers: JoinSet::new(),
            chain: Vec::new(),
            old: None,
        };
        drop(rotate);
        let mut polls = 0;
        let mut driving = pin!(link_task.drive(sender, pending()));
        let counted = std::future::poll_fn(|context| {
            polls += 1;
            assert!(polls < 10, "the task is busy-looping");
            driving.poll_unpin(context)
        });
        assert!(counted.await, "the connection is replaced at its maximum age");
        drop(driver);
    }
}
