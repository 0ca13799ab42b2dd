//! The interface for tasks that run only on the leader: appending entries and reading committed ones.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_wire::control::Control;
use decree_wire::position::{Incarnation, Position};
use decree_wire::record::{self, Record};
use decree_wire::snapshot::{SnapshotEntry, Step};
use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::time::timeout;

use super::codec::{self, DecodedPayload};
use super::mirror::cursors::TopicProgress;
use super::mirror::status::MirrorStatus;
use super::node::{Leader, RaftNode};
use super::read_index;
use super::sequencer::Sequencer;
use super::transport::rpc::ProposeResult;
use super::types::Entry;
use crate::log::Error;

/// Waiters watch the server metrics, because the full ones change with every entry. They also check at this interval,
/// because the full metrics decide, and follow a moment later.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// This member's leadership for one term.
#[derive(Clone, Debug)]
pub struct Leadership {
    node: Arc<RaftNode>,
    sequencer: Arc<Sequencer>,
    term: u64,
}

/// A committed entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    /// The entry's position.
    pub position: Position,
    /// When the entry was appended, in milliseconds since the Unix epoch.
    pub log_time: i64,
    /// The term in which the entry was appended.
    pub term: u64,
    /// The entry's content.
    pub record: Record,
    /// The source topic ID and offset, if the entry was ingested from the proposals topic.
    pub proposal: Option<(String, u64)>,
}

impl Leadership {
    /// Waits until this member is the leader and has committed and applied all entries from earlier terms.
    pub async fn acquire(node: &Arc<RaftNode>, sequencer: &Arc<Sequencer>) -> Self {
        let mut metrics = node.raft.server_metrics();
        loop {
            let term = node.metrics().current_term;
            let leadership = Self { node: node.clone(), sequencer: sequencer.clone(), term };
            if leadership.is_current() && leadership.confirm().await && leadership.is_current() {
                return leadership;
            }
            if leadership.is_current() {
                node.poll_delay().await;
            } else if let Ok(Err(_)) = timeout(RECHECK_INTERVAL, metrics.changed()).await {
                // openraft has shut down, so this member never becomes leader again.
                return std::future::pending().await;
            }
        }
    }

    /// Waits until this member learns that it is no longer the leader of this term.
    pub async fn lost(&self) {
        let mut metrics = self.node.raft.server_metrics();
        while self.is_current() {
            if let Ok(Err(_)) = timeout(RECHECK_INTERVAL, metrics.changed()).await {
                return;
            }
        }
    }

    /// Whether this member still considers itself the leader of this term.
    pub fn is_current(&self) -> bool {
        self.node.leader() == Leader::Me && self.node.metrics().current_term == self.term
    }

    /// Waits until every committed entry is applied locally. Returns `false` if a quorum does not confirm
    /// leadership.
    pub async fn confirm(&self) -> bool {
        read_index::committed_head(&self.node, read_index::READ_INDEX_TIMEOUT).await.is_some()
    }

    /// Appends records encoded by [`codec`] and returns one result per record.
    pub async fn append(&self, payloads: Vec<Bytes>) -> Vec<ProposeResult> {
        self.sequencer.append(payloads).await
    }

    /// Appends one of the leader's own bookkeeping entries, bypassing the limits on proposals.
    pub async fn append_internal(&self, payload: Bytes) -> Option<ProposeResult> {
        self.sequencer.append_unchecked(vec![payload]).await.pop()
    }

    /// Returns the ingest and publish progress recorded by the applied entries.
    pub fn topics(&self) -> TopicProgress {
        self.node.store.topics()
    }

    /// Whether the group uses `Published` durability, where entries become visible only once published.
    pub(crate) fn requires_publishing(&self) -> bool {
        self.node.is_published()
    }

    /// Returns the shared ingest and publish status.
    pub(crate) fn mirror_status(&self) -> &MirrorStatus {
        &self.node.mirrored
    }

    /// Returns the group's incarnation.
    pub fn incarnation(&self) -> &Incarnation {
        &self.node.genesis.incarnation
    }

    /// Returns the lowest position that this incarnation can assign.
    pub fn base(&self) -> Position {
        self.node.genesis.base
    }

    /// Returns the Raft index of the first entry after `position`, which may belong to an earlier
    /// incarnation.
    pub(crate) fn index_after(&self, position: Position) -> u64 {
        let index = self.node.index(position);
        if self.node.position(index) <= position { index + 1 } else { index }
    }

    /// Watches the index below which all entries are committed.
    pub fn committed(&self) -> watch::Receiver<u64> {
        self.node.store.committed()
    }

    /// Reads up to `max_entries` entries or about `bytes` bytes from index `from`. Returns the entries that are
    /// visible to readers, and the next index to read.
    ///
    /// # Errors
    /// Fails if the entries were trimmed or cannot be read.
    pub async fn read(
        &self,
        from: u64,
        max_entries: u64,
        bytes: usize,
    ) -> Result<(Vec<CommittedEntry>, u64), Error> {
        let store = &self.node.store;
        let committed = *self.committed().borrow();
        let end = committed.min(from.saturating_add(max_entries));
        if from >= end {
            return Ok((Vec::new(), from));
        }
        let damaged = |error: &dyn std::fmt::Display| Error::Invalid(error.to_string());
        let read = store.read(from..end, bytes).await.map_err(|error| damaged(&error))?;
        if store.first() > from {
            let [requested, earliest] = [from, store.first()].map(|index| self.node.position(index));
            return Err(Error::Trimmed { asked: requested, earliest });
        }
        let next = from + read.len() as u64;
        let entries = read.into_iter().filter_map(|entry| self.entry(entry).transpose());
        Ok((entries.collect::<Result<_, _>>().map_err(|error| damaged(&error))?, next))
    }

    /// If the entry at `next` was purged, returns an entry that marks the gap, and the index after it.
    pub(crate) fn purged_gap(&self, next: u64) -> Option<(CommittedEntry, u64)> {
        let store = &self.node.store;
        let last = store.snapshot()?.last_log_id?;
        if next >= store.first() {
            return None;
        }
        let marker = SnapshotEntry { class: String::new(), agent: String::new(), step: Step::Purged };
        let entry = CommittedEntry {
            position: self.node.position(last.index()),
            log_time: store.log_time(),
            term: last.committed_leader_id().term,
            record: record::encode_control(&Control::Snapshot(marker)).ok()?,
            proposal: None,
        };
        Some((entry, last.index() + 1))
    }

    /// Decodes an entry. Returns `None` if readers see it as a gap.
    fn entry(&self, entry: Entry) -> Result<Option<CommittedEntry>, codec::Error> {
        let index = entry.log_id.index();
        let term = entry.log_id.committed_leader_id().term;
        let EntryPayload::Normal(proposal) = entry.payload else { return Ok(None) };
        let (record, source) = match codec::decode(proposal.record)? {
            DecodedPayload::Published(_) | DecodedPayload::Sealed(_) => return Ok(None),
            _ if self.node.store.is_dropped(index) => return Ok(None),
            DecodedPayload::Ingested(origin, record) => (record, Some((origin.topic, origin.offset))),
            DecodedPayload::Record(record) => (record, None),
        };
        let position = self.node.position(index);
        let log_time = proposal.log_time;
        Ok(Some(CommittedEntry { position, log_time, term, record, proposal: source }))
    }
}
