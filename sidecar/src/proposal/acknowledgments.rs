//! Reads that include every acknowledged write, and the acknowledgments that they depend on.
//!
//! A read gets the log's committed head, in one request for all that wait. Usually the replica has applied that much, or
//! has within milliseconds. Only a read behind a slow command starts [the protocol](crate::protocol::acknowledgments)
//! that lets it pass. The notes of that protocol lie ahead of the replica, so `watch` reads them by itself.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use decree_wire::heartbeat::State;
use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::barrier::{Error, require_passed};
use crate::log::{self, Log};
use crate::protocol::acknowledgments::Blocker;
use crate::protocol::note::Content;
use crate::replica;
use crate::util::shared_request;

mod proposed;
mod shared;
mod watch;

use proposed::Duty;
use shared::{QUESTION_DELAY, Queue, RETRY_DELAY, Shared};

/// Maximum number of reads that wait for the next request for the head, and of responses for the next announcement.
const QUEUE_CAPACITY: usize = 16_384;
/// [`QUESTION_DELAY`] while reads pass another command, which shows that this class has slow ones.
const SHORT_QUESTION_DELAY: Duration = Duration::from_millis(5);
/// How long after its response reads wait for a handler. One may commit then, but it may also run a job that they poll.
const HANDLER_DELAY: Duration = Duration::from_millis(100);
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The handle for reads and for responses. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Acknowledgments(Arc<Shared>);

/// The task behind [`Acknowledgments`].
#[derive(Debug)]
pub struct Runner {
    shared: Arc<Shared>,
    heads: mpsc::Receiver<oneshot::Sender<Result<Position, Error>>>,
    announcements: mpsc::Receiver<oneshot::Sender<bool>>,
}

impl Runner {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let Self { shared, heads, announcements } = self;
        tokio::join!(
            shared_request::serve(heads, || true, || shared.request_head()),
            shared_request::serve(announcements, || false, || shared.announce()),
            watch::run(&shared),
        );
    }
}

impl Acknowledgments {
    /// `agent` is the pod's name.
    #[must_use]
    pub fn new(agent: String, class: String, log: Arc<dyn Log>, replica: replica::Handle) -> (Self, Runner) {
        let (head_sender, heads) = mpsc::channel(QUEUE_CAPACITY);
        let (announcement_sender, announcements) = mpsc::channel(QUEUE_CAPACITY);
        let shared = Arc::new(Shared {
            agent,
            class,
            log,
            replica,
            is_enabled: AtomicBool::new(false),
            is_only_class: AtomicBool::new(false),
            heads: head_sender,
            announcements: announcement_sender,
            unannounced: Mutex::default(),
            proposed: Mutex::default(),
            has_proposed: Notify::new(),
            view: Mutex::default(),
            view_changed: Notify::new(),
            read_waits: Notify::new(),
        });
        (Self(Arc::clone(&shared)), Runner { shared, heads, announcements })
    }

    /// Sets whether any class of the engine has `reads: Acknowledged`.
    pub fn set_enabled(&self, is_enabled: bool) {
        self.0.is_enabled.store(is_enabled, Ordering::Relaxed);
    }

    /// Sets whether the engine has no other class.
    pub fn set_only_class(&self, is_only_class: bool) {
        self.0.is_only_class.store(is_only_class, Ordering::Relaxed);
    }

    /// Records that this agent has appended a command.
    pub fn record_proposal(&self, command: Position) {
        if self.0.is_enabled.load(Ordering::Relaxed) {
            self.0.proposed.lock().insert(command);
            self.0.has_proposed.notify_one();
        }
    }

    /// Call this before a client learns that the replica has applied `command`. If it returns `false`, the client must not
    /// learn that, because a read at another agent could still pass the command.
    pub async fn acknowledge(&self, command: Position) -> bool {
        let shared = &*self.0;
        let duty = shared.proposed.lock().acknowledge(command);
        let must_announce = match duty {
            Duty::None => false,
            Duty::Announce => true,
            Duty::AnnounceIfUnrecorded => {
                shared.uses_notes() && !shared.replica.history().has_recorded(command)
            }
        };
        !must_announce || Box::pin(shared.wait_for_announcement(command)).await
    }

    /// Waits until the application has every write that any agent had acknowledged before the call.
    ///
    /// `caller` is the command whose handler reads. It waits only for earlier commands, because the others may wait for it.
    ///
    /// # Errors
    /// After an error, a read may be stale.
    pub async fn wait_for_read(&self, caller: Option<Position>, limit: Duration) -> Result<(), Error> {
        timeout(limit, self.0.wait_for_read(caller)).await.unwrap_or(Err(Error::Late))
    }
}

impl Shared {
    async fn wait_for_read(&self, caller: Option<Position>) -> Result<(), Error> {
        // No agent of the class gets past such a halt, but another class may go on acknowledging commands.
        if self.replica.with_progress(|progress| progress.state == State::Halted && progress.shared)
            && self.is_only_class.load(Ordering::Relaxed)
        {
            return Ok(());
        }
        let head = request(&self.heads).await??;
        let end = caller.map_or(head, |caller| caller.min(head));
        if self.next() < end {
            Box::pin(self.wait_for_commands(end)).await?;
        }
        self.replica.wait_for_recent_effects(end, HANDLER_DELAY).await.map_err(Error::Halted)
    }

    async fn request_head(&self) -> Result<Position, Error> {
        let reached = self.next();
        let head = self.log.confirmed_head().await?;
        if head < reached {
            let why = format!("it ends at {head}, but this agent has already reached {reached}");
            return Err(log::Error::Replaced(why).into());
        }
        Ok(head)
    }

    /// Waits for those commands before `end` that may be acknowledged.
    async fn wait_for_commands(&self, end: Position) -> Result<(), Error> {
        tokio::select! {
            biased;
            () = self.wait_for_blockers(end), if self.uses_notes() => Ok(()),
            passed = self.replica.passed(Position(end.0 - 1)) => require_passed(passed),
        }
    }

    async fn wait_for_blockers(&self, end: Position) {
        let has_slow_commands = self.view.lock().has_unacknowledged();
        let mut delay = pin!(sleep(if has_slow_commands { SHORT_QUESTION_DELAY } else { QUESTION_DELAY }));
        let mut question = None;
        loop {
            let changed = self.view_changed.notified();
            let Some(blocker) = watch::find_blocker(self, end) else { return };
            tokio::select! {
                biased;
                () = self.wait_until_applied(blocker) => {}
                () = &mut delay, if question.is_none() => question = Some(watch::Question::new(self, end)),
                () = changed => {}
            }
        }
    }

    async fn wait_until_applied(&self, blocker: Blocker) {
        if let Blocker::Command(command) = blocker
            && require_passed(self.replica.resolved(command).await).is_ok()
        {
            return;
        }
        std::future::pending().await
    }

    async fn wait_for_announcement(&self, command: Position) -> bool {
        let announced = async {
            loop {
                self.unannounced.lock().insert(command);
                match request(&self.announcements).await {
                    Ok(true) if self.proposed.lock().is_announced(command) => return true,
                    Err(Error::Ended) => return false,
                    Ok(_) | Err(_) => sleep(RETRY_DELAY).await,
                }
            }
        };
        timeout(ANNOUNCEMENT_TIMEOUT, announced).await.unwrap_or(false)
    }

    /// Returns whether the note is committed.
    async fn announce(&self) -> bool {
        let commands: Vec<_> = std::mem::take(&mut *self.unannounced.lock()).into_iter().collect();
        let is_committed = commands.is_empty() || self.append(Content::Acknowledging(commands.clone())).await;
        if is_committed {
            self.proposed.lock().set_announced(&commands);
        }
        is_committed
    }
}

/// Waits for the result of a request that starts after this call.
async fn request<T>(queue: &Queue<T>) -> Result<T, Error> {
    let (waiter, result) = oneshot::channel();
    queue.try_send(waiter).map_err(|error| match error {
        mpsc::error::TrySendError::Full(_) => Error::Busy,
        mpsc::error::TrySendError::Closed(_) => Error::Ended,
    })?;
    result.await.map_err(|_| Error::Ended)
}
