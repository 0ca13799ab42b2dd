//! Read barriers. Concurrent callers share one log position and wait until the local replica has passed it.
//!
//! ```text
//!   callers ──▶ queue ──▶ batch ──▶ get position ──▶ wait until applied ──▶ notify batch ──▶ (repeat)
//! ```
//!
//! The position is the end of the log if the backend can confirm it. Otherwise the sidecar appends a barrier
//! entry and uses its position. A caller that arrives while a barrier is in flight joins the next one,
//! because the current one may precede writes that the caller must see. On Raft, the next one may start meanwhile.
//!
//! In a class with keys, callers need different commands to finish. They share only the position, and each waits for the
//! replica by itself.
//!
//! A handler can commit after its response, so a read also waits for the handlers of those commands.
//!
//! A caller that needs only one write knows its position already, and appends nothing.
//!
//! Kafka and Pulsar need the appended entry. A broker that is cut off from its peers can report a stale end of the log,
//! but it cannot commit a record. Raft confirms the end with `ReadIndex` instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use decree_wire::attributes::header::COMMAND;
use decree_wire::control::{Barrier, Control};
use decree_wire::heartbeat::{State, Trouble};
use decree_wire::key::Key;
use decree_wire::position::Position;
use futures::FutureExt;
use http::HeaderMap;
use http::request::Parts;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::error::inactive;
use crate::log::{self, Log, NewEntry};
use crate::protocol::calls::marked_position;
use crate::replica::{self, PrefixGuard, Resolution};
use crate::util::shared_request;

mod head;

use head::SharedHead;

/// Maximum number of callers queued for the next barrier.
const QUEUE_CAPACITY: usize = 1024;
/// Timeout for one barrier, including the append.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a caller waits for an unknown position before each request for the log's head. A real write usually
/// arrives sooner.
const HEAD_DELAY: Duration = Duration::from_millis(100);

/// A failed read barrier.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The queue is full.
    #[error("too many requests are waiting for a barrier at this agent; try again in a moment")]
    Busy,
    /// The barrier timed out.
    #[error("timed out waiting for this agent to apply earlier commands; try again, or read locally")]
    Late,
    /// The replica has halted.
    #[error("this agent has stopped applying: {}", .0.message)]
    Halted(Trouble),
    /// The agent is shutting down.
    #[error("this agent is shutting down; use another agent")]
    Ended,
    /// The log could not provide a position for the barrier.
    #[error("cannot get the end of the log: {0}; try again, or read locally")]
    Log(#[from] log::Error),
}

/// The position of a barrier.
#[derive(Clone, Copy, Debug)]
struct Ticket {
    position: Position,
    /// The replica has passed it.
    is_passed: bool,
}

type Waiter = oneshot::Sender<Result<Ticket, Error>>;

/// Handle for requesting read barriers.
#[derive(Clone, Debug)]
pub struct Handle {
    queue: mpsc::Sender<Waiter>,
    replica: replica::Handle,
    head: Arc<SharedHead>,
}

impl Handle {
    /// Waits until this agent has applied everything that was committed before the call. In a class with keys, it may also
    /// have applied some later commands without others.
    ///
    /// # Errors
    /// See [`Error`]. After an error, a read may be stale.
    pub async fn wait(&self, limit: Duration) -> Result<Position, Error> {
        self.within(limit, async {
            let Ticket { position, is_passed } = self.ticket().await?;
            if !is_passed {
                self.wait_until_passed(position).await?;
            }
            Ok(position)
        })
        .await
    }

    /// A position that covers everything that was committed before the call. In a class with keys, commands up to it may
    /// still be running.
    pub(crate) async fn position(&self, limit: Duration) -> Result<Position, Error> {
        self.within(limit, async { Ok(self.ticket().await?.position) }).await
    }

    /// Like [`Self::wait`], for a request with these `headers` whose caller then reads the application's state.
    pub(crate) async fn wait_for_application(
        &self,
        headers: &HeaderMap,
        limit: Duration,
    ) -> Result<Position, Error> {
        self.within(limit, async {
            let position = self.wait(limit).await?;
            self.wait_for_handlers(position, None, headers).await?;
            Ok(position)
        })
        .await
    }

    /// A handler that reads waits only for earlier ones. Two handlers could otherwise wait for each other.
    async fn wait_for_handlers(
        &self,
        last: Position,
        key: Option<Key>,
        headers: &HeaderMap,
    ) -> Result<(), Error> {
        let end = calling_command(headers).map_or(last.next(), |caller| caller.min(last.next()));
        self.replica.wait_for_effects(Position(0)..end, key).await.map_err(Error::Halted)
    }

    /// Waits until `read` is linearizable. Keep the guard until the application has responded.
    pub(crate) async fn wait_for_read(
        &self,
        read: &Parts,
        limit: Duration,
    ) -> Result<Option<PrefixGuard>, Error> {
        let target = read.uri.path_and_query().map_or("/", |target| target.as_str());
        let current_key = || self.replica.log().key_of_read(target, &read.headers);
        self.within(limit, async {
            let Ticket { position, is_passed } = self.ticket().await?;
            if let Some(key) = current_key() {
                if !is_passed && !self.has_passed(position) {
                    require_passed(self.replica.passed_for_key(position, key).await)?;
                }
                // Settings before the barrier may have changed the rules.
                if current_key() == Some(key) {
                    self.wait_for_handlers(position, Some(key), &read.headers).await?;
                    return Ok(None);
                }
            }
            // Also in a class without keys, which may get them during the read.
            let guard = self.replica.hold_prefix(position);
            if !is_passed || guard.position() > position {
                self.wait_until_passed(guard.position()).await?;
            }
            self.wait_for_handlers(guard.position(), None, &read.headers).await?;
            Ok(Some(guard))
        })
        .await
    }

    /// Waits until this agent has applied the entry at `position`. In a class with keys, earlier commands may still be
    /// running. The position comes from a client, so one that is not committed ends the wait too.
    pub(crate) async fn wait_for_write(&self, position: Position, limit: Duration) -> Result<(), Error> {
        if self.has_passed(position) {
            return Ok(());
        }
        self.within(limit, async {
            let result = tokio::select! {
                biased;
                resolution = self.replica.resolved(position) => require_passed(resolution),
                () = self.until_found_uncommitted(position) => Ok(()),
            };
            // A halted replica can still serve reads, unless it has retired.
            if matches!(result, Err(Error::Halted(_)))
                && self.replica.with_progress(inactive).is_none()
                && self.is_committed(position).await == Some(false)
            {
                return Ok(());
            }
            result
        })
        .await
    }

    /// Never completes if `position` is committed.
    async fn until_found_uncommitted(&self, position: Position) {
        loop {
            sleep(HEAD_DELAY).await;
            match self.is_committed(position).await {
                Some(true) => return std::future::pending().await,
                Some(false) => return,
                None => {}
            }
        }
    }

    /// Returns `None` if the log is unavailable.
    async fn is_committed(&self, position: Position) -> Option<bool> {
        if self.replica.with_progress(|progress| progress.end > Some(position)) {
            return Some(true);
        }
        Some(self.head.get().await? > position)
    }

    async fn ticket(&self) -> Result<Ticket, Error> {
        let (waiter, receiver) = oneshot::channel();
        self.queue.try_send(waiter).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Error::Busy,
            mpsc::error::TrySendError::Closed(_) => Error::Ended,
        })?;
        receiver.await.unwrap_or(Err(Error::Ended))
    }

    /// Saves reading the entry's result from the journal.
    fn has_passed(&self, position: Position) -> bool {
        self.replica.with_progress(|progress| progress.next > position)
    }

    async fn wait_until_passed(&self, position: Position) -> Result<(), Error> {
        if self.has_passed(position) { Ok(()) } else { require_passed(self.replica.passed(position).await) }
    }

    async fn within<T>(
        &self,
        limit: Duration,
        wait: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            result = timeout(limit, wait) => result.unwrap_or(Err(Error::Late)),
            () = self.queue.closed() => Err(Error::Ended),
        }
    }
}

/// The command whose handler has sent a request with these `headers`.
pub(crate) fn calling_command(headers: &HeaderMap) -> Option<Position> {
    marked_position(headers.get(COMMAND)?.as_bytes())
}

/// The task that runs barriers.
#[derive(Debug)]
pub struct Barriers {
    runner: Runner,
    queue: mpsc::Receiver<Waiter>,
}

impl Barriers {
    /// `agent` is the pod name. It is recorded in barrier entries for diagnostics.
    #[must_use]
    pub fn new(agent: String, log: Arc<dyn Log>, replica: replica::Handle) -> (Self, Handle) {
        let (sender, queue) = mpsc::channel(QUEUE_CAPACITY);
        let head = Arc::new(SharedHead::new(Arc::clone(&log)));
        let runner = Runner { agent, log, replica: replica.clone(), appends_entries: AtomicBool::new(false) };
        (Self { runner, queue }, Handle { queue: sender, replica, head })
    }

    /// Runs until `stop` is canceled.
    pub async fn run(self, stop: CancellationToken) {
        let Self { runner, queue } = self;
        let may_overlap = || !runner.appends_entries.load(Ordering::Relaxed);
        let barrier =
            || timeout(BARRIER_TIMEOUT, runner.run_barrier()).map(|ran| ran.unwrap_or(Err(Error::Late)));
        stop.run_until_cancelled(shared_request::serve(queue, may_overlap, barrier)).await;
    }
}

#[derive(Debug)]
struct Runner {
    agent: String,
    log: Arc<dyn Log>,
    replica: replica::Handle,
    /// Whether this backend needs an entry for each barrier. Barriers then do not overlap, to keep the log short.
    appends_entries: AtomicBool,
}

impl Runner {
    async fn run_barrier(&self) -> Result<Ticket, Error> {
        let reached = {
            let progress = self.replica.progress();
            let progress = progress.borrow();
            // A halted replica never passes the barrier, and the log may belong to another engine by now.
            if let (State::Halted, Some(trouble)) = (progress.state, &progress.trouble) {
                return Err(Error::Halted(trouble.clone()));
            }
            if let Some(trouble) = inactive(&progress) {
                return Err(Error::Halted(trouble));
            }
            progress.next
        };
        let replaced = |what: String| Error::Log(log::Error::Replaced(what));
        let position = match self.log.barrier().await? {
            Some(head) if head < reached => {
                return Err(replaced(format!(
                    "it ends at {head}, but this agent has already reached {reached}"
                )));
            }
            Some(Position(head)) => match head.checked_sub(1) {
                Some(last) => Position(last),
                None => return Ok(Ticket { position: Position(0), is_passed: true }),
            },
            None => {
                self.appends_entries.store(true, Ordering::Relaxed);
                let entry = NewEntry::Control(Control::Barrier(Barrier { agent: self.agent.clone() }));
                let position = self.log.append(&entry).await?;
                if position < reached {
                    let why = format!(
                        "it assigned position {position}, but this agent has already reached {reached}"
                    );
                    return Err(replaced(why));
                }
                position
            }
        };
        if self.replica.log().has_keys() {
            return Ok(Ticket { position, is_passed: false });
        }
        require_passed(self.replica.passed(position).await)?;
        Ok(Ticket { position, is_passed: true })
    }
}

pub(super) fn require_passed(resolution: Result<Resolution, replica::Error>) -> Result<(), Error> {
    match resolution {
        Ok(Resolution::Halted(trouble)) => Err(Error::Halted(trouble)),
        Ok(Resolution::TooManyWaiters) => Err(Error::Busy),
        Ok(
            Resolution::Passed
            | Resolution::Forgotten
            | Resolution::Applied { .. }
            | Resolution::Duplicate { .. }
            | Resolution::Reused { .. }
            | Resolution::Void(_)
            | Resolution::Skipped { .. },
        ) => Ok(()),
        Err(_) => Err(Error::Ended),
    }
}
