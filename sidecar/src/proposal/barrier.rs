//! Read barriers. Concurrent callers share one log position and wait until the local replica has passed it.
//!
//! ```text
//!   callers ──▶ queue ──▶ batch ──▶ get position ──▶ wait until applied ──▶ notify batch ──▶ (repeat)
//! ```
//!
//! The position is the end of the log if the backend can confirm it. Otherwise the sidecar appends a barrier
//! entry and uses its position. A caller that arrives while a barrier is in flight joins the next one,
//! because the current one may precede writes that the caller must see.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::control::{Barrier, Control};
use decree_wire::heartbeat::{State, Trouble};
use decree_wire::position::Position;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::error::inactive;
use crate::log::{self, Log, NewEntry};
use crate::replica::{self, Resolution};

/// Maximum number of callers queued for the next barrier.
const QUEUE_CAPACITY: usize = 1024;
/// Timeout for one barrier, including the append.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(30);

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
    #[error("cannot get a barrier position: {0}; try again, or read locally")]
    Log(#[from] log::Error),
}

type Waiter = oneshot::Sender<Result<Position, Error>>;

/// Handle for requesting read barriers.
#[derive(Clone, Debug)]
pub struct Handle(mpsc::Sender<Waiter>);

impl Handle {
    /// Waits until this agent has applied everything that was committed before the call.
    ///
    /// # Errors
    /// See [`Error`]. After an error, a read may be stale.
    pub async fn wait(&self, limit: Duration) -> Result<Position, Error> {
        let (waiter, receiver) = oneshot::channel();
        self.0.try_send(waiter).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Error::Busy,
            mpsc::error::TrySendError::Closed(_) => Error::Ended,
        })?;
        match timeout(limit, receiver).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(Error::Ended),
            Err(_) => Err(Error::Late),
        }
    }
}

/// The task that runs barriers, one at a time.
#[derive(Debug)]
pub struct Barriers {
    agent: String,
    log: Arc<dyn Log>,
    replica: replica::Handle,
    queue: mpsc::Receiver<Waiter>,
}

impl Barriers {
    /// `agent` is the pod name. It is recorded in barrier entries for diagnostics.
    #[must_use]
    pub fn new(agent: String, log: Arc<dyn Log>, replica: replica::Handle) -> (Self, Handle) {
        let (sender, queue) = mpsc::channel(QUEUE_CAPACITY);
        (Self { agent, log, replica, queue }, Handle(sender))
    }

    /// Runs until `stop` is canceled.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut waiters = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                count = self.queue.recv_many(&mut waiters, QUEUE_CAPACITY) => if count == 0 { return },
            }
            waiters.retain(|waiter| !waiter.is_closed());
            if waiters.is_empty() {
                continue;
            }
            let result = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                result = timeout(BARRIER_TIMEOUT, self.run_barrier()) => result.unwrap_or(Err(Error::Late)),
            };
            for waiter in waiters.drain(..) {
                // A caller that timed out has dropped its receiver.
                let _ = waiter.send(result.clone());
            }
        }
    }

    async fn run_barrier(&self) -> Result<Position, Error> {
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
                None => return Ok(Position(0)),
            },
            None => {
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
        match self.replica.resolved(position).await {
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
            ) => Ok(position),
            Err(_) => Err(Error::Ended),
        }
    }
}
