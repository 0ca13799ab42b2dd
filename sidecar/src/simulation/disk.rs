//! The journal's storage in memory, with a crash point at every commit.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::replica::Error;
use crate::replica::storage::{Batch, Rows, Scan, Slice, Storage, Table};

/// When the process dies, relative to an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    Before,
    After,
}

#[derive(Clone, Debug, Default)]
struct Tables([BTreeMap<Slice, Slice>; 4]);

/// A pod's journal. Clones share it, so it outlives a sidecar process.
#[derive(Clone)]
pub struct Disk {
    tables: Arc<Mutex<Tables>>,
    on_commit: Arc<dyn Fn() -> Option<Crash> + Send + Sync>,
}

impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Disk")
    }
}

impl Disk {
    /// An empty disk. `on_commit` decides whether the process dies at a commit, which then returns an error.
    pub fn new(on_commit: impl Fn() -> Option<Crash> + Send + Sync + 'static) -> Self {
        Self { tables: Arc::default(), on_commit: Arc::new(on_commit) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tables.lock().0.iter().all(BTreeMap::is_empty)
    }
}

impl Rows for Disk {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Slice>, Error> {
        Ok(self.tables.lock().0[table as usize].get(key).cloned())
    }

    fn range(&self, table: Table, bounds: (Bound<[u8; 8]>, Bound<[u8; 8]>)) -> Scan<'_> {
        let is_within = |key: &Slice| key.first_chunk().is_some_and(|key| bounds.contains(key));
        let tables = self.tables.lock();
        let rows = tables.0[table as usize].iter().filter(|(key, _)| is_within(key));
        Box::new(rows.map(|(key, value)| Ok((key.clone(), value.clone()))).collect::<Vec<_>>().into_iter())
    }
}

impl Storage for Disk {
    fn commit(&self, Batch(changes): Batch) -> Result<(), Error> {
        let crash = (self.on_commit)();
        let mut tables = self.tables.lock();
        for (table, key, value) in changes.into_iter().filter(|_| crash != Some(Crash::Before)) {
            match value {
                Some(value) => tables.0[table as usize].insert(key, value),
                None => tables.0[table as usize].remove(&key),
            };
        }
        crash.map_or(Ok(()), |_| Err(Error { attempt: "write", detail: "the process crashed".into() }))
    }

    fn ingest(&self, table: Table, rows: &mut dyn Iterator<Item = (Slice, Slice)>) -> Result<(), Error> {
        self.commit(Batch(rows.map(|(key, value)| (table, key, Some(value))).collect()))
    }

    fn freeze(&self) -> Box<dyn Rows> {
        let tables = Arc::new(Mutex::new(self.tables.lock().clone()));
        Box::new(Self { tables, ..self.clone() })
    }
}
