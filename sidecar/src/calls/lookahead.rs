//! Keeps the ledger up to date. A call's notes lie ahead of the command in delivery, so this has its own reader.
//!
//! It reads only while a call is waiting, and stops at the command's outcome, which bounds the ledger's size.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::position::Position;
use tokio::sync::{Mutex, watch};
use tokio::time::sleep;

use super::ledger::{Ledger, Responses};
use crate::log::note::{Content, Note};
use crate::log::{self, Log, Reader};

const READ_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Reading this many entries to reach a command is cheaper than opening a new Kafka consumer there.
const MAX_GAP: u64 = 2000;

#[derive(Debug)]
pub(crate) struct Lookahead {
    log: Arc<dyn Log>,
    class: String,
    pub(super) ledger: watch::Sender<Ledger>,
    /// The reader and its next position. The waiting call that holds the lock reads for all of them.
    reader: Mutex<Option<(Box<dyn Reader>, Position)>>,
}

impl Lookahead {
    pub(crate) fn new(log: Arc<dyn Log>, class: String) -> Self {
        Self { log, class, ledger: watch::Sender::new(Ledger::new(Position(0))), reader: Mutex::default() }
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

    /// All responses of a command that has been applied. `None` if that part of the log is gone.
    pub(crate) async fn responses(&self, command: Position) -> Option<Responses> {
        self.read_until(command, |ledger| ledger.responses(command)).await
    }

    /// Waits until the log says whether the command's outcome is an aborted response, and returns its status if so.
    /// `None` if that part of the log is gone.
    pub(crate) async fn aborted_status(&self, command: Position) -> Option<Option<u16>> {
        self.read_until(command, |ledger| ledger.aborted_status(command)).await
    }

    /// Reads the entries after `command` until `find` returns a value. `None` if they are gone.
    pub(super) async fn read_until<T>(
        &self,
        command: Position,
        find: impl Fn(&Ledger) -> Option<T>,
    ) -> Option<T> {
        self.seek(command);
        let mut changes = self.ledger.subscribe();
        loop {
            let found = find(&changes.borrow_and_update());
            if found.is_some() {
                return found;
            }
            let read = tokio::select! {
                biased;
                _ = changes.changed() => continue,
                read = self.read(command) => read,
            };
            match read {
                Ok(()) => {}
                Err(log::Error::Trimmed { earliest, .. }) if earliest > command.next() => return None,
                Err(log::Error::Trimmed { .. }) => _ = self.ledger.send_replace(Ledger::new(command)),
                Err(error) => {
                    tracing::debug!(%error, position = %command, "cannot read ahead in the log");
                    if !error.retryable() {
                        self.ledger.send_replace(Ledger::new(command));
                    }
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn seek(&self, command: Position) {
        self.ledger.send_if_modified(|ledger| {
            let is_elsewhere = ledger.first != command;
            if (ledger.first.0..ledger.next.0.saturating_add(MAX_GAP)).contains(&command.0) {
                ledger.advance(command);
            } else {
                *ledger = Ledger::new(command);
            }
            is_elsewhere
        });
    }

    /// Adds one batch to the ledger. Cancel safe.
    async fn read(&self, command: Position) -> Result<(), log::Error> {
        let mut slot = self.reader.lock().await;
        let from = self.ledger.borrow().next;
        // A new reader returns at once, so that a call at the log's end is claimed without delay.
        let (wait, (reader, next)) = match slot.take().filter(|(_, next)| *next == from) {
            Some(open) => (READ_TIMEOUT, slot.insert(open)),
            None => {
                self.ledger.send_if_modified(|ledger| {
                    ledger.next = ledger.next.max(command.next());
                    false
                });
                let from = from.max(command.next());
                (Duration::ZERO, slot.insert((self.log.read(from).await?, from)))
            }
        };
        let from = *next;
        let batch = match reader.next(wait).await {
            Ok(batch) => batch,
            Err(error) => {
                *slot = None;
                return Err(error);
            }
        };
        *next = batch.next.max(from);
        self.ledger.send_if_modified(|ledger| {
            let is_continued = ledger.next == from;
            if is_continued {
                batch.entries.iter().for_each(|stored| ledger.observe(&stored.entry, &self.class));
                (ledger.next, ledger.is_at_end) = (*next, batch.end.is_some_and(|end| *next >= end));
            }
            is_continued
        });
        Ok(())
    }
}
