//! Reports entries to the snapshot scheduler, which follows the rounds and decides when a snapshot is due.

use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::snapshot::Step;
use tokio::time::Instant;

use crate::protocol::erasure::Erasure;
use crate::protocol::note::Note;
use crate::replica::core::applied::Applied;
use crate::replica::journal::Error;
use crate::replica::ports::observer::{Observer, Reset};
use crate::snapshot::Snapshots;
use crate::snapshot::observe::Task;

#[derive(Debug, Default)]
pub(crate) struct SnapshotRounds {
    snapshots: Option<Snapshots>,
    /// What the round that the last entry started requires of this replica.
    pub(super) task: Option<Task>,
    delivery_started: Option<Instant>,
    /// The furthest of the commands that overlap, until it is applied.
    last_overlapping: Option<Position>,
    erasure: Option<Erasure>,
}

impl SnapshotRounds {
    pub(super) fn new(snapshots: Option<Snapshots>) -> Self {
        Self { snapshots, ..Self::default() }
    }

    /// The delivery time that no command before `position` has accounted for. Time that commands share counts once.
    fn take_delivery_time(&mut self, position: Position) -> Duration {
        self.last_overlapping.take_if(|last| *last <= position);
        let started =
            std::mem::replace(&mut self.delivery_started, self.last_overlapping.map(|_| Instant::now()));
        started.map(|started| started.elapsed()).unwrap_or_default()
    }
}

impl Observer for SnapshotRounds {
    fn delivering(&mut self) {
        if self.last_overlapping.is_none() {
            self.delivery_started = Some(Instant::now());
        }
    }

    fn overlapping(&mut self, last: Position) {
        self.last_overlapping = Some(last);
    }

    fn applied(
        &mut self,
        Applied { entry, note, is_overtaken, .. }: &Applied,
        is_live: bool,
    ) -> Result<(), Error> {
        let took = entry.command().map_or(Duration::ZERO, |_| self.take_delivery_time(entry.position()));
        let Some(snapshots) = &self.snapshots else { return Ok(()) };
        if let Some(erasure) = entry.erasure(self.erasure) {
            self.erasure = Some(erasure);
            snapshots.observe_erasure(erasure);
        }
        match entry.body() {
            Body::Command(record) if record.is_subscription_record() => {
                snapshots.count_bytes(record.payload.len())
            }
            Body::Command(command) => snapshots.count(command.payload.len(), took),
            body if Note::is_in(body) => {
                if let Some(note) = note {
                    snapshots.count_bytes(entry.removed_bytes);
                    snapshots.observe_note(note, entry.log_time, is_live);
                }
            }
            Body::Void(_) | Body::Control(Control::Barrier(_)) => snapshots.count(0, took),
            Body::Control(Control::Snapshot(step)) => {
                // An agent that is catching up takes part in rounds that began after it started.
                let is_postponed = *is_overtaken && matches!(step.step, Step::Start { .. });
                self.task =
                    snapshots.observe(entry.position(), entry.log_time, step, is_live && !is_postponed);
            }
            Body::Control(Control::Settings(_) | Control::Unknown { .. }) => {}
        }
        Ok(())
    }

    fn reset(&mut self, reset: Reset<'_>) {
        self.delivery_started = None;
        self.last_overlapping = None;
        self.erasure = reset.current().and_then(|current| current.checkpoint.erasure);
        if let Some(snapshots) = &self.snapshots {
            snapshots.set_applied_erasure(self.erasure);
        }
        if let (Some(snapshots), Reset::Empty | Reset::Restored(_)) = (&self.snapshots, reset) {
            snapshots.restarts_from(reset.current().and_then(|current| current.checkpoint.position()));
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn overlapping_deliveries_count_their_time_once_and_idle_time_not_at_all() {
        let mut rounds = SnapshotRounds::default();
        let second = Duration::from_secs(1);
        for positions in [[1, 2], [3, 4]].map(|pair| pair.map(Position)) {
            for position in positions {
                rounds.delivering();
                rounds.overlapping(position);
                advance(second).await;
            }
            assert_eq!(rounds.take_delivery_time(positions[0]), 2 * second);
            advance(second).await;
            assert_eq!(rounds.take_delivery_time(positions[1]), second);
            advance(60 * second).await;
        }
    }
}
