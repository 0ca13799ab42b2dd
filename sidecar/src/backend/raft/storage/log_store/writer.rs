//! The writer thread. It persists queued writes with group commit and acknowledges them in order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use decree_wire::group::Durability;
use fjall::PersistMode;
use prometheus_client::metrics::histogram::Histogram;
use tokio::sync::{mpsc, oneshot};

use super::cache::size;
use super::error::Error;
use super::rewrite::NewStore;
use super::schema::{Batch, row};
use super::shared::Shared;
use super::write_counter::WriteCounter;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::storage::prefix::Prefix;
use crate::backend::raft::types::{Entry, Flushed, LogId, SnapshotMeta, Vote};

/// Limits on one group commit, in writes and in bytes.
const GROUP_WRITES: usize = 256;
const GROUP_BYTES: usize = 2 << 20;

/// Notified when a write is durable or has failed.
pub(super) type Done = oneshot::Sender<Result<(), Error>>;

/// A queued write.
pub(super) enum Write {
    /// Appends consecutive entries.
    Append(Vec<Entry>, Flushed),
    Vote(Vote, Done),
    /// Assigns the store to a group. Only the first one takes effect.
    Genesis(Genesis, Done),
    /// Deletes the entries in the half-open index range.
    Truncate(u64, u64, Done),
    /// Purges all entries up to and including this one.
    Purge(LogId, Done),
    Snapshot(Box<(SnapshotMeta, Prefix)>, Done),
    /// Replaces the database, after the writes of its group.
    Replace(Box<NewStore>, Done),
    /// Completes when all earlier writes are durable.
    Flush(Done),
}

/// The writer thread's state.
pub(super) struct Writer {
    pub(super) shared: Arc<Shared>,
    /// Declared after `shared`, so that the lock is released after the database closes.
    pub(super) counter: WriteCounter,
    /// The number of batches written.
    pub(super) writes: u64,
    /// The number of membership changes persisted.
    pub(super) membership_changes: u64,
    /// The number of ingest and publish progress changes persisted.
    pub(super) topic_changes: u64,
    /// The first retained index, if purged entries before it are still to be deleted.
    pub(super) undeleted: Option<u64>,
    /// Disk sync latency.
    pub(super) synced: Histogram,
    pub(super) queue: mpsc::Receiver<Write>,
}

/// The writes of one group commit.
#[derive(Default)]
struct WriteGroup {
    /// The final value for each index, because a batch must not write the same key twice.
    entries: BTreeMap<u64, Option<Entry>>,
    bytes: usize,
    vote: Option<Vote>,
    genesis: Option<Genesis>,
    purge: Option<LogId>,
    snapshot: Option<Box<(SnapshotMeta, Prefix)>>,
    truncations: usize,
    replacement: Option<(Box<NewStore>, Done)>,
    /// The index after the last entry once this group is written, if the group appends or truncates.
    next: Option<u64>,
    /// The callbacks, in submission order.
    callbacks: Vec<Callback>,
}

enum Callback {
    Flushed(Flushed),
    Done(Done),
}

impl Callback {
    fn send(self, result: Result<(), Error>) {
        match self {
            Self::Flushed(flushed) => flushed.io_completed(result.map_err(std::io::Error::from)),
            // The caller may have stopped waiting.
            Self::Done(done) => _ = done.send(result),
        }
    }
}

impl WriteGroup {
    fn add(&mut self, write: Write) {
        let callback = match write {
            Write::Append(entries, flushed) => {
                for entry in entries {
                    let index = entry.log_id.index();
                    self.next = Some(index + 1);
                    self.bytes += size(&entry);
                    self.entries.insert(index, Some(entry));
                }
                Callback::Flushed(flushed)
            }
            Write::Vote(vote, done) => {
                self.vote = Some(vote);
                Callback::Done(done)
            }
            Write::Genesis(genesis, done) => {
                // The first genesis wins.
                self.genesis.get_or_insert(genesis);
                Callback::Done(done)
            }
            Write::Truncate(from, to, done) => {
                self.entries.extend((from..to).map(|index| (index, None)));
                self.next = Some(from);
                self.truncations += 1;
                Callback::Done(done)
            }
            Write::Purge(upto, done) => {
                self.purge = Some(upto);
                Callback::Done(done)
            }
            Write::Snapshot(meta, done) => {
                self.snapshot = Some(meta);
                Callback::Done(done)
            }
            Write::Replace(new, done) => {
                self.replacement = Some((new, done));
                return;
            }
            Write::Flush(done) => Callback::Done(done),
        };
        self.callbacks.push(callback);
    }

    fn is_full(&self) -> bool {
        self.callbacks.len() >= GROUP_WRITES || self.bytes >= GROUP_BYTES
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let detail = "the writer thread panicked".to_owned();
            self.shared.fail(&Error { attempt: "write", detail });
        }
    }
}

impl Writer {
    /// Runs until every store handle is dropped.
    pub(super) fn run(mut self) {
        while let Some(first) = self.next() {
            let mut group = WriteGroup::default();
            group.add(first);
            while !group.is_full()
                && let Ok(next) = self.queue.try_recv()
            {
                group.add(next);
            }
            let callbacks = std::mem::take(&mut group.callbacks);
            let replacement = group.replacement.take();
            self.shared.state().writing = Some(Instant::now());
            let result = self.write(group);
            self.shared.state().writing = None;
            if let Err(error) = &result {
                // After a failed write the disk's state is unknown, so all later writes fail too. Signal the
                // failure before logging it, so that the process exits even if logging fails.
                self.shared.fail(error);
                tracing::error!(%error, "cannot write the Raft log; this member is stopping");
            }
            for callback in callbacks {
                callback.send(result.clone());
            }
            if let Some((new, done)) = replacement {
                Callback::Done(done).send(result.and_then(|()| new.install(&self.shared)));
            }
        }
    }

    /// Returns the next write, after deleting any purged entries.
    fn next(&mut self) -> Option<Write> {
        if let Some(Err(error)) = self.undeleted.take().map(|first| self.shared.rows()?.drop_before(first)) {
            // No data is lost, and the next purge or start deletes them.
            tracing::warn!(%error, "cannot delete purged entries from the Raft log");
        }
        self.queue.blocking_recv()
    }

    fn write(&mut self, mut group: WriteGroup) -> Result<(), Error> {
        if let Some(error) = self.shared.failed.borrow().clone() {
            return Err(error);
        }
        let rows = self.shared.rows()?;
        let mut batch = rows.batch(PersistMode::SyncData);
        batch.put(row::WRITES, &(self.writes + 1))?;
        if let Some(vote) = &group.vote {
            batch.put(row::VOTE, vote)?;
        }
        let requested = group.genesis.take();
        let genesis = if self.shared.genesis.get().is_none() { requested } else { None };
        if let Some(genesis) = &genesis {
            batch.put(row::GENESIS, genesis)?;
        }
        if let Some(purge) = &group.purge {
            batch.put(row::PURGED, purge)?;
            // Save the log time, because the purge may remove the entry that carries it.
            let state = self.shared.state();
            batch.put(row::LOG_TIME, &state.log_time)?;
            batch.put(row::ERASED, &state.erased)?;
        }
        if let Some((meta, prefix)) = group.snapshot.as_deref() {
            batch.put(row::SNAPSHOT, meta)?;
            batch.put(row::PREFIX, prefix)?;
        }
        let (next, memberships, topics) = self.put_lazy_state(&group, &mut batch)?;
        for (index, entry) in group.entries {
            match entry {
                Some(entry) => _ = batch.put_entry(&entry)?,
                None => batch.remove_entry(index),
            }
        }
        let started = Instant::now();
        batch.commit()?;
        drop(rows);
        let sync_time = started.elapsed();
        self.synced.observe(sync_time.as_secs_f64());
        self.writes += 1;
        self.membership_changes = memberships;
        self.topic_changes = topics;
        self.counter.set(self.writes).map_err(Error::io("write"))?;
        let published = genesis.as_ref().is_some_and(|genesis| genesis.durability == Durability::Published);
        if let Some(genesis) = genesis {
            let _ = self.shared.genesis.set(genesis);
        }
        self.shared.update(|state| {
            if published {
                state.unpublished.get_or_insert_default();
            }
            state.syncs.record(sync_time);
            state.pending_truncations -= group.truncations;
            if state.pending_truncations == 0 {
                state.tail.flushed(next);
            }
        });
        if let Some(upto) = group.purge {
            self.undeleted = Some(upto.index() + 1);
        }
        Ok(())
    }

    /// Adds the lazily persisted state to the batch, but never ahead of the entries that it refers to.
    ///
    /// Returns the values that hold after the batch: the index after the last durable entry, and the
    /// persisted change counts for the membership and the topics.
    fn put_lazy_state(&self, group: &WriteGroup, batch: &mut Batch<'_>) -> Result<(u64, u64, u64), Error> {
        let state = self.shared.state();
        // Entries with a pending truncation do not count as durable.
        let settled = state.pending_truncations == group.truncations;
        let written = if settled { group.next } else { None };
        let next = written.unwrap_or(state.tail.on_disk()).max(state.first());
        let on_disk = |id: Option<LogId>| id.is_some_and(|id| id.index() < next);
        if on_disk(state.committed) {
            batch.put(row::COMMITTED, &state.committed)?;
        }
        if !on_disk(state.applied) {
            return Ok((next, self.membership_changes, self.topic_changes));
        }
        batch.put(row::APPLIED, &state.applied)?;
        if state.membership_changes != self.membership_changes {
            batch.put(row::MEMBERSHIPS, &[&state.membership])?;
        }
        if state.topic_changes != self.topic_changes {
            batch.put(row::TOPICS, &state.topics)?;
        }
        Ok((next, state.membership_changes, state.topic_changes))
    }
}
