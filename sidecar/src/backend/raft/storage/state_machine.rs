//! A minimal Raft state machine that tracks the last applied index, the membership and mirror progress.
//!
//! It does not execute commands. Each replica reads them from the log at its own pace.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use futures::{Stream, TryStreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};

use super::log_store::Store;
use crate::backend::raft::codec::{self, Kind};
use crate::backend::raft::types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};

/// Maximum number of entries recorded as applied in one step. After a restore, the whole log is applied in
/// one call.
const APPLY_BATCH: usize = 1024;

/// The openraft node type for this state machine.
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The last entry that the next snapshot covers. If unset, the snapshot covers all applied entries.
#[derive(Clone, Debug, Default)]
pub struct SnapshotBound(Arc<Mutex<Option<LogId>>>);

impl SnapshotBound {
    /// Sets or clears the bound.
    pub fn set(&self, upto: Option<LogId>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = upto;
    }

    fn get(&self) -> Option<LogId> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The state machine, which marks committed entries as applied.
#[derive(Debug)]
pub struct StateMachine {
    store: Store,
    upto: SnapshotBound,
}

impl StateMachine {
    /// Creates a state machine that resumes from the store's applied state.
    #[must_use]
    pub fn new(store: Store, upto: SnapshotBound) -> Self {
        Self { store, upto }
    }

    fn note(&self, passed: AppliedBatch) {
        let AppliedBatch { count, last, membership, sealed, responders } = passed;
        if count > 0 {
            self.store.set_applied(last, membership, sealed);
        }
        // Respond last, so that a caller can read the entry that it appended.
        responders.into_iter().for_each(|responder| responder.send(()));
    }
}

/// Applied entries that are not yet recorded in the store.
#[derive(Default)]
struct AppliedBatch {
    count: usize,
    last: Option<LogId>,
    membership: Option<StoredMembership>,
    sealed: Vec<(u64, Kind)>,
    responders: Vec<ApplyResponder<TypeConfig>>,
}

impl AppliedBatch {
    /// Adds an entry. With `all`, plain records are tracked in addition to mirror entries.
    fn take(&mut self, entry: Entry, all: bool) {
        self.count += 1;
        self.last = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Membership(membership) => {
                self.membership = Some(StoredMembership::new(self.last, membership));
            }
            EntryPayload::Normal(proposal) => match codec::kind(&proposal.record) {
                Ok(Kind::Record) if !all => {}
                Ok(kind) => self.sealed.push((entry.log_id.index(), kind)),
                // Treat it as a gap here. Readers get the decoding error.
                Err(_) => {}
            },
            EntryPayload::Blank => {}
        }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = ();
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok(self.store.applied())
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (mut passed, all) = (AppliedBatch::default(), self.store.waits());
        while let Some((entry, responder)) = entries.try_next().await? {
            passed.take(entry, all);
            passed.responders.extend(responder);
            if passed.count >= APPLY_BATCH {
                self.note(std::mem::take(&mut passed));
            }
        }
        self.note(passed);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { store: self.store.clone(), upto: self.upto.get() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, (): ()) -> io::Result<()> {
        self.store.set_snapshot(meta.clone()).await?;
        self.store.set_applied(meta.last_log_id, Some(meta.last_membership.clone()), Vec::new());
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.store.snapshot().map(|meta| Snapshot { meta, snapshot: () }))
    }
}

/// Builds a metadata-only snapshot, which just marks where the retained log starts.
#[derive(Debug)]
pub struct Builder {
    store: Store,
    upto: Option<LogId>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (applied, newest) = self.store.applied();
        let (last, membership) = match self.upto.filter(|upto| Some(*upto) < applied) {
            None => (applied, Some(newest)),
            Some(upto) => (Some(upto), self.store.membership_at(upto).await?),
        };
        let last_membership =
            membership.ok_or_else(|| io::Error::other("the membership at the snapshot index is unknown"))?;
        let meta = SnapshotMeta { last_log_id: last, last_membership };
        self.store.set_snapshot(meta.clone()).await?;
        Ok(Snapshot { meta, snapshot: () })
    }
}
