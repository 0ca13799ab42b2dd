//! Replaces the database with a copy that lacks the purged entries.
//!
//! fjall keeps those in a table until all its entries are purged, and in its journal until that has 64 MB. The committed
//! entries never change, so they are copied while Raft continues. Only the rest delays the writer.
//!
//! ```text
//!   fill store.new ─▶ store becomes store.old ─▶ store.new becomes store ─▶ delete store.old
//! ```

use std::path::Path;
use std::{fs, io};

use fjall::PersistMode;

use super::error::Error;
use super::schema::{self, Rows, row};
use super::shared::Shared;
use crate::backend::raft::types::LogId;

pub(super) const CURRENT: &str = "store";
const NEW: &str = "store.new";
const OLD: &str = "store.old";
/// How often the copy catches up with the commits before the writer takes over.
const PASSES: usize = 3;

pub(super) struct NewStore {
    rows: Rows,
    first: u64,
    /// The first entry that it lacks.
    next: u64,
}

impl NewStore {
    /// Copies the committed entries. It blocks.
    pub(super) fn begin(
        shared: &Shared,
        check_space: impl FnOnce(u64) -> io::Result<()>,
    ) -> Result<Self, Error> {
        clear(&shared.path).map_err(Error::io("rewrite"))?;
        let bytes = shared.rows()?.entry_bytes();
        check_space(bytes).map_err(Error::io("rewrite"))?;
        // The purge in memory may not be on disk yet.
        let purged: Option<LogId> = shared.rows()?.row(row::PURGED)?;
        let first = purged.map_or(0, |purged| purged.index() + 1);
        let fill = || {
            let mut new = Self { rows: Rows::open(&shared.path.join(NEW))?, first, next: first };
            for _ in 0..PASSES {
                let committed = *shared.committed.borrow();
                new.copy_until(shared, committed)?;
            }
            new.rows.sync().map(|()| new)
        };
        fill().inspect_err(|_| _ = clear(&shared.path))
    }

    fn copy_until(&mut self, shared: &Shared, end: u64) -> Result<(), Error> {
        while self.next < end {
            self.next = shared.rows()?.copy_entries(self.next..end, &self.rows)?;
        }
        Ok(())
    }

    /// Copies the rest, and replaces the database. Only the writer may call it. If that fails halfway, the member stops.
    pub(super) fn install(mut self, shared: &Shared) -> Result<(), Error> {
        let copied = self.copy_until(shared, u64::MAX).and_then(|()| {
            let mut batch = self.rows.batch(PersistMode::SyncAll);
            shared.rows()?.copy_metadata(&mut batch)?;
            batch.put(row::ERASED, &self.first)?;
            batch.commit()
        });
        let Self { rows, first, .. } = self;
        drop(rows);
        copied.inspect_err(|_| _ = clear(&shared.path))?;
        let path = &shared.path;
        let swap = || {
            rename(path, CURRENT, OLD)
                .and_then(|()| rename(path, NEW, CURRENT))
                .map_err(Error::io("rewrite"))?;
            Rows::open(&path.join(CURRENT))
        };
        shared.reopen(swap).inspect_err(|error| shared.fail(error))?;
        clear(path).map_err(Error::io("rewrite"))?;
        shared.state().erased = first;
        Ok(())
    }
}

/// Completes or undoes a rewrite of the store in `path` that was interrupted.
pub(super) fn recover(path: &Path) -> io::Result<()> {
    if path.join(OLD).exists() && !path.join(CURRENT).exists() {
        rename(path, NEW, CURRENT)?;
    }
    clear(path)
}

fn rename(path: &Path, from: &str, to: &str) -> io::Result<()> {
    fs::rename(path.join(from), path.join(to))?;
    schema::sync(path)
}

fn clear(path: &Path) -> io::Result<()> {
    [NEW, OLD].iter().try_for_each(|name| schema::clear(&path.join(name)))
}
