//! Prepares a store offline as the starting point of a group's next incarnation.
//!
//! The store keeps its log or receives a restored one, and is then forced into a single-voter configuration.
//! No other member sees it until that is complete.
//!
//! ```text
//!   existing or restored log ─ append ─▶ … last ─ begin ─▶ genesis · single-voter membership · vote in a new term
//! ```

use std::fmt;
use std::fs;
use std::ops::Range;
use std::path::Path;

use fjall::PersistMode;
use openraft::{EntryPayload, Membership};

use super::cache::ByteBudget;
use super::create;
use super::error::Error;
use super::schema::{self, Batch, Rows, row};
use super::startup::{self, Opened};
use super::write_counter::WriteCounter;
use crate::backend::raft::codec;
use crate::backend::raft::mirror::cursors::TopicProgress;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::storage::prefix::{Checkpoint, Prefix};
use crate::backend::raft::types::{
    CommittedLeaderId, Entry, LogId, Member, MemberId, Members, Payload, SnapshotMeta, StoredMembership, Vote,
};

/// The directory in which a restored store is staged until [`restore`] installs it.
pub(crate) const RESTORED: &str = "log.restored";

/// A store opened offline, without Raft running. It holds the store's lock.
pub struct OfflineStore {
    rows: Rows,
    /// Declared after `rows`, so that the lock is released after the database closes.
    counter: WriteCounter,
    id: MemberId,
    writes: u64,
    last: Option<LogId>,
    vote: Option<Vote>,
    /// The ingest and publish progress of the whole log, or `None` if part of the log was never applied.
    topics: Option<TopicProgress>,
    /// Appended entries before this index only extend `prefix`.
    first: u64,
    prefix: Prefix,
    /// Where the log started when the store was opened.
    start: Checkpoint,
}

impl fmt::Debug for OfflineStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OfflineStore").field("id", &self.id).field("last", &self.last).finish_non_exhaustive()
    }
}

impl OfflineStore {
    /// Opens the store in `folder`, or creates one with the member ID that `new_id` returns.
    ///
    /// # Errors
    /// Fails if the store is unusable or corrupt.
    pub fn open(folder: &Path, new_id: impl FnOnce() -> MemberId) -> Result<Self, Error> {
        if !folder.exists() {
            create::empty_store(folder, new_id(), None)?;
        }
        let opened = startup::open(folder)?;
        let state = startup::load(&opened.rows, None)?;
        let Opened { rows, counter, id, writes } = opened;
        let purged = state.snapshot.as_ref().and_then(|snapshot| snapshot.last_log_id).max(state.purged);
        let next = purged.map_or(0, |last| last.index() + 1);
        let start = Checkpoint { next, topics: state.prefix.topics.clone() };
        let topics = (state.applied == state.last).then_some(state.topics);
        Ok(Self {
            rows,
            counter,
            id,
            writes,
            last: state.last,
            vote: state.vote,
            topics,
            first: 0,
            prefix: state.prefix,
            start,
        })
    }

    /// Creates an empty store for member `id`, replacing anything in `folder`.
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    pub fn create(folder: &Path, id: MemberId) -> Result<Self, Error> {
        schema::clear(folder).map_err(Error::io("open"))?;
        Self::open(folder, || id)
    }

    /// Returns the ID of the member that owns the store.
    pub fn id(&self) -> MemberId {
        self.id
    }

    /// Returns the ID of the last entry.
    pub fn last(&self) -> Option<LogId> {
        self.last
    }

    /// Returns the genesis of the group that the store is assigned to, if any.
    ///
    /// # Errors
    /// Fails if the disk cannot be read.
    pub fn genesis(&self) -> Result<Option<Genesis>, Error> {
        self.rows.row(row::GENESIS)
    }

    /// Returns where the log started when the store was opened.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        self.start.clone()
    }

    /// Reads the entries in `range`, up to about `bytes` bytes.
    pub(crate) fn read(&self, range: Range<u64>, bytes: usize) -> Result<Vec<Entry>, Error> {
        let mut budget = ByteBudget::new(bytes);
        self.rows.read(range.start, range.end, |entry| budget.admits(entry))
    }

    /// Makes an empty store treat the entries before index `first` as purged when they are appended.
    pub(crate) fn omit_before(&mut self, first: u64) {
        self.first = first;
    }

    /// Makes an empty store continue after the purged entry `last`.
    pub(crate) fn start_after(&mut self, last: LogId, prefix: Prefix) -> Result<(), Error> {
        let mut batch = self.rows.batch(PersistMode::SyncData);
        let meta = SnapshotMeta { last_log_id: Some(last), last_membership: StoredMembership::default() };
        batch.put(row::PURGED, &last)?;
        batch.put(row::SNAPSHOT, &meta)?;
        batch.put(row::PREFIX, &prefix)?;
        self.writes = count_write(&mut batch, self.writes)?;
        batch.commit()?;
        self.last = Some(last);
        self.topics = Some(prefix.topics.clone());
        self.prefix = prefix;
        self.counter.set(self.writes).map_err(Error::io("write"))
    }

    /// Appends restored entries in order. Gaps, such as those left by openraft's internal entries, are filled
    /// with blank entries.
    ///
    /// # Errors
    /// Fails if the entries are out of order or cannot be written.
    pub fn append(&mut self, entries: impl IntoIterator<Item = Entry>) -> Result<(), Error> {
        let mut entries = entries.into_iter().peekable();
        let mut omitted = None;
        while let Some(entry) = entries.next_if(|entry| entry.log_id.index() < self.first) {
            self.prefix.absorb(&entry);
            omitted = Some(entry.log_id);
        }
        if let Some(last) = omitted {
            self.start_after(last, self.prefix.clone())?;
        }
        let mut batch = self.rows.batch(PersistMode::SyncData);
        let mut last = self.last;
        let mut topics = self.topics.clone();
        for entry in entries {
            let at = entry.log_id;
            let next = last.map_or(0, |last| last.index() + 1);
            if last.is_some_and(|last| at <= last) || at.index() < next {
                let detail = format!("entry {at} does not follow {last:?}");
                return Err(Error { attempt: "write", detail });
            }
            for index in next..at.index() {
                let log_id = LogId::new(*at.committed_leader_id(), index);
                batch.put_entry(&Entry { log_id, payload: EntryPayload::Blank })?;
            }
            batch.put_entry(&entry)?;
            if let (EntryPayload::Normal(proposal), Some(topics)) = (&entry.payload, &mut topics)
                && let Ok(kind) = codec::kind(&proposal.record)
            {
                topics.apply(at.index(), kind);
            }
            last = Some(at);
        }
        self.writes = count_write(&mut batch, self.writes)?;
        batch.commit()?;
        self.last = last;
        self.topics = topics;
        self.counter.set(self.writes).map_err(Error::io("write"))
    }

    /// Assigns the store to a new incarnation, with this member as the only voter at the given address.
    /// Atomic and idempotent.
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    pub fn begin(self, genesis: &Genesis, member: Member) -> Result<(), Error> {
        if self.genesis()?.is_some_and(|stored| stored == *genesis) {
            return Ok(());
        }
        let mut batch = self.rows.batch(PersistMode::SyncAll);
        batch.put(row::GENESIS, genesis)?;
        match self.last {
            Some(last) => {
                // Use a term above all that this member has seen, so that the log ID matches no other
                // member's entry.
                let term =
                    self.vote.map_or(0, |vote| vote.leader_id.term).max(last.committed_leader_id().term);
                let at = LogId::new(CommittedLeaderId::new(term + 1), last.index() + 1);
                batch.put_entry(&Entry { log_id: at, payload: single_voter(self.id, member)? })?;
                batch.put(row::VOTE, &Vote::new(term + 1, self.id))?;
                // Mark the earlier entries as committed and applied, or the first start would scan and apply
                // them all.
                if let Some(topics) = &self.topics {
                    batch.put(row::COMMITTED, &last)?;
                    batch.put(row::APPLIED, &last)?;
                    batch.put(row::TOPICS, topics)?;
                }
            }
            // With an empty log, start as an uninitialized member.
            None => {
                for key in
                    [row::VOTE, row::COMMITTED, row::APPLIED, row::MEMBERSHIPS, row::TOPICS, row::SNAPSHOT]
                {
                    batch.remove(key);
                }
            }
        }
        let writes = count_write(&mut batch, self.writes)?;
        batch.commit()?;
        self.counter.set(writes).map_err(Error::io("write"))
    }
}

fn single_voter(id: MemberId, member: Member) -> Result<Payload, Error> {
    let membership = Membership::new(vec![[id].into()], Members::from([(id, member)]));
    let membership = membership.map_err(|error| Error { attempt: "write", detail: error.to_string() })?;
    Ok(EntryPayload::Membership(membership))
}

fn count_write(batch: &mut Batch<'_>, writes: u64) -> Result<u64, Error> {
    batch.put(row::WRITES, &(writes + 1))?;
    Ok(writes + 1)
}

/// Replaces the store in `folder` with an empty one that has a new member ID and the given genesis. If
/// interrupted, calling it again completes the work.
///
/// # Errors
/// Fails if the directory cannot be written.
pub fn renew(folder: &Path, genesis: &Genesis, new_id: impl FnOnce() -> MemberId) -> Result<(), Error> {
    let io = Error::io("reset");
    let [path, fresh, old] = ["log", "log.new", "log.old"].map(|name| folder.join(name));
    if !(old.exists() && path.exists()) {
        schema::clear(&fresh).map_err(&io)?;
        create::empty_store(&fresh, new_id(), Some(genesis))?;
        if !old.exists() && path.exists() {
            fs::rename(&path, &old).map_err(&io)?;
        }
        fs::rename(&fresh, &path).map_err(&io)?;
        schema::sync(folder).map_err(&io)?;
    }
    schema::clear(&old).map_err(&io)?;
    schema::sync(folder).map_err(&io)
}

/// Deletes the staged store, if any.
///
/// # Errors
/// Fails if it cannot be deleted.
pub(crate) fn clear_restored(folder: &Path) -> Result<(), Error> {
    schema::clear(&folder.join(RESTORED)).map_err(Error::io("restore"))
}

/// Replaces the member's store with the completed staged one. If interrupted, calling it again completes the
/// work.
///
/// # Errors
/// Fails if the directory cannot be written.
pub fn restore(folder: &Path) -> Result<(), Error> {
    let io = Error::io("restore");
    let [path, fresh, old] = ["log", RESTORED, "log.old"].map(|name| folder.join(name));
    if fresh.exists() {
        if path.exists() {
            schema::clear(&old).map_err(&io)?;
            fs::rename(&path, &old).map_err(&io)?;
        }
        fs::rename(&fresh, &path).map_err(&io)?;
        schema::sync(folder).map_err(&io)?;
    }
    schema::clear(&old).map_err(&io)?;
    schema::sync(folder).map_err(&io)
}
