//! A minimal Raft state machine that tracks the last applied index, the membership and mirror progress.
//!
//! It does not execute commands. Each replica reads them from the log at its own pace.
//!
//! A slow application therefore never delays consensus. Neither does a large state: a Raft snapshot has only the
//! membership and the effect of the purged entries, and replicas restore their class's snapshot separately.

use std::io;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use parking_lot::Mutex;

use super::log_store::{self, Store};
use super::prefix::Prefix;
use crate::backend::raft::codec::{self, Kind};
use crate::backend::raft::types::{Entry, LogId, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};

/// Maximum number of entries recorded as applied in one step. After a restore, the whole log is applied in
/// one call.
const APPLY_BATCH: usize = 1024;
/// Bytes per read while a snapshot is built.
const FOLD_BYTES: usize = 256 << 10;

/// The openraft node type for this state machine.
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// The last entry that the next snapshot covers. If unset, the snapshot covers all applied entries.
#[derive(Clone, Debug, Default)]
pub struct SnapshotBound(Arc<Mutex<Option<LogId>>>);

impl SnapshotBound {
    /// Sets or clears the bound.
    pub fn set(&self, bound: Option<LogId>) {
        *self.0.lock() = bound;
    }

    fn get(&self) -> Option<LogId> {
        *self.0.lock()
    }
}

/// The state machine, which marks committed entries as applied.
#[derive(Debug)]
pub struct StateMachine {
    store: Store,
    bound: SnapshotBound,
}

impl StateMachine {
    /// Creates a state machine that resumes from the store's applied state.
    pub fn new(store: Store, bound: SnapshotBound) -> Self {
        Self { store, bound }
    }

    fn record(&self, batch: AppliedBatch) {
        let AppliedBatch { count, last, membership, kinds, responders } = batch;
        if count > 0 {
            self.store.set_applied(last, membership, kinds);
        }
        // Respond last, so that a caller can read the entry that it appended.
        for responder in responders {
            responder.send(());
        }
    }
}

/// Applied entries that are not yet recorded in the store.
#[derive(Default)]
struct AppliedBatch {
    count: usize,
    last: Option<LogId>,
    membership: Option<StoredMembership>,
    kinds: Vec<(u64, Kind)>,
    responders: Vec<ApplyResponder<TypeConfig>>,
}

impl AppliedBatch {
    /// Adds an entry. With `track_records`, plain records are tracked in addition to mirror entries. A seal sets it.
    fn push(&mut self, entry: Entry, track_records: &mut bool) {
        self.count += 1;
        self.last = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Membership(membership) => {
                self.membership = Some(StoredMembership::new(self.last, membership));
            }
            EntryPayload::Normal(proposal) => match codec::kind(&proposal.record) {
                Ok(Kind::Record) if !*track_records => {}
                Ok(kind) => {
                    *track_records |= kind == Kind::Sealed(true);
                    self.kinds.push((entry.log_id.index(), kind));
                }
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
        let mut batch = AppliedBatch::default();
        let mut track_records = self.store.requires_publishing() || self.store.sealed().is_some();
        while let Some((entry, responder)) = entries.try_next().await? {
            batch.push(entry, &mut track_records);
            batch.responders.extend(responder);
            if batch.count >= APPLY_BATCH {
                self.record(std::mem::take(&mut batch));
            }
        }
        self.record(batch);
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { store: self.store.clone(), bound: self.bound.get() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, (): ()) -> io::Result<()> {
        let prefix = self.store.prefix_at(meta.last_log_id).unwrap_or_default();
        self.store.save_snapshot(meta.clone(), prefix.clone()).await?;
        self.store.skip_to(meta, prefix);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.store.snapshot().map(|meta| Snapshot { meta, snapshot: () }))
    }
}

/// Builds a snapshot, which marks where the retained log starts. It holds no application state.
#[derive(Debug)]
pub struct Builder {
    store: Store,
    bound: Option<LogId>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let meta = match self.build().await {
            // An error would stop openraft. It ignores a snapshot that is not newer.
            Err(error) if error.is_damage() => self.store.snapshot().unwrap_or_default(),
            built => built?,
        };
        Ok(Snapshot { meta, snapshot: () })
    }
}

impl Builder {
    async fn build(&self) -> Result<SnapshotMeta, log_store::Error> {
        let (applied, newest) = self.store.applied();
        let (last, membership) = match self.bound.filter(|bound| Some(*bound) < applied) {
            None => (applied, Some(newest)),
            Some(bound) => (Some(bound), self.store.membership_at(bound).await?),
        };
        // A log that was restored from Kafka has no membership before its new epoch.
        let meta = SnapshotMeta { last_log_id: last, last_membership: membership.unwrap_or_default() };
        let (mut next, mut prefix) = self
            .store
            .purged_prefix()
            .map_or((0, Prefix::default()), |(last, prefix)| (last.index() + 1, prefix));
        let end = last.map_or(0, |last| last.index() + 1);
        while let entries = self.store.read(next..end, FOLD_BYTES).await?
            && let Some(read) = entries.last()
        {
            for entry in &entries {
                prefix.absorb(entry);
            }
            next = read.log_id.index() + 1;
        }
        // The leader's snapshot may have been installed in the meantime.
        if self.store.snapshot().is_none_or(|installed| installed.last_log_id <= last) {
            self.store.save_snapshot(meta.clone(), prefix).await?;
        }
        Ok(meta)
    }
}
