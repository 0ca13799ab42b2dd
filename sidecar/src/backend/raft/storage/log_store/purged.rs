//! The store's Raft snapshot: where the retained log starts, and the effect of the entries before that.

use super::Store;
use super::error::Error;
use super::writer::Write;
use crate::backend::raft::storage::prefix::Prefix;
use crate::backend::raft::types::{LogId, SnapshotMeta};

/// The number of received snapshots that may be waiting to be installed.
const MAX_OFFERS: usize = 8;

impl Store {
    /// Returns the snapshot metadata, if there is a snapshot.
    pub fn snapshot(&self) -> Option<SnapshotMeta> {
        self.shared.state().snapshot.clone()
    }

    pub(crate) async fn save_snapshot(&self, meta: SnapshotMeta, prefix: Prefix) -> Result<(), Error> {
        self.shared.update(|state| {
            state.snapshot = Some(meta.clone());
            state.prefix = prefix.clone();
        });
        self.write(|done| Write::Snapshot(Box::new((meta, prefix)), done)).await
    }

    /// Returns the snapshot's last entry and its content.
    pub(crate) fn purged_prefix(&self) -> Option<(LogId, Prefix)> {
        let state = self.shared.state();
        Some((state.snapshot.as_ref()?.last_log_id?, state.prefix.clone()))
    }

    /// Keeps the content of a snapshot from the leader until openraft installs it.
    pub(crate) fn offer_prefix(&self, last: Option<LogId>, prefix: Prefix) {
        let offers = &mut self.shared.state().offers;
        offers.insert(last, prefix);
        if offers.len() > MAX_OFFERS {
            offers.pop_first();
        }
    }

    /// Returns the content of the stored or offered snapshot that ends at `last`.
    pub(crate) fn prefix_at(&self, last: Option<LogId>) -> Option<Prefix> {
        let state = self.shared.state();
        let current =
            state.snapshot.as_ref().filter(|snapshot| snapshot.last_log_id == last).map(|_| &state.prefix);
        current.or(state.offers.get(&last)).cloned()
    }

    /// Records the entries up to an installed snapshot as applied.
    pub(crate) fn skip_to(&self, meta: &SnapshotMeta, prefix: Prefix) {
        self.shared.update(|state| {
            state.apply(meta.last_log_id);
            state.membership = meta.last_membership.clone();
            state.topics = prefix.topics;
            state.membership_changes += 1;
            state.topic_changes += 1;
            // Only published entries are ever purged.
            if let Some(unpublished) = &mut state.unpublished {
                unpublished.clear();
            }
        });
    }
}
