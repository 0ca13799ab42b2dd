//! Finds the commands to cancel, and appends the note that cancels them.
//!
//! The note names positions, so what it means depends on no rule, key or caller. To find them, this reads the part of the
//! log that the replica has not finished. [`CommandRecords`](crate::protocol::calls::records::CommandRecords) has the effect.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_wire::command::{Command, Identity};
use decree_wire::entry::{Body, Entry};
use decree_wire::level::LogCapability;
use decree_wire::position::Position;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::app::request_summary;
use crate::log::follower::Follower;
use crate::log::{self, Log};
use crate::protocol::note::{Content, Note};
use crate::replica;
use crate::util::task;

const TIMEOUT: Duration = Duration::from_secs(10);
const READ_WAIT: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The commands in one note.
const NOTE_COMMANDS: usize = 4096;
/// Limit on the grace periods that run at a time. The commands of further clients go on.
const MAX_DISCONNECTS: usize = 4096;

/// Why a command was not canceled.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("the log needs protocol level {}", LogCapability::Cancellations.first_level())]
    OldLevel,
    #[error("the class records no calls, so a cancellation would change nothing")]
    NoCalls,
    #[error("no unfinished command has this ID")]
    NotFound,
    #[error("the command at position {0} has finished")]
    Finished(Position),
    #[error("{0}")]
    Unavailable(String),
}

impl From<log::Error> for Error {
    fn from(error: log::Error) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Cancels commands of this agent's class. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Canceler(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    agent: String,
    class: String,
    log: Arc<dyn Log>,
    replica: replica::Handle,
    disconnects: Arc<Semaphore>,
}

/// The commands that the replica had not finished at one moment.
struct Unfinished {
    next: Position,
    /// Earlier commands whose handlers go on after their responses.
    handlers: BTreeSet<Position>,
}

impl Unfinished {
    fn contains(&self, position: Position) -> bool {
        position >= self.next || self.handlers.contains(&position)
    }
}

/// A client that waits for its command.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) identity: Identity,
    pub(super) caller: Option<Bytes>,
    /// Its own entry is the first with its identity from here on. Each retry appends another.
    pub(super) entry_from: Position,
}

/// Starts the grace period when it is dropped, unless the client has got a result.
#[derive(Debug)]
pub(super) struct DisconnectGuard {
    canceler: Canceler,
    grace: Duration,
    client: Option<Client>,
}

impl Canceler {
    pub(crate) fn new(agent: String, class: String, log: Arc<dyn Log>, replica: replica::Handle) -> Self {
        let disconnects = Arc::new(Semaphore::new(MAX_DISCONNECTS));
        Self(Arc::new(Shared { agent, class, log, replica, disconnects }))
    }

    pub(super) fn check_support(&self) -> Result<(), Error> {
        let log = self.0.replica.log();
        if !log.has(LogCapability::Cancellations) {
            return Err(Error::OldLevel);
        }
        if log.records_calls() { Ok(()) } else { Err(Error::NoCalls) }
    }

    /// Cancels the command with `identity`, and returns its position.
    pub(crate) async fn cancel(&self, identity: &Identity) -> Result<Position, Error> {
        self.check_support()?;
        within_timeout(async {
            let unfinished = self.unfinished();
            let position = match self.finished_at(identity).await? {
                Some(position) if unfinished.handlers.contains(&position) => position,
                Some(position) => return Err(Error::Finished(position)),
                None => self.attempts(identity, unfinished.next).await?.first().ok_or(Error::NotFound)?.0,
            };
            self.append(&[position]).await.map(|()| position)
        })
        .await
    }

    /// Cancels the unfinished commands with the key of `stop` that lie before `end`, and before any earlier attempt at `stop`.
    pub(super) async fn cancel_earlier(
        &self,
        stop: &Command,
        of_any_caller: bool,
        end: Position,
    ) -> Result<(), Error> {
        let key_of = |command: &Command| self.0.replica.log().key_and_concurrency(command).0;
        let Some(key) = key_of(stop) else { return Ok(()) };
        let may_cancel = |command: &Command| {
            of_any_caller || request_summary::caller(command) == request_summary::caller(stop)
        };
        let unfinished = self.unfinished();
        let start = unfinished.handlers.first().map_or(unfinished.next, |first| unfinished.next.min(*first));
        let mut selected = Vec::new();
        let mut is_past_stop = false;
        let visit = |entry: &Entry| match &entry.body {
            Body::Command(command) => {
                is_past_stop |= command.id == stop.id && command.source == stop.source;
                if !is_past_stop
                    && unfinished.contains(entry.position)
                    && may_cancel(command)
                    && key_of(command) == Some(key)
                {
                    selected.push(entry.position);
                }
            }
            body => {
                let canceled = Note::canceled(body, &self.0.class);
                selected.retain(|position| !canceled.contains(position));
            }
        };
        within_timeout(self.read(start, end, visit)).await?;
        within_timeout(self.append(&selected)).await
    }

    pub(super) fn guard(&self, client: Client, grace: Duration) -> DisconnectGuard {
        DisconnectGuard { canceler: self.clone(), grace, client: Some(client) }
    }

    /// Cancels the client's command, unless it is another caller's, or a retry has followed the client's own entry.
    async fn cancel_abandoned(&self, client: &Client) -> Result<(), Error> {
        let next = self.unfinished().next;
        if self.finished_at(&client.identity).await?.is_some() {
            return Ok(());
        }
        let attempts = self.attempts(&client.identity, next).await?;
        let own = attempts.iter().filter(|(at, caller)| *at >= client.entry_from && *caller == client.caller);
        match attempts.first() {
            Some((original, owner)) if *owner == client.caller && own.count() == 1 => {
                self.append(&[*original]).await
            }
            _ => Ok(()),
        }
    }

    fn unfinished(&self) -> Unfinished {
        // In this order, a command that responds meanwhile is in one of the two.
        let next = self.0.replica.with_progress(|progress| progress.next);
        Unfinished { next, handlers: self.0.replica.commands_with_open_calls() }
    }

    async fn finished_at(&self, identity: &Identity) -> Result<Option<Position>, Error> {
        let known = self.0.replica.known(identity).await;
        Ok(known.map_err(|error| Error::Unavailable(error.to_string()))?.map(|known| known.position))
    }

    /// The position and the caller of each entry with `identity`, from `start` on.
    async fn attempts(
        &self,
        identity: &Identity,
        start: Position,
    ) -> Result<Vec<(Position, Option<Bytes>)>, Error> {
        let mut found = Vec::new();
        let visit = |entry: &Entry| {
            if let Body::Command(command) = &entry.body
                && command.id.as_ref() == Some(&identity.id)
                && command.source.iter().all(|source| *source == identity.source)
            {
                found.push((entry.position, request_summary::caller(command).cloned()));
            }
        };
        self.read(start, self.0.log.confirmed_head().await?, visit).await?;
        Ok(found)
    }

    async fn read(&self, start: Position, end: Position, mut visit: impl FnMut(&Entry)) -> Result<(), Error> {
        let mut follower = Follower::new(start);
        while follower.position() < end {
            let batch = follower.next(&*self.0.log, READ_WAIT).await?;
            for stored in batch.entries.iter().take_while(|stored| stored.entry.position < end) {
                visit(&stored.entry);
            }
        }
        Ok(())
    }

    /// A repeated note is harmless.
    async fn append(&self, commands: &[Position]) -> Result<(), Error> {
        let Shared { agent, class, log, .. } = &*self.0;
        for commands in commands.chunks(NOTE_COMMANDS) {
            let content = Content::Cancel(commands.to_vec());
            let entry = Note { agent: agent.clone(), class: class.clone(), content }.entry();
            while let Err(error) = log.append(&entry).await {
                if !error.retryable() {
                    return Err(error.into());
                }
                sleep(RETRY_DELAY).await;
            }
            tracing::info!(?commands, "canceled commands");
        }
        Ok(())
    }
}

impl DisconnectGuard {
    pub(super) fn set_entry(&mut self, position: Position) {
        if let Some(client) = &mut self.client {
            client.entry_from = position;
        }
    }

    pub(super) fn disarm(mut self) {
        self.client = None;
    }
}

impl Drop for DisconnectGuard {
    fn drop(&mut self) {
        let Some(client) = self.client.take() else { return };
        let Ok(permit) = Arc::clone(&self.canceler.0.disconnects).try_acquire_owned() else { return };
        // The replica's journal must close at a shutdown.
        let shared = Arc::downgrade(&self.canceler.0);
        let grace = self.grace;
        task::spawn(async move {
            sleep(grace).await;
            let Some(canceler) = shared.upgrade().map(Canceler) else { return };
            if let Err(error) = within_timeout(canceler.cancel_abandoned(&client)).await {
                tracing::warn!(%error, "cannot cancel a command whose client has left");
            }
            drop(permit);
        });
    }
}

async fn within_timeout<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late = |_| Error::Unavailable(format!("the log did not respond within {TIMEOUT:?}"));
    timeout(TIMEOUT, Box::pin(work)).await.map_err(late)?
}
