//! The members that hold the group's snapshots, when there is no S3.
//!
//! Once the log is purged, a voter without them could outlive every member that has them, so it is not promoted.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::backend::raft::types::MemberId;

/// The leader's latest knowledge of who holds the snapshots. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct SnapshotHolders(Arc<(Mutex<Option<BTreeSet<MemberId>>>, Notify)>);

impl SnapshotHolders {
    /// `None` means that members need no snapshots of their own.
    pub(crate) fn set(&self, holders: Option<BTreeSet<MemberId>>) {
        *self.0.0.lock() = holders;
    }

    /// Whether the member may be promoted. If not, the members are asked again soon.
    pub(crate) fn admits(&self, member: MemberId) -> bool {
        let holders = self.0.0.lock();
        let admitted = holders.as_ref().is_none_or(|holders| holders.contains(&member));
        if !admitted {
            self.0.1.notify_one();
        }
        admitted
    }

    /// Waits until a promotion is refused.
    pub(crate) async fn promotion_refused(&self) {
        self.0.1.notified().await;
    }
}
