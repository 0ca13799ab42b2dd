//! Snapshot rounds in a class with keys, where one command can hold the checkpoint back for minutes.
//!
//! A round needs a quiet point, so all keys wait for the longest command in flight. That wait counts toward the round's
//! [cost](crate::protocol::pacing::Cost).
//!
//! The round's votes and its end then follow the commands that have piled up. If they counted only at the checkpoint, the
//! round would wait for the longest of those too. Its lease would expire, and the next request would stop all keys again.
//! They are therefore passed on as soon as they are read.

use tokio::time::Instant;

use super::Driver;
use crate::replica::capture::Round;
use crate::replica::halt::Halt;

impl Driver<'_> {
    /// Call it after each step of the core.
    pub(super) fn measure_drain(&mut self) {
        // No client waits for a replay.
        if self.core.is_draining_for_snapshot() && self.context.state.reached() {
            self.round.draining_since.get_or_insert_with(Instant::now);
        } else if let Some(since) = self.round.draining_since.take() {
            self.round.waited += since.elapsed();
        }
    }

    /// Passes on what the entries beyond the checkpoint say about the open round, if there is one.
    pub(super) fn preview_round(&mut self) {
        let Some(access) = &self.context.snapshots else { return };
        if !self.core.has_keys() || !access.snapshots.has_unfinished_round() {
            return;
        }
        for entry in self.core.entries_from(self.round.next_preview) {
            access.snapshots.preview(entry.body(), &entry.role.class, entry.log_time);
            self.round.next_preview = entry.position().next();
        }
    }

    /// Does what the snapshot round at the replica's position requires, if anything.
    pub(super) async fn take_part_in_round(&mut self) -> Result<(), Halt> {
        let Some(task) = self.pipeline.observers.take_snapshot_task() else { return Ok(()) };
        let waited = std::mem::take(&mut self.round).waited;
        if let Some(round) = Round::at_checkpoint(self.context, self.pipeline) {
            round.take_part(task, waited, self.stop).await?;
        }
        Ok(())
    }
}
