//! The handlers that have ended with an exception after their responses. No I/O.
//!
//! The first agent whose handler ends closes the command's calls for all. An exception may be this pod's alone, though,
//! and the others then still need those calls. This agent therefore leaves them open until another one closes them, or
//! the log shows no work on them for [`SILENCE`]. That limit closes the calls of a handler that has failed in every pod.
//!
//! A pod whose handlers fail at once runs ahead of the others. Work on an earlier failed command therefore also keeps
//! the later ones open.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;
use tokio::time::Instant;

use crate::hook::table::Slot;
use crate::replica::ports::calls::{CallActivity, CallWatch};
use crate::replica::state::handlers;

/// It exceeds the takeover of a call, and is well below the time for which snapshots and exports wait for open calls.
pub(super) const SILENCE: Duration = Duration::from_secs(10);
/// Limit on the failed handlers that are followed.
pub(super) const MAX_FAILED: usize = 1024;

#[derive(Debug)]
struct Failed {
    label: String,
    watch: Arc<dyn CallWatch>,
    seen: CallActivity,
    /// When it failed, or when it or an earlier one last got a new note.
    active_at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct FailedHandlers {
    commands: BTreeMap<Position, Failed>,
    /// The slot of the last one stays open while any is followed. A sidecar that restarts meanwhile then rebuilds the
    /// application, and does not close their calls.
    slot: Option<Arc<Slot>>,
    /// Shows that this replica differs from the others.
    pub(crate) missed_call: Option<Trouble>,
}

impl FailedHandlers {
    pub(super) fn add(
        &mut self,
        command: Position,
        label: String,
        slot: Arc<Slot>,
        watch: Arc<dyn CallWatch>,
    ) {
        let failed = Failed { label, watch, seen: CallActivity::default(), active_at: Instant::now() };
        self.commands.insert(command, failed);
        if let Some(previous) = self.slot.replace(slot) {
            previous.close();
        }
    }

    /// Removes the commands whose calls need not stay open any longer, and returns them.
    pub(super) fn release(&mut self) -> Vec<Position> {
        let now = Instant::now();
        let mut released = Vec::new();
        let mut is_active = false;
        for (command, failed) in &mut self.commands {
            let activity = failed.watch.activity();
            is_active |= activity.last_note != failed.seen.last_note;
            if is_active {
                failed.active_at = now;
            }
            if activity.has_missed_call && !failed.seen.has_missed_call {
                self.missed_call.get_or_insert_with(|| missed_call(&failed.label));
            }
            failed.seen = activity;
            if activity.is_closed || now - failed.active_at >= SILENCE {
                released.push(*command);
            }
        }
        for command in &released {
            self.commands.remove(command);
        }
        while self.commands.len() > MAX_FAILED && !self.is_full() {
            released.extend(self.commands.pop_first().map(|(command, _)| command));
        }
        if self.commands.is_empty()
            && let Some(slot) = self.slot.take()
        {
            slot.close();
        }
        released
    }

    /// Whether this replica must wait for the others. Without a sign that they do better, the oldest command makes room
    /// instead, so that a handler which always fails does not slow its class.
    pub(super) fn is_full(&self) -> bool {
        self.commands.len() >= MAX_FAILED && self.commands.values().any(|failed| failed.seen.has_missed_call)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    pub(super) fn commands(&self) -> impl Iterator<Item = Position> {
        self.commands.keys().copied()
    }

    /// The watch through which to read the log, if any needs that.
    pub(crate) fn oldest_open(&self) -> Option<Arc<dyn CallWatch>> {
        self.commands.values().map(|failed| &failed.watch).find(|watch| !watch.activity().is_closed).cloned()
    }
}

fn missed_call(label: &str) -> Trouble {
    let message = format!(
        "The handler of {} failed after its response, and did not make a recorded call that another replica made. Find \
         the exception in the application's log. Then restart the application, which rebuilds it.",
        handlers::describe(label)
    );
    Trouble { reason: reason::NOT_DETERMINISTIC.into(), message }
}
