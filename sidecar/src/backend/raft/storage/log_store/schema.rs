//! The on-disk layout of the Raft log: one fjall keyspace of entries by index, and one of metadata rows.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;
use fjall::config::{CompressionPolicy, FilterPolicy, PartitioningPolicy};
use fjall::{
    AbstractTree, CompressionType, Database, Keyspace, KeyspaceCreateOptions, LsmError, OwnedWriteBatch,
    PersistMode, Slice,
};
use openraft::EntryPayload;
use parking_lot::RwLock;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::Error;
use super::large::LARGE_BYTES;
use crate::backend::raft::types::{CommittedLeaderId, Entry, LogId, Payload, Proposal};
use crate::util::memtable;

/// The format version that prefixes every value.
const FORMAT: u8 = 1;
const BLANK: u8 = 0;
const PROPOSAL: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// The block cache size. It is small because the sidecar's whole memory budget is 20 MB.
const CACHE: u64 = 1 << 20;
const ENTRIES_MEMTABLE_BYTES: u64 = 4 << 20;
/// The size of all memtables above which a large entry waits for a flush. Their number alone is no bound, because one
/// write can exceed a memtable's size several times.
pub(super) const LARGE_BUFFER_BYTES: u64 = 8 << 20;
/// The metadata memtable size. Every write updates a row or two, and each flush costs about a dozen fsyncs.
const STATE_MEMTABLE_BYTES: u64 = 1 << 20;
/// Bytes in each batch of a copy.
const COPY_BYTES: usize = 1 << 20;
/// The journal size limit, which is the smallest that fjall accepts.
const JOURNAL: u64 = 64 << 20;

/// The keys of the metadata rows.
pub(super) mod row {
    pub(in super::super) const META: &str = "meta";
    pub(in super::super) const GENESIS: &str = "genesis";
    pub(in super::super) const VOTE: &str = "vote";
    pub(in super::super) const COMMITTED: &str = "committed";
    pub(in super::super) const PURGED: &str = "purged";
    pub(in super::super) const APPLIED: &str = "applied";
    pub(in super::super) const MEMBERSHIPS: &str = "memberships";
    /// The ingest and publish progress recorded by the applied entries.
    pub(in super::super) const TOPICS: &str = "topics";
    pub(in super::super) const SNAPSHOT: &str = "snapshot";
    /// The effect of the entries up to the snapshot.
    pub(in super::super) const PREFIX: &str = "prefix";
    /// The newest log time at the last purge.
    pub(in super::super) const LOG_TIME: &str = "log-time";
    /// No file has an entry before this index.
    pub(in super::super) const ERASED: &str = "erased";
    /// The number of batches written, which is checked against the write counter file.
    pub(in super::super) const WRITES: &str = "writes";
    /// Never stored. Removing it is a write that changes nothing.
    pub(super) const NO_OP: &str = "no-op";
}

pub(super) struct Rows {
    db: Database,
    entries: Keyspace,
    state: Keyspace,
    /// Held by each read of entries, so that a purge can wait for those that began before it.
    readers: RwLock<()>,
}

pub(super) fn failed(attempt: &'static str) -> impl Fn(fjall::Error) -> Error {
    move |error| {
        let detail = error.to_string();
        if proves_damage(&error) { Error::damage(detail) } else { Error { attempt, detail } }
    }
}

fn proves_damage(error: &fjall::Error) -> bool {
    use fjall::Error::{Decompress, InvalidTag, InvalidTrailer, Io, JournalRecovery, Storage, Unrecoverable};
    match error {
        Io(error) | Storage(LsmError::Io(error)) => is_malformed(error),
        Storage(LsmError::InvalidVersion(_)) => false,
        Storage(_) | JournalRecovery(_) | Decompress(_) | InvalidTrailer | InvalidTag(_) | Unrecoverable => {
            true
        }
        _ => false,
    }
}

/// Whether a file was read, but is too short or has invalid contents.
pub(super) fn is_malformed(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::UnexpectedEof)
}

fn corrupt(what: &str) -> Error {
    Error { attempt: "read", detail: format!("cannot decode {what}") }
}

impl Rows {
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        let db = Database::builder(path)
            .cache_size(CACHE)
            .max_journaling_size(JOURNAL)
            .worker_threads(1)
            .open()
            .map_err(failed("open"))?;
        // Compress at every level, because append-only tables are moved between levels and never rewritten.
        // Disable filters, because absent entries are never looked up. Partition the index blocks, because a
        // new table's full index would stay in memory for as long as the table is only moved.
        let entries = || {
            KeyspaceCreateOptions::default()
                .max_memtable_size(ENTRIES_MEMTABLE_BYTES)
                .data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4))
                .index_block_partitioning_policy(PartitioningPolicy::all(true))
                .filter_policy(FilterPolicy::disabled())
        };
        let state = || KeyspaceCreateOptions::default().max_memtable_size(STATE_MEMTABLE_BYTES);
        Ok(Self {
            entries: db.keyspace("entries", entries).map_err(failed("open"))?,
            state: db.keyspace("state", state).map_err(failed("open"))?,
            db,
            readers: RwLock::default(),
        })
    }

    pub(super) fn batch(&self, mode: PersistMode) -> Batch<'_> {
        Batch {
            rows: self,
            batch: self.db.batch().durability(Some(mode)),
            has_entries: false,
            has_large_entry: false,
        }
    }

    pub(super) fn row<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Error> {
        let Some(bytes) = self.state.get(key).map_err(failed("read"))? else { return Ok(None) };
        match bytes.split_first() {
            Some((&FORMAT, json)) => serde_json::from_slice(json).map(Some).map_err(|_| corrupt(key)),
            _ => Err(corrupt(key)),
        }
    }

    /// Reads every table of the metadata. Otherwise damage to an outdated row would fail each compaction, and so each write.
    pub(super) fn verify_metadata(&self) -> Result<(), Error> {
        self.state.iter().try_for_each(|row| row.key().map(drop)).map_err(failed("open"))
    }

    /// Returns the first entry at or after `from`, and the last entry.
    pub(super) fn ends(&self, from: u64) -> Result<Option<(Entry, Entry)>, Error> {
        let Some(last) = self.entries.last_key_value() else { return Ok(None) };
        let last = entry(last)?;
        let first = self.entries.range(from.to_be_bytes()..).next().map(entry).transpose()?;
        Ok(first.map(|first| (first, last)))
    }

    /// Deletes the tables that hold only entries before `index`. Tombstones would instead make fjall rewrite the
    /// retained entries, and free the space much later.
    pub(super) fn drop_before(&self, index: u64) -> Result<(), Error> {
        if self.entries.tree.table_count() == 0 {
            return Ok(());
        }
        self.entries.tree.drop_range(..index.to_be_bytes()).map_err(|error| failed("purge")(error.into()))?;
        // fjall keeps the files until a memtable rotates after a later write, with no earlier read still open. A
        // member whose volume is full accepts no command that would cause that.
        let mut batch = self.batch(PersistMode::SyncData);
        batch.remove(row::NO_OP);
        batch.commit()?;
        drop(self.readers.write());
        self.state.rotate_memtable().map(drop).map_err(failed("purge"))
    }

    /// About the space that a copy of the entries takes, in tables and once more in a journal.
    pub(super) fn entry_bytes(&self) -> u64 {
        let bytes = self.entries.disk_space() + self.db.write_buffer_size();
        bytes + bytes.min(2 * JOURNAL)
    }

    /// Copies the first entries in `range`, without a sync. Returns the index from which to continue.
    pub(super) fn copy_entries(&self, range: Range<u64>, to: &Self) -> Result<u64, Error> {
        let _reading = self.readers.read();
        let mut batch = to.batch(PersistMode::Buffer);
        let mut bytes = 0;
        for row in self.entries.range(range.start.to_be_bytes()..range.end.to_be_bytes()) {
            let entry = entry(row)?;
            bytes += batch.put_entry(&entry)?;
            if bytes >= COPY_BYTES {
                return batch.commit().map(|()| entry.log_id.index() + 1);
            }
        }
        batch.commit().map(|()| range.end)
    }

    /// Adds the metadata rows to another database's batch, except for the one about its rewrite.
    pub(super) fn copy_metadata(&self, to: &mut Batch<'_>) -> Result<(), Error> {
        for stored in self.state.iter() {
            let (key, value) = stored.into_inner().map_err(failed("read"))?;
            if *key != *row::ERASED.as_bytes() {
                to.batch.insert(&to.rows.state, key, value);
            }
        }
        Ok(())
    }

    pub(super) fn sync(&self) -> Result<(), Error> {
        self.db.persist(PersistMode::SyncAll).map_err(failed("write"))
    }

    #[cfg(test)]
    pub(super) fn buffered_bytes(&self) -> u64 {
        self.db.write_buffer_size()
    }

    /// Reads one entry. Unlike [`Self::read`], this loads none of its neighbours.
    pub(super) fn get(&self, index: u64) -> Result<Entry, Error> {
        let _reading = self.readers.read();
        let value = self.entries.get(index.to_be_bytes()).map_err(failed("read"))?;
        decode_row(index, &value.ok_or_else(|| Error::damage(format!("entry {index} is missing")))?)
    }

    /// Reads the entries in `from..to` until `admits` returns `false`.
    pub(super) fn read(
        &self,
        from: u64,
        to: u64,
        mut admits: impl FnMut(&Entry) -> bool,
    ) -> Result<Vec<Entry>, Error> {
        let _reading = self.readers.read();
        let mut entries: Vec<Entry> = Vec::new();
        let mut rows = self.entries.range(from.to_be_bytes()..to.to_be_bytes());
        for expected in from..to {
            let found = rows.next().map(entry).transpose()?;
            let found = found.filter(|entry| entry.log_id.index() == expected);
            let entry = found.ok_or_else(|| Error::damage(format!("entry {expected} is missing")))?;
            if !admits(&entry) {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }
}

/// An atomic write batch.
pub(super) struct Batch<'a> {
    rows: &'a Rows,
    batch: OwnedWriteBatch,
    has_entries: bool,
    has_large_entry: bool,
}

impl Batch<'_> {
    pub(super) fn put<T: Serialize>(&mut self, key: &str, value: &T) -> Result<(), Error> {
        let mut bytes = vec![FORMAT];
        serde_json::to_writer(&mut bytes, value)
            .map_err(|error| Error { attempt: "write", detail: error.to_string() })?;
        self.batch.insert(&self.rows.state, key, bytes);
        Ok(())
    }

    pub(super) fn remove(&mut self, key: &str) {
        self.batch.remove(&self.rows.state, key);
    }

    /// Returns the row's size.
    pub(super) fn put_entry(&mut self, entry: &Entry) -> Result<usize, Error> {
        let (head, record) = encode_parts(entry)?;
        // fjall would copy a vector once more.
        let value = Slice::from_reader(&mut head.as_slice().chain(record), head.len() + record.len());
        let key = entry.log_id.index().to_be_bytes();
        self.batch.insert(&self.rows.entries, key, value.map_err(Error::io("write"))?);
        self.has_entries = true;
        self.has_large_entry |= record.len() >= LARGE_BYTES;
        Ok(head.len() + record.len())
    }

    pub(super) fn remove_entry(&mut self, index: u64) {
        self.has_entries = true;
        self.batch.remove(&self.rows.entries, index.to_be_bytes());
    }

    pub(super) fn commit(self) -> Result<(), Error> {
        let Self { rows, batch, has_entries, has_large_entry } = self;
        if has_large_entry {
            memtable::wait_for_bytes(&rows.db, &rows.entries, LARGE_BUFFER_BYTES).map_err(failed("write"))?;
        }
        // A vote must not wait for the entries memtable to flush.
        let waited = if has_entries { memtable::wait(&rows.db, &rows.entries) } else { Ok(()) };
        let written = waited
            .and_then(|()| memtable::wait(&rows.db, &rows.state))
            .and_then(|()| batch.commit())
            .and_then(|()| memtable::bound(&rows.entries, ENTRIES_MEMTABLE_BYTES))
            .and_then(|()| memtable::bound(&rows.state, STATE_MEMTABLE_BYTES));
        written.map_err(failed("write"))
    }
}

/// Encodes an entry as a row value.
pub(crate) fn encode(entry: &Entry) -> Result<Vec<u8>, Error> {
    let (head, record) = encode_parts(entry)?;
    Ok([&head[..], record].concat())
}

/// Returns the start of a row value, and the record that follows it.
fn encode_parts(entry: &Entry) -> Result<(Vec<u8>, &[u8]), Error> {
    let mut out = Vec::with_capacity(18);
    let mut record = &[][..];
    let term = entry.log_id.committed_leader_id().term.to_be_bytes();
    let mut head = |kind: u8| {
        out.extend([FORMAT, kind]);
        out.extend(term);
    };
    match &entry.payload {
        EntryPayload::Blank => head(BLANK),
        EntryPayload::Normal(proposal) => {
            head(PROPOSAL);
            out.extend(proposal.log_time.to_be_bytes());
            record = &proposal.record[..];
        }
        EntryPayload::Membership(membership) => {
            head(MEMBERSHIP);
            serde_json::to_writer(&mut out, membership)
                .map_err(|error| Error { attempt: "write", detail: error.to_string() })?;
        }
    }
    Ok((out, record))
}

fn entry(row: fjall::Guard) -> Result<Entry, Error> {
    let (key, value) = row.into_inner().map_err(failed("read"))?;
    decode_row(index(&key)?, &value)
}

/// A large record shares fjall's buffer. A small one is copied, because it would keep its whole block in memory.
fn decode_row(index: u64, value: &Slice) -> Result<Entry, Error> {
    let entry = decode_with(index, value, |record| match record.len() {
        LARGE_BYTES.. => Bytes::from_owner(value.clone()).slice(value.len() - record.len()..),
        _ => Bytes::copy_from_slice(record),
    });
    entry.ok_or_else(|| corrupt(&format!("entry {index}")))
}

fn index(key: &[u8]) -> Result<u64, Error> {
    key.try_into().map(u64::from_be_bytes).map_err(|_| corrupt("an entry's index"))
}

/// Decodes a row value.
pub(crate) fn decode(index: u64, value: &[u8]) -> Option<Entry> {
    decode_with(index, value, Bytes::copy_from_slice)
}

fn decode_with(index: u64, value: &[u8], own_record: impl FnOnce(&[u8]) -> Bytes) -> Option<Entry> {
    let (head, rest) = value.split_first_chunk::<10>()?;
    let (&[format, kind], term) = head.split_first_chunk::<2>()?;
    let term = u64::from_be_bytes(term.try_into().ok()?);
    let payload: Payload = match (format, kind) {
        (FORMAT, BLANK) if rest.is_empty() => EntryPayload::Blank,
        (FORMAT, PROPOSAL) => {
            let (time, record) = rest.split_first_chunk::<8>()?;
            let record = own_record(record);
            EntryPayload::Normal(Proposal { log_time: i64::from_be_bytes(*time), record })
        }
        (FORMAT, MEMBERSHIP) => EntryPayload::Membership(serde_json::from_slice(rest).ok()?),
        _ => return None,
    };
    Some(Entry { log_id: LogId::new(CommittedLeaderId::new(term), index), payload })
}

/// Syncs a directory so that changes to its entries survive a power loss.
pub(super) fn sync(folder: &Path) -> std::io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Removes a directory if it exists, such as one left by an interrupted start.
pub(super) fn clear(path: &Path) -> std::io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use openraft::Membership;

    use super::*;
    use crate::backend::raft::types::{Member, Members};

    #[test]
    fn every_entry_kind_round_trips_and_malformed_rows_are_rejected() {
        let member = Member { agent: "a".into(), address: "h:1".into(), zone: "z".into() };
        let membership = Membership::new(vec![[1].into()], Members::from([(1, member)])).unwrap();
        let proposal = Proposal { log_time: -5, record: Bytes::from_static(b"record") };
        let payloads =
            [EntryPayload::Blank, EntryPayload::Normal(proposal), EntryPayload::Membership(membership)];
        for payload in payloads {
            let entry = Entry { log_id: LogId::new(CommittedLeaderId::new(3), 9), payload };
            let bytes = encode(&entry).unwrap();
            assert_eq!(decode(9, &bytes), Some(entry));
            for end in 0..10 {
                assert_eq!(decode(9, &bytes[..end]), None);
            }
        }
        assert_eq!(decode(9, b"\x01\x07aaaaaaaa"), None, "a kind that this build does not know");
        assert_eq!(decode(9, b"\x02\x00aaaaaaaa"), None, "a format that this build does not know");
    }
}
