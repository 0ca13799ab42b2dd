//! The handlers that go on after their responses, according to the hook's [table](crate::hook::table).
//!
//! The checkpoint has passed their commands, but the application has not finished them. Barrier reads and snapshots wait
//! for them, and their recorded calls stay open. If one is cut short, the application must be rebuilt.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::Instant;

use super::closing::Closing;
use super::handlers::{self, ANY_KEY};
use crate::hook::table::{Record, Slot, Table};
use crate::protocol::note::EndedHandlers;
use crate::replica::ports::calls::{DeliveryCalls, MissingCall, RunningHandler};

mod failed;
#[cfg(test)]
mod tests;

use failed::FailedHandlers;

const CALLS_INTERRUPTED: &str = "the sidecar restarted while a handler could make recorded calls";

impl RunningHandler for Slot {
    fn has_ended(&self) -> bool {
        self.is_marked_ended()
    }
}

#[derive(Debug)]
pub(crate) struct Handler {
    pub(crate) position: Position,
    pub(crate) record: Record,
    responded: Instant,
    /// Its response was not an error.
    is_accepted: bool,
    calls: Option<Box<dyn DeliveryCalls>>,
    slot: Arc<Slot>,
    /// Saves reading the slot again.
    was_seen_ended: Cell<bool>,
}

impl Handler {
    pub(crate) fn age(&self) -> Duration {
        self.responded.elapsed()
    }

    /// When it last waited for a recorded call.
    pub(crate) fn last_wait(&self) -> Option<Instant> {
        self.calls.as_ref()?.last_wait()
    }

    /// A handler is not late while it waits for a recorded call.
    pub(crate) fn is_overdue(&self, limit: Duration) -> bool {
        self.age() >= limit && self.last_wait().is_none_or(|wait| wait.elapsed() >= limit)
    }

    /// Whether a request with this [key](handlers::key_field) must wait for it.
    pub(crate) fn blocks(&self, key: &str) -> bool {
        key == ANY_KEY || self.record.key == ANY_KEY || self.record.key == key
    }

    fn has_ended(&self) -> bool {
        self.was_seen_ended.set(self.was_seen_ended.get() || self.slot.is_marked_ended());
        self.was_seen_ended.get()
    }
}

/// A call of an ended handler, which the command did not make when it was first applied.
#[derive(Debug)]
pub(crate) struct UnrecordedCall {
    pub(crate) position: Position,
    pub(crate) request: String,
    pub(crate) call: String,
}

/// Too many handlers are running for another to start.
#[derive(Debug)]
pub(crate) struct Full;

#[derive(Debug, Default)]
pub(crate) struct Lingering {
    table: Option<Arc<Table>>,
    /// Oldest first. Some may have ended since the last [`Self::reap`].
    handlers: Vec<Handler>,
    pub(crate) failed: FailedHandlers,
    pub(crate) closing: Closing,
    /// Why the application lacks a handler's work.
    pub(crate) lost: Option<String>,
    pub(crate) unrecorded_call: Option<UnrecordedCall>,
    /// Set by [`Self::reset`], until the reports about the previous application are withdrawn.
    pub(crate) was_reset: bool,
}

impl Lingering {
    /// Takes over the handlers that the previous sidecar process left in `table`.
    pub(crate) fn resume(table: Arc<Table>) -> Self {
        let slots: Vec<_> = std::iter::from_fn(|| table.reserve()).collect();
        let mut resumed = Self { table: Some(table), ..Self::default() };
        for slot in slots {
            if slot.has_open_calls() {
                resumed.lost = Some(CALLS_INTERRUPTED.into());
            }
            if let Some(record) = slot.running()
                && let Some(position) = handlers::position(&record.label)
            {
                resumed.add(position, slot, record, false, None);
            }
        }
        resumed
    }

    /// Starts over with an empty application.
    pub(crate) fn reset(&mut self) {
        *self = Self { table: self.table.take(), was_reset: true, ..Self::default() };
        if let Some(table) = &self.table {
            table.erase();
        }
    }

    /// The slot for a new handler, if there is a table. Handlers that are overdue after `limit` make room.
    ///
    /// As many handlers may have open calls as `commands` may overlap. Each holds its responses in memory, and needs a
    /// connection to the local API.
    pub(crate) fn reserve(&mut self, limit: Duration, commands: usize) -> Result<Option<Slot>, Full> {
        let Some(table) = self.table.clone() else { return Ok(None) };
        if self.failed.is_full() {
            return Err(Full);
        }
        table.grow(commands);
        if self.handlers.len() >= commands {
            self.reap();
            if self.calling().filter(|handler| !handler.is_overdue(limit)).count() >= commands {
                return Err(Full);
            }
        }
        if let Some(slot) = table.reserve() {
            return Ok(Some(slot));
        }
        self.handlers.iter().find(|handler| handler.is_overdue(limit)).ok_or(Full)?.slot.close();
        self.reap();
        table.reserve().map(Some).ok_or(Full)
    }

    /// Adds a handler that has just responded, and keeps its `calls` open.
    pub(crate) fn add(
        &mut self,
        position: Position,
        slot: Slot,
        record: Record,
        is_accepted: bool,
        calls: Option<Box<dyn DeliveryCalls>>,
    ) {
        let slot = Arc::new(slot);
        if let Some(calls) = &calls {
            slot.mark_open_calls();
            calls.extend(slot.clone());
        }
        self.handlers.push(Handler {
            position,
            record,
            responded: Instant::now(),
            is_accepted,
            calls,
            slot,
            was_seen_ended: Cell::new(false),
        });
    }

    /// Removes the handlers that have ended, and ends their calls.
    pub(crate) fn reap(&mut self) {
        for handler in self.handlers.extract_if(.., |handler| handler.has_ended()) {
            let Some(calls) = &handler.calls else { continue };
            let position = handler.position;
            calls.close();
            calls.finish();
            calls.end_attempt(true);
            match calls.take_missing() {
                Some(MissingCall::Lost(why)) => {
                    self.lost = Some(why.into());
                    continue;
                }
                Some(MissingCall::NotRecorded { call }) => {
                    let request = handlers::request(&handler.record.label).unwrap_or_default();
                    self.unrecorded_call.get_or_insert(UnrecordedCall { position, request, call });
                }
                None => {}
            }
            // Frameworks also make error responses from exceptions. The history shows whether other agents had those.
            if handler.is_accepted
                && handler.slot.failed().is_some()
                && let Some(watch) = calls.watch()
            {
                self.failed.add(position, handler.record.label.clone(), Arc::clone(&handler.slot), watch);
                continue;
            }
            handler.slot.close();
            self.closing.end(position, handler.age());
        }
        for command in self.failed.release() {
            self.closing.end(command, Duration::ZERO);
        }
    }

    /// The worker `process` is known to be gone.
    pub(crate) fn process_ended(&mut self, process: &str) {
        if let Some(handler) = self.find(|handler| handler.record.process == process) {
            let request = handlers::describe(&handler.record.label);
            self.lost = Some(format!("a worker process ended within the handler of {request}"));
        }
    }

    /// The oldest of these handlers that is running now.
    pub(crate) fn find(&self, is_wanted: impl Fn(&Handler) -> bool) -> Option<&Handler> {
        self.handlers.iter().find(|handler| is_wanted(handler) && !handler.has_ended())
    }

    /// The handlers that were running at the last [`Self::reap`].
    pub(crate) fn handlers(&self) -> &[Handler] {
        &self.handlers
    }

    /// Those of them whose calls are open.
    pub(crate) fn calling(&self) -> impl Iterator<Item = &Handler> {
        self.handlers.iter().filter(|handler| handler.calls.is_some())
    }

    /// The commands whose calls this agent must not close.
    fn unfinished(&self) -> impl Iterator<Item = Position> {
        self.calling().map(|handler| handler.position).chain(self.failed.commands())
    }

    /// The commands about whose calls the log will have more.
    pub(crate) fn open_calls(&self) -> BTreeSet<Position> {
        self.unfinished().chain(self.closing.imminent()).collect()
    }

    /// See [`Closing::due`].
    pub(crate) fn due_note(
        &self,
        next: Position,
        delay: Duration,
        is_draining: bool,
    ) -> Option<EndedHandlers> {
        if self.lost.is_some() {
            return None;
        }
        self.closing.due(next, self.unfinished().collect(), delay, is_draining)
    }
}
