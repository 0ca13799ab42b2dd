//! The leader's ingest and publish status, used for metrics, status reports and admitting proposals.

use std::sync::Arc;

use parking_lot::Mutex;

/// The status shared between the ingest task, the publish task and their observers. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct MirrorStatus(Arc<Mutex<State>>);

/// A copy of the status. It is empty on members other than the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// All entries before this index are on the decisions topic.
    pub published: Option<u64>,
    /// The number of proposals ingested from the proposals topic.
    pub taken: Option<u64>,
    /// Why publishing is stalled, if it is.
    pub stalled: Option<String>,
}

impl MirrorStatus {
    /// Returns the current status.
    pub fn get(&self) -> State {
        self.0.lock().clone()
    }

    /// Records publish progress and clears any stall. `None` means that this member stopped publishing.
    pub(crate) fn set_published(&self, index: Option<u64>) {
        let mut state = self.0.lock();
        state.published = index;
        state.stalled = None;
    }

    /// Records ingest progress. `None` means that this member stopped ingesting.
    pub(crate) fn set_ingested(&self, count: Option<u64>) {
        self.0.lock().taken = count;
    }

    /// Marks publishing as stalled until the next progress update.
    pub(crate) fn set_stalled(&self, why: String) {
        self.0.lock().stalled = Some(why);
    }
}
