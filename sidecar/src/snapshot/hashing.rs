//! What the replica tells the snapshot scheduler about its state checks and their pacing.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::pacing::Paced;
use decree_wire::position::Position;

use super::Snapshots;
use super::kept::Pinning;

/// While this exists, the replica counts as hashing its state.
#[derive(Debug)]
pub(crate) struct HashingGuard {
    _round: Arc<Option<Position>>,
}

impl Snapshots {
    /// Postpones this agent's next round, which would pause commands until the hash is done. If the hash is for the vote
    /// in `round`, this also keeps the round's winner waiting.
    pub(crate) fn begin_hashing(&self, round: Option<Position>) -> HashingGuard {
        let round = Arc::new(round);
        *self.0.hashing.lock() = Arc::downgrade(&round);
        self.0.hashing_began.notify_one();
        HashingGuard { _round: round }
    }

    pub(super) fn is_hashing(&self) -> bool {
        self.0.hashing.lock().strong_count() > 0
    }

    /// The round for which this agent is still computing its vote.
    pub(super) fn hashing_round(&self) -> Option<Position> {
        *self.0.hashing.lock().upgrade()?
    }

    /// Abandons this agent's unconfirmed snapshot if that holds the kept copy. A replica that waits for the copy cannot read
    /// the votes that would release it.
    pub(crate) fn reclaim_kept_copy(&self) {
        if self.kept().is_ok_and(|kept| kept.is_busy()) {
            self.0.preempted.notify_waiters();
        }
    }

    /// Which of the application's databases may be pinned, if any.
    pub(crate) fn pinning(&self) -> Option<Pinning> {
        self.active()?.settings.pinning
    }

    /// Records how long commands waited while this agent captured its state at `position`.
    pub(crate) fn set_pause(&self, position: Position, pause: Duration) {
        *self.0.pause.lock() = Some((position, pause));
    }

    /// Sets the intervals on which the class has agreed.
    pub(crate) fn set_paced(&self, paced: Paced) {
        *self.0.paced.lock() = paced;
    }

    /// The intervals that pacing has lengthened.
    pub(crate) fn paced(&self) -> Paced {
        let mut paced = *self.0.paced.lock();
        paced.snapshot_ms = paced.snapshot_ms.and_then(|agreed| self.active()?.settings.spacing_ms(agreed));
        paced
    }
}
