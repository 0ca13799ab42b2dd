//! Durable storage for the Raft log and the vote.
//!
//! ```text
//!   openraft ─ append, vote, truncate ─▶ [in-memory tail] ─▶ bounded queue ─▶ writer thread: batch, fdatasync
//!      ▲                                        │                                     │ in order
//!      └──────────── readers ◀──────────────────┴── entries on disk     callbacks ◀───┘
//! ```
//!
//! An entry is readable as soon as it is appended, and durable once its flush callback has run.

use std::collections::VecDeque;
use std::ops::{Bound, Range, RangeBounds};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs, io};

use futures::{Stream, TryStreamExt, stream};
use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use prometheus_client::metrics::histogram::Histogram;
use tokio::sync::{mpsc, oneshot, watch};

use super::genesis::Genesis;
use crate::backend::raft::codec::Kind;
use crate::backend::raft::mirror::cursors::TopicProgress;
use crate::backend::raft::types::{
    Entry, Flushed, LogId, LogState, MemberId, StoredMembership, TypeConfig, Vote,
};
use crate::util::task::spawn_blocking;

mod cache;
mod create;
mod error;
pub(crate) mod fuzz;
mod journal_check;
mod large;
mod manifest_check;
mod purged;
mod rewrite;
mod schema;
mod seed;
mod shared;
mod startup;
mod sync_times;
#[cfg(test)]
mod tests;
mod write_counter;
mod writer;

pub use error::Error;
pub(crate) use error::damage_in;
use schema::row;
pub(crate) use schema::{decode as decode_entry, encode as encode_entry};
pub use seed::{OfflineStore, renew, restore};
pub(crate) use seed::{RESTORED, clear_restored};
use shared::Shared;
use startup::Opened;
use sync_times::SyncTimes;
use writer::{Done, Write, Writer};

/// Capacity of the write queue.
const QUEUE: usize = 1024;
/// Bytes per read when a lagging member receives or applies the log.
const CHUNK_BYTES: usize = 1 << 20;
/// Maximum number of entries applied before the applied index is flushed on its own. This bounds how many are
/// applied again after a crash.
const MAX_UNPERSISTED_APPLIED: u64 = 64 << 10;
/// Entries per step of the backward search for a membership entry.
const SEARCH_ENTRIES: u64 = 32;
/// Delay before openraft reads damaged entries again.
const DAMAGE_RETRY_DELAY: Duration = Duration::from_millis(250);

/// A handle to the log store, which stays open until the last handle is dropped.
#[derive(Clone)]
pub struct Store {
    id: MemberId,
    shared: Arc<Shared>,
    queue: mpsc::Sender<Write>,
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Store {
    /// Opens the store in `folder`, or creates it with the member ID that `new_id` returns. Sync latency is
    /// recorded in `synced`.
    ///
    /// # Errors
    /// Fails if the directory is unusable or its contents are corrupt.
    pub fn open(folder: &Path, synced: Histogram, new_id: impl FnOnce() -> MemberId) -> Result<Self, Error> {
        let io = Error::io("open");
        let path = folder.join("log");
        let fresh = folder.join("log.new");
        create_dir(folder).map_err(&io)?;
        schema::clear(&fresh).map_err(&io)?;
        if !path.exists() {
            // Create under a temporary name and rename, so that a partly created store is never opened.
            create::empty_store(&fresh, new_id(), None)?;
            fs::rename(fresh, &path).map_err(&io)?;
            schema::sync(folder).map_err(&io)?;
        }
        let opened = startup::open(&path)?;
        let genesis: Option<Genesis> = opened.rows.row(row::GENESIS)?;
        let state = startup::load(&opened.rows, genesis.as_ref())?;
        if genesis.is_none() && state.has_state() {
            return Err(Error::damage("the store has Raft state but is not assigned to a group".into()));
        }
        let Opened { rows, counter, id, writes } = opened;
        let first = state.first();
        let shared = Arc::new(Shared::new(path, rows, state, genesis));
        let (queue, queued) = mpsc::channel(QUEUE);
        let writer = Writer {
            shared: shared.clone(),
            counter,
            writes,
            membership_changes: 0,
            topic_changes: 0,
            undeleted: (first > 0).then_some(first),
            synced,
            queue: queued,
        };
        let thread = std::thread::Builder::new().name("raft-log".into());
        thread.spawn(move || writer.run()).map_err(&io)?;
        Ok(Self { id, shared, queue })
    }

    /// Returns the ID of the member that owns the store.
    pub fn id(&self) -> MemberId {
        self.id
    }

    /// Returns the genesis of the group that the store is assigned to, if any.
    pub fn genesis(&self) -> Option<&Genesis> {
        self.shared.genesis.get()
    }

    /// Assigns the store to a group unless it already has one. Returns the genesis in effect.
    ///
    /// # Errors
    /// Fails if the write fails.
    pub async fn adopt(&self, genesis: Genesis) -> Result<&Genesis, Error> {
        if let Some(stored) = self.genesis() {
            return Ok(stored);
        }
        self.write(|done| Write::Genesis(genesis, done)).await?;
        Ok(self.genesis().expect("invariant: the genesis was just written"))
    }

    /// Watches the index below which all entries are committed, applied and on the local disk. It never
    /// decreases.
    pub fn committed(&self) -> watch::Receiver<u64> {
        self.shared.committed.subscribe()
    }

    /// Watches the index below which entries are visible to readers: committed and, if the durability mode
    /// requires it, published. It never decreases.
    pub fn readable(&self) -> watch::Receiver<u64> {
        self.shared.readable.subscribe()
    }

    /// Watches for a fatal storage error, after which the member must stop.
    pub fn failed(&self) -> watch::Receiver<Option<Error>> {
        self.shared.failed.subscribe()
    }

    /// The description of the first damage that a read has found. The rest of the store stays usable.
    pub(crate) fn damage(&self) -> Option<String> {
        self.shared.damage.borrow().clone()
    }

    /// Waits until [`Self::damage`] is set.
    pub(crate) async fn damage_found(&self) -> String {
        let mut damage = self.shared.damage.subscribe();
        // The sender cannot be dropped, because `self` owns it.
        let _ = damage.wait_for(Option::is_some).await;
        self.damage().unwrap_or_default()
    }

    /// Sets [`Self::damage`], unless it is set.
    pub(crate) fn report_damage(&self, cause: &str) {
        self.shared.damage.send_modify(|damage| _ = damage.get_or_insert_with(|| cause.to_owned()));
    }

    /// Returns the durable vote, and the last entry known to be committed under that vote or an earlier one.
    pub(crate) fn vote_and_committed(&self) -> (Option<Vote>, Option<LogId>) {
        let state = self.shared.state();
        (state.vote, state.committed.max(state.applied))
    }

    /// Returns the newest proposal's log time, which is the lower bound for the next one.
    pub fn log_time(&self) -> i64 {
        self.shared.state().log_time
    }

    /// Returns the number of appended bytes that are not yet flushed or not yet committed.
    pub fn backlog(&self) -> usize {
        self.shared.state().backlog()
    }

    /// Returns the first retained index.
    pub fn first(&self) -> u64 {
        self.shared.state().first()
    }

    /// Returns the ID of the last appended entry.
    pub fn last(&self) -> Option<LogId> {
        self.shared.state().last
    }

    /// Returns the index after the last entry.
    pub fn next(&self) -> u64 {
        self.shared.state().next()
    }

    /// Whether the store holds any Raft state: log entries or a vote.
    pub fn has_state(&self) -> bool {
        self.shared.state().has_state()
    }

    /// Reads the retained entries in `range`, up to about `bytes` bytes. The size limit always admits one
    /// entry.
    ///
    /// # Errors
    /// Fails if the disk is unreadable or corrupt.
    pub async fn read(&self, range: Range<u64>, bytes: usize) -> Result<Vec<Entry>, Error> {
        let in_memory = self.shared.state().is_in_memory(&range);
        if in_memory {
            return self.shared.read(range, bytes);
        }
        let shared = self.shared.clone();
        let read = spawn_blocking(move || shared.read(range, bytes)).await;
        let read = read.map_err(|error| Error { attempt: "read", detail: error.to_string() })?;
        if let Err(error) = &read
            && error.is_damage()
        {
            self.report_damage(&error.detail);
        }
        read
    }

    /// Returns the last entry recorded as applied, and the membership at that entry.
    pub fn applied(&self) -> (Option<LogId>, StoredMembership) {
        let state = self.shared.state();
        (state.applied, state.membership.clone())
    }

    /// Records the last applied entry, any new membership, and the payload kinds of the applied entries.
    ///
    /// This state is persisted with the next write. If a crash loses it, it is rebuilt from the log.
    pub fn set_applied(
        &self,
        last: Option<LogId>,
        membership: Option<StoredMembership>,
        kinds: Vec<(u64, Kind)>,
    ) {
        let needs_flush = self.shared.update(|state| {
            state.apply(last);
            for (index, kind) in kinds {
                state.track(index, kind);
            }
            if let Some(membership) = membership {
                state.membership = membership;
                state.membership_changes += 1;
            }
            state.needs_flush(MAX_UNPERSISTED_APPLIED)
        });
        if needs_flush {
            // No need to wait. If the queue is full, a queued write persists the state anyway.
            let _ = self.queue.try_send(Write::Flush(oneshot::channel().0));
        }
    }

    /// Whether readers wait for entries to be published, in which case plain records must be tracked too.
    pub(crate) fn requires_publishing(&self) -> bool {
        self.shared.state().unpublished.is_some()
    }

    /// Returns the number of applied entries not known to be published. Always 0 unless durability is
    /// `Published`.
    pub(crate) fn unpublished(&self) -> usize {
        self.shared.state().unpublished.as_ref().map_or(0, VecDeque::len)
    }

    /// Returns the ingest and publish progress recorded by the applied entries.
    pub fn topics(&self) -> TopicProgress {
        self.shared.state().topics.clone()
    }

    /// Whether the applied entry at `index` is a proposal that was dropped as out of sequence or after a seal.
    pub fn is_dropped(&self, index: u64) -> bool {
        self.shared.state().topics.is_dropped(index)
    }

    /// Returns the index of the seal, if the applied entries end sealed.
    pub(crate) fn sealed(&self) -> Option<u64> {
        self.shared.state().topics.sealed
    }

    /// Returns the membership in effect at an applied entry. Searches the log unless it is the latest one.
    ///
    /// # Errors
    /// Fails if the disk is unreadable or corrupt.
    pub(crate) async fn membership_at(&self, at: LogId) -> Result<Option<StoredMembership>, Error> {
        let (_, newest) = self.applied();
        if *newest.log_id() <= Some(at) {
            return Ok(Some(newest));
        }
        let first = self.first();
        let mut end = at.index() + 1;
        while end > first {
            let from = end.saturating_sub(SEARCH_ENTRIES).max(first);
            let mut found = None;
            let mut next = from;
            while let entries = self.read(next..end, CHUNK_BYTES).await?
                && let Some(last) = entries.last()
            {
                next = last.log_id.index() + 1;
                found = entries.into_iter().rev().find_map(membership).or(found);
            }
            if found.is_some() {
                return Ok(found);
            }
            end = from;
        }
        Ok(self.snapshot().map(|meta| meta.last_membership))
    }

    /// Returns how long the current disk write has been running, or `None` if the writer is idle.
    pub(crate) fn writing_for(&self) -> Option<Duration> {
        self.shared.state().writing.map(|since| since.elapsed())
    }

    pub(crate) fn syncs(&self) -> SyncTimes {
        self.shared.state().syncs.clone()
    }

    /// How long a sync currently takes: the recent median, or the age of the current write if that is more.
    pub(crate) fn sync_time(&self) -> Option<Duration> {
        self.syncs().median().max(self.writing_for())
    }

    /// No file of the store has an entry before this index.
    pub(crate) fn erased(&self) -> u64 {
        self.shared.state().erased
    }

    /// The directory that was passed to [`Self::open`].
    pub(crate) fn folder(&self) -> &Path {
        self.shared.path.parent().unwrap_or(&self.shared.path)
    }

    /// Removes all purged entries from the disk. `check_space` gets the size that a copy of the rest may take.
    pub(crate) async fn rewrite(
        &self,
        check_space: impl FnOnce(u64) -> io::Result<()> + Send + 'static,
    ) -> Result<(), Error> {
        self.flush().await?;
        let shared = self.shared.clone();
        let copy = spawn_blocking(move || rewrite::NewStore::begin(&shared, check_space)).await;
        let copy = copy.map_err(|error| Error { attempt: "rewrite", detail: error.to_string() })??;
        self.write(|done| Write::Replace(Box::new(copy), done)).await
    }

    /// Waits until all earlier writes are durable.
    ///
    /// # Errors
    /// Fails if a write fails.
    pub async fn flush(&self) -> Result<(), Error> {
        self.write(Write::Flush).await
    }

    async fn write(&self, write: impl FnOnce(Done) -> Write) -> Result<(), Error> {
        let ended = || Error { attempt: "write", detail: "the writer thread has stopped".into() };
        let (done, written) = oneshot::channel();
        self.queue.send(write(done)).await.map_err(|_| ended())?;
        written.await.map_err(|_| ended())?
    }
}

/// Returns the membership that an entry sets, if any.
fn membership(entry: Entry) -> Option<StoredMembership> {
    match entry.payload {
        EntryPayload::Membership(membership) => Some(StoredMembership::new(Some(entry.log_id), membership)),
        EntryPayload::Normal(_) | EntryPayload::Blank => None,
    }
}

/// Creates the directory and syncs its parent, so that it survives a power loss.
fn create_dir(folder: &Path) -> io::Result<()> {
    if folder.exists() {
        return Ok(());
    }
    fs::create_dir_all(folder)?;
    folder.parent().map_or(Ok(()), schema::sync)
}

fn indexes(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for Store {
    /// Streams the entries to apply in chunks. After a restore that is the whole log, which may not fit in
    /// memory.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + fmt::Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend {
        let chunks = stream::try_unfold((self.clone(), indexes(&range)), |(store, range)| async move {
            if range.is_empty() {
                return Ok::<_, io::Error>(None);
            }
            let chunk = store.read(range.clone(), CHUNK_BYTES).await?;
            let Some(last) = chunk.last() else { return Ok(None) };
            let rest = last.log_id.index() + 1..range.end;
            Ok(Some((stream::iter(chunk.into_iter().map(Ok)), (store, rest))))
        });
        chunks.try_flatten()
    }

    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + fmt::Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.read(indexes(&range), usize::MAX).await?)
    }

    /// Reads entries for a follower. An error would stop openraft, so damage yields no entries instead. openraft then
    /// tries again, until this member has handed over its leadership.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        match self.read(start..end, CHUNK_BYTES).await {
            Err(error) if error.is_damage() => {
                tokio::time::sleep(DAMAGE_RETRY_DELAY).await;
                Ok(Vec::new())
            }
            read => Ok(read?),
        }
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.shared.state().vote)
    }
}

impl RaftLogStorage<TypeConfig> for Store {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState> {
        let state = self.shared.state();
        Ok(LogState { last_purged_log_id: state.purged, last_log_id: state.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = *vote;
        // Expose the vote only once it is durable.
        self.write(|done| Write::Vote(vote, done)).await?;
        self.shared.state().vote = Some(vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.shared.state().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.shared.state().committed)
    }

    async fn append<I>(&mut self, entries: I, flushed: Flushed) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut entries: Vec<_> = entries.into_iter().collect();
        self.shared.update(|state| {
            for entry in &mut entries {
                state.large.share(entry);
                state.push(entry.clone());
            }
        });
        let queued = self.queue.send(Write::Append(entries, flushed)).await;
        queued.map_err(|_| Error { attempt: "write", detail: "the writer thread has stopped".into() }.into())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |last| last.index() + 1);
        let to = self.shared.update(|state| state.truncate(last));
        if to <= from {
            return Ok(());
        }
        Ok(self.write(|done| Write::Truncate(from, to, done)).await?)
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.shared.update(|state| state.purge(upto));
        Ok(self.write(|done| Write::Purge(upto, done)).await?)
    }
}
