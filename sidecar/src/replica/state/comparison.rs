//! Publishes what is compared across agents besides the digest, and the warnings about the application.

use decree_wire::comparison::StateHash;
use decree_wire::heartbeat::{Trouble, reason};
use parking_lot::MutexGuard;

use super::{ReplicaState, set};
use crate::replica::history::History;
use crate::replica::recent::RecentResponses;

impl ReplicaState {
    pub(in super::super) fn recent(&self) -> MutexGuard<'_, RecentResponses> {
        self.recent.lock()
    }

    pub(in super::super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock()
    }

    pub(in super::super) fn has_contradiction(&self) -> bool {
        self.inner().contradiction.is_some()
    }

    pub(in super::super) fn set_contradiction(&self, contradiction: Option<Trouble>) {
        self.inner().contradiction = contradiction;
        self.refresh();
    }

    pub(in super::super) fn set_state_hash(&self, hash: Option<StateHash>) {
        self.progress.send_if_modified(|progress| set(&mut progress.state_hash, hash));
    }

    /// Adds a warning, unless there is one with the same reason.
    pub(in super::super) fn warn(&self, warning: Trouble) {
        self.progress.send_if_modified(|progress| {
            let is_new = progress.warnings.iter().all(|known| known.reason != warning.reason);
            if is_new {
                tracing::warn!(reason = warning.reason, "{}", warning.message);
                progress.warnings.push(warning);
            }
            is_new
        });
    }

    pub(in super::super) fn has_warning(&self, reason: &str) -> bool {
        self.progress.borrow().warnings.iter().any(|warning| warning.reason == reason)
    }

    pub(in super::super) fn clear_warning(&self, reason: &str) {
        self.progress.send_if_modified(|progress| {
            progress.warnings.extract_if(.., |warning| warning.reason == reason).count() > 0
        });
    }

    /// Clears the report of a replay that produced a different digest.
    pub(in super::super) fn clear_suspicion(&self) {
        self.progress.send_if_modified(|progress| progress.suspicion.take().is_some());
    }

    /// Drops the responses and the state of an earlier instance or digest generation.
    pub(super) fn clear_comparison(&self) {
        *self.recent() = RecentResponses::default();
        self.set_state_hash(None);
        self.clear_warning(reason::STATE_CHANGED);
    }

    /// Publishes the digest generation. Nothing from another generation is ever reported under it.
    pub(super) fn enter_generation(&self, generation: u64) {
        if self.progress.borrow().digest_generation == generation {
            return;
        }
        self.clear_comparison();
        self.progress.send_modify(|progress| {
            (progress.digest_generation, progress.digest, progress.compared) = (generation, None, None);
        });
    }
}
