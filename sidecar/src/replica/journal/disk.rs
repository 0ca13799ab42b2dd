//! The journal's storage on disk, in fjall.
//!
//! Each commit reaches the page cache before it returns (`PersistMode::Buffer` ends in write(2)), so it survives
//! SIGKILL.

use std::fmt;
use std::ops::Bound;
use std::path::Path;

use fjall::config::PartitioningPolicy;
use fjall::{Database, Guard, Keyspace, KeyspaceCreateOptions, PersistMode, Readable, Snapshot};

use super::error::Error;
use super::storage::{Batch, Rows, Scan, Slice, Storage, Table};
use crate::util::memtable;

/// Block cache size. Small, because the sidecar's whole memory budget is 20 MB.
const CACHE_BYTES: u64 = 1 << 20;
pub(super) const MEMTABLE_BYTES: u64 = 1 << 20;
/// The smallest write-ahead log size that fjall accepts.
const WAL_BYTES: u64 = 64 << 20;

fn failed(attempt: &'static str) -> impl Fn(fjall::Error) -> Error {
    move |error| Error { attempt, detail: error.to_string() }
}

pub(super) struct Disk {
    pub(super) db: Database,
    /// In the order of [`Table`].
    pub(super) tables: [Keyspace; 4],
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Disk")
    }
}

impl Disk {
    pub(super) fn open(path: &Path) -> Result<Self, Error> {
        let db = Database::builder(path)
            .cache_size(CACHE_BYTES)
            .max_journaling_size(WAL_BYTES)
            .worker_threads(1)
            .open()
            .map_err(failed("open"))?;
        // Most reads are point lookups. Partitioning lets them load one block of the index and filter instead
        // of all.
        let options = || {
            KeyspaceCreateOptions::default()
                .max_memtable_size(MEMTABLE_BYTES)
                .filter_block_partitioning_policy(PartitioningPolicy::all(true))
                .index_block_partitioning_policy(PartitioningPolicy::all(true))
        };
        let open = |name: &str| db.keyspace(name, options).map_err(failed("open"));
        let tables = [open("state")?, open("identities")?, open("positions")?, open("fates")?];
        Ok(Self { db, tables })
    }
}

fn read(rows: impl DoubleEndedIterator<Item = Guard> + 'static) -> Scan<'static> {
    Box::new(rows.map(|row| row.into_inner().map_err(failed("read"))))
}

impl Rows for Disk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Slice>, Error> {
        self.tables[table as usize].get(key).map_err(failed("read"))
    }

    fn range(&self, table: Table, bounds: (Bound<[u8; 8]>, Bound<[u8; 8]>)) -> Scan<'_> {
        read(self.tables[table as usize].range(bounds))
    }
}

impl Storage for Disk {
    fn commit(&self, Batch(changes): Batch) -> Result<(), Error> {
        let mut batch = self.db.batch().durability(Some(PersistMode::Buffer));
        for (table, key, value) in changes {
            match value {
                Some(value) => batch.insert(&self.tables[table as usize], key, value),
                None => batch.remove(&self.tables[table as usize], key),
            }
        }
        let write = || {
            self.tables.iter().try_for_each(|rows| memtable::wait(&self.db, rows))?;
            batch.commit()?;
            self.tables.iter().try_for_each(|rows| memtable::bound(rows, MEMTABLE_BYTES))
        };
        write().map_err(failed("write"))
    }

    /// Writes tables directly. After a restart, older rows from the write-ahead log would hide these.
    fn ingest(&self, table: Table, rows: &mut dyn Iterator<Item = (Slice, Slice)>) -> Result<(), Error> {
        let mut ingestion = self.tables[table as usize].start_ingestion().map_err(failed("write"))?;
        for (key, value) in rows {
            ingestion.write(key, value).map_err(failed("write"))?;
        }
        ingestion.finish().map_err(failed("write"))
    }

    fn freeze(&self) -> Box<dyn Rows> {
        Box::new(Frozen { view: self.db.snapshot(), tables: self.tables.clone() })
    }
}

struct Frozen {
    view: Snapshot,
    tables: [Keyspace; 4],
}

impl fmt::Debug for Frozen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Frozen")
    }
}

impl Rows for Frozen {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Slice>, Error> {
        self.view.get(&self.tables[table as usize], key).map_err(failed("read"))
    }

    fn range(&self, table: Table, bounds: (Bound<[u8; 8]>, Bound<[u8; 8]>)) -> Scan<'_> {
        read(self.view.range(&self.tables[table as usize], bounds))
    }
}
