//! Reports entries to the snapshot scheduler, which follows the rounds and decides when a snapshot is due.

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use tokio::time::Instant;

use crate::log::note::Note;
use crate::replica::core::applied::Applied;
use crate::replica::journal::Error;
use crate::replica::observer::{Observer, Reset};
use crate::replica::snapshot::SnapshotAccess;
use crate::snapshot::observe::Task;

#[derive(Debug, Default)]
pub(crate) struct SnapshotRounds {
    pub(crate) access: Option<SnapshotAccess>,
    /// What the round that the last entry started requires of this replica.
    pub(crate) task: Option<Task>,
    delivery_started: Option<Instant>,
}

impl SnapshotRounds {
    /// The position from which the next snapshot needs to know what was delivered, even beyond the window.
    pub(crate) fn history_needed_from(&self) -> Option<Position> {
        self.access.as_ref()?.snapshots.history_needed_from()
    }
}

impl Observer for SnapshotRounds {
    fn delivering(&mut self) {
        self.delivery_started = Some(Instant::now());
    }

    fn applied(&mut self, Applied { entry, note, .. }: &Applied, is_live: bool) -> Result<(), Error> {
        let Some(SnapshotAccess { snapshots, .. }) = &self.access else { return Ok(()) };
        // The first entry of a batch accounts for all of it.
        let took = self.delivery_started.take().map(|started| started.elapsed()).unwrap_or_default();
        match entry.body() {
            Body::Command(command) => snapshots.count(command.payload.len(), took),
            body if Note::is_in(body) => {
                note.iter().for_each(|note| snapshots.observe_note(note, entry.log_time, is_live));
            }
            Body::Void(_) | Body::Control(Control::Barrier(_)) => snapshots.count(0, took),
            Body::Control(Control::Snapshot(step)) => {
                // An agent that is catching up takes part in rounds that began after it started.
                self.task = snapshots.observe((entry.position(), entry.log_time), step, is_live);
            }
            Body::Control(Control::Settings(_) | Control::Unknown { .. }) => {}
        }
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        self.delivery_started = None;
        if let (Some(access), Reset::Empty | Reset::Restored(_)) = (&self.access, reset) {
            access.snapshots.restarts_from(reset.current().and_then(|current| current.checkpoint.position()));
        }
    }
}
