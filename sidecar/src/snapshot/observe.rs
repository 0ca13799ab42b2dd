//! What the apply loop reports about the entries that it processes.

use decree_wire::document::snapshots::Source;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use decree_wire::snapshot::{SnapshotEntry, Step};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::capture::Capture;
use super::error::Error;
use super::rounds::{Duty, Rounds};
use super::{Snapshots, lock};

impl Snapshots {
    /// Counts a command or read barrier toward the next snapshot.
    pub(crate) fn count(&self, payload_bytes: usize) {
        let unsaved = &mut lock(&self.0.rounds).unsaved;
        unsaved.commands += 1;
        unsaved.bytes += payload_bytes as u64;
    }

    /// Processes a snapshot entry. `digest` is the replica's digest there, or `None` during a replay.
    ///
    /// Returns a sender if the replica must capture its state before it processes the next entry.
    pub(crate) fn observe(
        &self,
        position: Position,
        SnapshotEntry { class, agent, step }: &SnapshotEntry,
        digest: Option<String>,
    ) -> Option<oneshot::Sender<Result<Capture, Error>>> {
        let is_own_class = self.active()?.settings.class == *class;
        if let Step::End { round, saved: true } = step {
            self.0.saved.send_replace(Some(*round));
            self.0.stale.notify_one();
            if is_own_class && digest.is_some() {
                self.report(reason::SNAPSHOT_FAILED, None);
            }
        }
        if !is_own_class {
            return None;
        }
        let duty = lock(&self.0.rounds).observe(position, agent, step, Instant::now());
        if matches!(duty, Duty::Vote | Duty::Capture) && digest.is_some() {
            self.0.vote.send_replace(digest.clone().map(|digest| (position, digest)));
        }
        // Dropping the request tells its owner that it has lost.
        let request =
            matches!(duty, Duty::Capture | Duty::StandDown).then(|| lock(&self.0.request).take())??;
        let (sender, receiver) = oneshot::channel();
        (duty == Duty::Capture && digest.is_some() && request.send((position, receiver)).is_ok())
            .then_some(sender)
    }

    /// Records that the replica starts over, from the snapshot at `position` or else from the log's start.
    pub(crate) fn restarts_from(&self, position: Option<Position>) {
        *lock(&self.0.rounds) = Rounds::anchored_at(position);
        *lock(&self.0.request) = None;
        *lock(&self.0.restored) = position;
    }

    /// The position from which the journal must remember which commands it delivered, even beyond the
    /// deduplication window. `None` unless this class's snapshots consist of commands.
    pub(crate) fn history_needed_from(&self) -> Option<Position> {
        let active = self.0.active.borrow();
        let settings = &active.as_ref()?.settings;
        if matches!(
            settings.configured.sources.get(&settings.class),
            Some(Source::Http { .. } | Source::Volume {})
        ) {
            return None;
        }
        let catalog = self.0.catalog.borrow();
        let oldest = catalog.as_ref().and_then(|catalog| catalog.of(&settings.class).next());
        Some(oldest.map_or(Position(0), |oldest| oldest.id.position))
    }
}
