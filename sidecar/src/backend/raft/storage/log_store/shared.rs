//! State shared by the store's handles and its writer thread: the log bounds, the newest entries, and the
//! metadata that openraft reads while writes are pending.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Instant;

use openraft::EntryPayload;
use parking_lot::{MappedRwLockReadGuard, Mutex, MutexGuard, RwLock, RwLockReadGuard};
use tokio::sync::watch;

use super::cache::{ByteBudget, Tail, size};
use super::error::Error;
use super::large::{LARGE_BYTES, LargeEntries};
use super::schema::Rows;
use super::sync_times::SyncTimes;
use crate::backend::raft::codec::Kind;
use crate::backend::raft::mirror::cursors::TopicProgress;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::storage::prefix::Prefix;
use crate::backend::raft::types::{Entry, LogId, SnapshotMeta, StoredMembership, Vote};

/// Number of consecutive small entries after which a read continues with an iterator.
const POINT_READS: usize = 16;

/// The store's in-memory state.
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    pub(super) last: Option<LogId>,
    /// The index of the first entry appended to an empty log, which need not be 0.
    pub(super) begin: u64,
    /// No file has an entry before this index.
    pub(super) erased: u64,
    pub(super) snapshot: Option<SnapshotMeta>,
    /// The content of `snapshot`.
    pub(super) prefix: Prefix,
    /// The contents of snapshots received from the leader, by their last entry.
    pub(super) offers: BTreeMap<Option<LogId>, Prefix>,
    /// The last applied entry.
    pub(super) applied: Option<LogId>,
    /// The index after the last applied entry that is persisted or queued to be.
    pub(super) persisted: u64,
    /// The latest applied membership. Earlier ones are kept only in the log, because their number is
    /// unbounded.
    pub(super) membership: StoredMembership,
    /// The number of changes to `membership`.
    pub(super) membership_changes: u64,
    /// The ingest and publish progress recorded by the applied entries.
    pub(super) topics: TopicProgress,
    /// The number of changes to `topics`.
    pub(super) topic_changes: u64,
    /// The applied entries not known to be published. `None` unless durability is `Published`.
    pub(super) unpublished: Option<VecDeque<u64>>,
    pub(super) tail: Tail,
    pub(super) large: LargeEntries,
    /// The index and size of each appended entry that is not applied yet, followed by their total size.
    pub(super) waiting: VecDeque<(u64, usize)>,
    pub(super) waiting_bytes: usize,
    /// The highest log time seen so far, which is the lower bound for later proposals.
    pub(super) log_time: i64,
    /// The number of truncations so far, followed by how many of them are not on disk yet.
    pub(super) truncations: u64,
    pub(super) pending_truncations: usize,
    /// When the current disk write started, or `None` if the writer is idle.
    pub(super) writing: Option<Instant>,
    pub(super) syncs: SyncTimes,
}

impl State {
    /// Returns the index after the last entry.
    pub(super) fn next(&self) -> u64 {
        self.last.map_or(0, |last| last.index() + 1)
    }

    /// Returns the lowest index that may be retained.
    pub(super) fn first(&self) -> u64 {
        self.purged.map_or(self.begin, |purged| purged.index() + 1)
    }

    /// Whether there is any Raft state: log entries or a vote.
    pub(super) fn has_state(&self) -> bool {
        self.next() > 0 || self.vote.is_some()
    }

    /// Appends an entry in memory.
    pub(super) fn push(&mut self, entry: Entry) {
        if let EntryPayload::Normal(proposal) = &entry.payload {
            self.log_time = self.log_time.max(proposal.log_time);
        }
        if self.last.is_none() {
            self.begin = entry.log_id.index();
        }
        self.last = Some(entry.log_id);
        let size = size(&entry);
        self.waiting.push_back((entry.log_id.index(), size));
        self.waiting_bytes += size;
        self.tail.push(entry);
    }

    /// Advances the last applied entry.
    pub(super) fn apply(&mut self, last: Option<LogId>) {
        self.applied = last;
        let next = last.map_or(0, |last| last.index() + 1);
        while let Some((_, size)) = self.waiting.pop_front_if(|(index, _)| *index < next) {
            self.waiting_bytes -= size;
        }
    }

    /// Whether at least `threshold` entries were applied since the applied index was persisted. If so, the caller
    /// must flush.
    pub(super) fn needs_flush(&mut self, threshold: u64) -> bool {
        let applied = self.applied.map_or(0, |last| last.index() + 1);
        let is_due = applied.saturating_sub(self.persisted) >= threshold;
        if is_due {
            self.persisted = applied;
        }
        is_due
    }

    /// Updates the ingest and publish progress for a newly applied entry.
    pub(super) fn track(&mut self, index: u64, kind: Kind) {
        if kind != Kind::Record || self.topics.sealed.is_some() {
            self.topic_changes += 1;
        }
        let is_visible = self.topics.apply(index, kind);
        let published = self.topics.published;
        let Some(unpublished) = &mut self.unpublished else { return };
        if is_visible {
            unpublished.push_back(index);
        }
        while unpublished.pop_front_if(|index| *index < published).is_some() {}
    }

    /// Returns the number of bytes that are not yet flushed or not yet committed.
    pub(super) fn backlog(&self) -> usize {
        self.waiting_bytes.max(self.tail.unflushed())
    }

    /// Truncates the log after `last`. Returns the index after the previous last entry.
    pub(super) fn truncate(&mut self, last: Option<LogId>) -> u64 {
        let from = last.map_or(0, |last| last.index() + 1);
        let to = self.next();
        if to > from {
            self.tail.truncate(from);
            self.large.truncate(from);
            while let Some((_, size)) = self.waiting.pop_back_if(|(index, _)| *index >= from) {
                self.waiting_bytes -= size;
            }
            self.last = last;
            self.truncations += 1;
            self.pending_truncations += 1;
        }
        to
    }

    /// Purges all entries up to and including `upto`, which may be past the end of the log.
    pub(super) fn purge(&mut self, upto: LogId) {
        // A new member that starts from a snapshot has never had the earlier entries.
        if self.last.is_none() && self.truncations == 0 {
            self.erased = upto.index() + 1;
        }
        self.purged = self.purged.max(Some(upto));
        self.last = self.last.max(self.purged);
        self.tail.purge(self.first());
    }

    /// Whether the retained part of `range` can be read from memory.
    pub(super) fn is_in_memory(&self, range: &Range<u64>) -> bool {
        range.start.max(self.first()) >= self.tail.start()
    }

    /// Returns the index below which all entries are applied and on disk.
    fn committed_end(&self) -> u64 {
        let applied = self.applied.map_or(0, |last| last.index() + 1);
        applied.min(self.tail.on_disk())
    }

    /// Returns the index below which entries are visible to readers: committed and, if required, published.
    fn readable(&self) -> u64 {
        let unpublished = self.unpublished.as_ref().and_then(|unpublished| unpublished.front().copied());
        self.committed_end().min(unpublished.unwrap_or(u64::MAX))
    }
}

/// The state shared by all handles and the writer.
pub(super) struct Shared {
    /// The directory with the database and the write counter.
    pub(super) path: PathBuf,
    /// `None` after a failed [`Self::reopen`].
    rows: RwLock<Option<Rows>>,
    state: Mutex<State>,
    /// Held during each point read, so that concurrent readers of a large entry load it once.
    loading: Mutex<()>,
    /// The group's genesis. Only the writer sets it, once it is durable.
    pub(super) genesis: OnceLock<Genesis>,
    /// The index below which all entries are applied and on disk.
    pub(super) committed: watch::Sender<u64>,
    /// The index below which entries are visible to readers.
    pub(super) readable: watch::Sender<u64>,
    /// The first fatal storage error, if any.
    pub(super) failed: watch::Sender<Option<Error>>,
    /// The description of the first damage that a read has found, if any.
    pub(super) damage: watch::Sender<Option<String>>,
}

impl Shared {
    pub(super) fn new(path: PathBuf, rows: Rows, state: State, genesis: Option<Genesis>) -> Self {
        let committed = watch::Sender::new(state.committed_end());
        let readable = watch::Sender::new(state.readable());
        let genesis = genesis.map(OnceLock::from).unwrap_or_default();
        Self {
            path,
            rows: RwLock::new(Some(rows)),
            state: Mutex::new(state),
            loading: Mutex::default(),
            genesis,
            committed,
            readable,
            failed: watch::Sender::new(None),
            damage: watch::Sender::new(None),
        }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Waits while the database is being replaced.
    pub(super) fn rows(&self) -> Result<MappedRwLockReadGuard<'_, Rows>, Error> {
        let closed = |_| Error { attempt: "read", detail: "the store is closed".into() };
        RwLockReadGuard::try_map(self.rows.read(), Option::as_ref).map_err(closed)
    }

    /// Closes the database once no read uses it, and continues with the one from `open`.
    pub(super) fn reopen(&self, open: impl FnOnce() -> Result<Rows, Error>) -> Result<(), Error> {
        let mut rows = self.rows.write();
        *rows = None;
        *rows = Some(open()?);
        Ok(())
    }

    /// Reports a fatal error to watchers. Only the first error is kept.
    pub(super) fn fail(&self, error: &Error) {
        self.failed.send_if_modified(|current| {
            let changed = current.is_none();
            current.get_or_insert_with(|| error.clone());
            changed
        });
    }

    /// Changes the state and notifies watchers of the new committed and readable indexes.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let (result, committed, readable) = {
            let mut state = self.state();
            (change(&mut state), state.committed_end(), state.readable())
        };
        // The indexes never decrease, because anything readable was committed. Update `readable` first, so
        // that a task that sees the new committed index also sees the matching readable one.
        for (watched, index) in [(&self.readable, readable), (&self.committed, committed)] {
            watched.send_if_modified(|current| {
                let changed = index > *current;
                *current = index.max(*current);
                changed
            });
        }
        result
    }

    /// Reads the retained entries in `range`, up to `bytes` bytes. The size limit always admits one entry.
    pub(super) fn read(&self, range: Range<u64>, bytes: usize) -> Result<Vec<Entry>, Error> {
        loop {
            let (from, to, truncations, rest) = {
                let state = self.state();
                let from = range.start.max(state.first());
                let to = range.end.min(state.next());
                if from >= to {
                    return Ok(Vec::new());
                }
                let tail = state.tail.start().clamp(from, to);
                (from, tail, state.truncations, state.tail.range(tail..to, bytes))
            };
            let mut limit = ByteBudget::new(bytes);
            let mut found = self.read_flushed(from..to, truncations, &mut limit);
            {
                let state = self.state();
                if state.truncations != truncations || state.first() > from {
                    // The log was truncated or purged during the read.
                    continue;
                }
            }
            if let Ok(found) = &mut found
                && found.len() as u64 == to - from
            {
                found.extend(rest.into_iter().take_while(|entry| limit.admits(entry)));
            }
            return found;
        }
    }

    /// Reads entries that are no longer in the tail. An iterator is faster for small entries, but it loads several
    /// ahead, which is too much if they are large.
    ///
    /// An empty range does not touch the database, which could block the runtime thread behind a table flush.
    fn read_flushed(
        &self,
        range: Range<u64>,
        truncations: u64,
        limit: &mut ByteBudget,
    ) -> Result<Vec<Entry>, Error> {
        let mut entries = Vec::new();
        let mut small = 0;
        for index in range.clone() {
            if small == POINT_READS {
                entries.extend(self.rows()?.read(index, range.end, |entry| limit.admits(entry))?);
                break;
            }
            let entry = self.load(index, truncations)?;
            if !limit.admits(&entry) {
                break;
            }
            let bytes = size(&entry);
            entries.push(entry);
            if bytes < LARGE_BYTES {
                small += 1;
            } else if limit.has_room(bytes) {
                small = 0;
            } else {
                // The next entry is probably as large, and would be loaded in vain.
                break;
            }
        }
        Ok(entries)
    }

    /// Reads one entry, unless it is still in memory. `truncations` is their number when the read began.
    fn load(&self, index: u64, truncations: u64) -> Result<Entry, Error> {
        let _loading = self.loading.lock();
        if let Some(entry) = self.state().large.get(index) {
            return Ok(entry);
        }
        let mut entry = self.rows()?.get(index)?;
        let mut state = self.state();
        if state.truncations == truncations {
            state.large.share(&mut entry);
        }
        Ok(entry)
    }
}
