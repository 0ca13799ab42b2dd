//! Keeps the ledger up to date. The notes about a command lie ahead of it, so this has its own reader.
//!
//! It reads only while something is waiting. One waiter reads for all, and the others sleep until their records change.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use crate::log::follower::Follower;
use crate::log::{self, Log};
use crate::protocol::calls::ledger::Ledger;
use crate::protocol::calls::records::{CommandRecords, Responses};
use crate::protocol::calls::span::CallSpan;
use crate::protocol::note::{Content, Note, StreamStop};
use crate::replica::ports::calls::CallRecords;
use crate::util::buffer::BufferPool;

const READ_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Reading this many entries to reach a command is cheaper than opening a new Kafka consumer there.
const MAX_GAP: u64 = 2000;

#[derive(Debug)]
pub(crate) struct Lookahead {
    log: Arc<dyn Log>,
    class: String,
    pub(super) buffers: BufferPool,
    ledger: Arc<Mutex<Ledger>>,
    /// The log's end, if the last read reached it.
    end: watch::Sender<Option<Position>>,
    /// Interrupts a read, because the ledger needs earlier entries.
    rewound: Notify,
    follower: tokio::sync::Mutex<Follower>,
}

/// Keeps a command's records in the ledger.
#[derive(Debug)]
pub(super) struct PinnedRecords {
    ledger: Arc<Mutex<Ledger>>,
    command: Position,
    changed: Arc<Notify>,
}

impl PinnedRecords {
    pub(super) fn get<T>(&self, find: impl Fn(&CommandRecords) -> Option<T>) -> Option<T> {
        self.ledger.lock().records(self.command).and_then(find)
    }

    /// Waits until `find` returns a value. Something else must be reading the log.
    pub(super) async fn wait_for<T>(&self, find: impl Fn(&CommandRecords) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(found) = self.get(&find) {
                return found;
            }
            changed.await;
        }
    }
}

impl Drop for PinnedRecords {
    fn drop(&mut self) {
        self.ledger.lock().unpin(self.command);
    }
}

impl Lookahead {
    pub(crate) fn new(log: Arc<dyn Log>, class: String, buffers: BufferPool) -> Self {
        Self {
            log,
            class,
            ledger: Arc::new(Mutex::new(Ledger::new(buffers.clone()))),
            buffers,
            end: watch::Sender::new(None),
            rewound: Notify::new(),
            follower: tokio::sync::Mutex::default(),
        }
    }

    /// Another one for the same log and class, with its own reader.
    pub(super) fn independent(&self) -> Self {
        Self::new(Arc::clone(&self.log), self.class.clone(), self.buffers.clone())
    }

    pub(super) fn set_has_keys(&self, has_keys: bool) {
        self.ledger.lock().has_keys = has_keys;
    }

    pub(super) fn pin(&self, command: Position) -> PinnedRecords {
        let mut ledger = self.ledger.lock();
        let next = ledger.next;
        let changed = ledger.pin(command);
        if ledger.next < next {
            self.end.send_replace(None);
            self.rewound.notify_waiters();
        }
        PinnedRecords { ledger: Arc::clone(&self.ledger), command, changed }
    }

    /// Waits until the log has been read from `command` to its end. Something else must be reading it.
    pub(super) async fn reached_end(&self, command: Position) {
        // The sender outlives this call.
        let _ = self.end.subscribe().wait_for(|end| *end > Some(command)).await.is_ok();
    }

    pub(super) fn with_ledger<T>(&self, read: impl FnOnce(&Ledger) -> T) -> T {
        read(&self.ledger.lock())
    }

    pub(super) fn class(&self) -> &str {
        &self.class
    }

    /// Appends a note, and retries until it is committed.
    pub(super) async fn append(&self, agent: &str, content: Content) {
        let entry = Note { agent: agent.into(), class: self.class.clone(), content }.entry();
        while let Err(error) = self.log.append(&entry).await {
            // An unavailable log is reported elsewhere.
            tracing::debug!(%error, "cannot append a note about the command in delivery");
            sleep(RETRY_DELAY).await;
        }
    }

    /// Reads the entries after `command` until `find` returns a value. `None` if they are gone.
    pub(super) async fn read_until<T>(
        &self,
        command: Position,
        find: impl Fn(&CommandRecords) -> Option<T>,
    ) -> Option<T> {
        let pinned = self.pin(command);
        let find = |records: &CommandRecords| find(records).map(Some).or(records.is_trimmed.then_some(None));
        let mut follower = tokio::select! {
            biased;
            found = pinned.wait_for(find) => return found,
            follower = self.follower.lock() => follower,
        };
        loop {
            if let Some(found) = pinned.get(find) {
                return found;
            }
            let read = tokio::select! {
                biased;
                () = self.rewound.notified() => continue,
                read = self.read(&mut follower) => read,
            };
            let Err(error) = read else { continue };
            if let log::Error::Trimmed { asked, earliest } = error
                && asked < earliest
            {
                self.ledger.lock().skip_to(earliest);
                continue;
            }
            tracing::debug!(%error, position = %command, "cannot read ahead in the log");
            if !error.retryable() {
                self.end.send_replace(None);
                self.ledger.lock().restart();
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns the position to read next, and closes a reader that is elsewhere.
    fn seek(&self, follower: &mut Follower) -> Position {
        let mut ledger = self.ledger.lock();
        let needed = ledger.first_needed();
        let next = follower.position();
        if !follower.is_open() || next != ledger.next || needed.0 - next.0 > MAX_GAP {
            ledger.skip_to(needed);
            *follower = Follower::new(ledger.next);
        }
        ledger.next
    }

    /// Adds one batch to the ledger. Cancel safe.
    async fn read(&self, follower: &mut Follower) -> Result<(), log::Error> {
        let from = self.seek(follower);
        // A new reader returns at once, so that a call at the log's end is claimed without delay.
        let wait = if follower.is_open() { READ_TIMEOUT } else { Duration::ZERO };
        let batch = follower.next(&*self.log, wait).await?;
        let next = follower.position();
        let mut ledger = self.ledger.lock();
        if ledger.next == from {
            for stored in &batch.entries {
                ledger.observe(&stored.entry, &self.class);
            }
            ledger.next = next;
            ledger.wake(from);
            self.end.send_replace(batch.end.is_some_and(|end| next >= end).then_some(next));
        }
        Ok(())
    }
}

#[async_trait]
impl CallRecords for Lookahead {
    async fn responses(&self, command: Position, span: CallSpan) -> Option<Responses> {
        self.read_until(command, |records| records.responses(span)).await
    }

    async fn aborted_status(&self, command: Position) -> Option<Option<u16>> {
        self.read_until(command, CommandRecords::aborted_status).await
    }

    async fn stream_stop(&self, command: Position) -> Option<StreamStop> {
        // Only streams that overlap are worth a reader that stays open.
        let has_keys = self.ledger.lock().has_keys;
        let temporary = (!has_keys).then(|| self.independent());
        let find = |records: &CommandRecords| records.stream_stop;
        temporary.as_ref().unwrap_or(self).read_until(command, find).await.flatten()
    }
}
