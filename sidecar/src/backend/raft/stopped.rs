//! Reads the log on the disk of a member that is not running, or that has stopped at a conflict.

use std::path::Path;
use std::sync::Arc;

use futures::{StreamExt, stream};

use super::read_only::{Chunks, Entries, ReadOnlyLog};
use super::storage::genesis::Genesis;
use super::storage::log_store::{self, OfflineStore, Store};
use super::storage::prefix::Checkpoint;
use super::types::LogId;
use crate::log::Error;
use crate::util::task::spawn_blocking;

/// Subdirectory of the state directory that holds the Raft data.
pub(crate) const RAFT_DIR: &str = "raft";
const CHUNK_BYTES: usize = 1 << 20;

/// Opens the log in a state directory, and returns it with its last entry. Returns `None` if it has no entries.
///
/// The log includes entries that may not be committed. It holds the store's lock. This function blocks.
pub(crate) fn open(state: &Path) -> Result<Option<(LogId, ReadOnlyLog)>, log_store::Error> {
    let folder = state.join(RAFT_DIR).join("log");
    if !folder.exists() {
        return Ok(None);
    }
    // The store exists, so it needs no new member ID.
    let store = OfflineStore::open(&folder, || 0)?;
    let last = store.last();
    let Some(genesis) = store.genesis()? else { return Ok(None) };
    let Some(last) = last else { return Ok(None) };
    let checkpoints = vec![store.checkpoint()];
    let end = last.index() + 1;
    let entries = StoredEntries { store: Arc::new(store), end };
    Ok(Some((last, ReadOnlyLog::new(genesis, checkpoints, end, Box::new(entries)))))
}

/// Reads the store of a frozen member. That includes the last entries, which may have been acknowledged although the member
/// had not yet stored their commit.
pub(super) fn of_frozen(store: &Store, genesis: &Genesis) -> ReadOnlyLog {
    let start = store
        .purged_prefix()
        .map(|(last, prefix)| Checkpoint { next: last.index() + 1, topics: prefix.topics });
    let end = store.next();
    let entries = FrozenEntries { store: store.clone(), end };
    ReadOnlyLog::new(genesis.clone(), vec![start.unwrap_or_default()], end, Box::new(entries))
}

#[derive(Clone, Debug)]
struct FrozenEntries {
    store: Store,
    end: u64,
}

impl Entries for FrozenEntries {
    fn chunks(&self, from: u64) -> Chunks {
        let chunks = stream::try_unfold((self.clone(), from), |(entries, next)| async move {
            let read = entries.store.read(next..entries.end, CHUNK_BYTES).await;
            let chunk = read.map_err(|error| Error::Invalid(error.to_string()))?;
            let next = next + chunk.len() as u64;
            Ok::<_, Error>(Some((chunk, (entries, next))))
        });
        chunks.boxed()
    }
}

#[derive(Clone, Debug)]
struct StoredEntries {
    store: Arc<OfflineStore>,
    end: u64,
}

impl Entries for StoredEntries {
    fn chunks(&self, from: u64) -> Chunks {
        let chunks = stream::try_unfold((self.clone(), from), |(entries, next)| async move {
            let Self { store, end } = entries.clone();
            let read = spawn_blocking(move || store.read(next..end, CHUNK_BYTES)).await;
            let read = read.map_err(|error| Error::Invalid(error.to_string()))?;
            let chunk = read.map_err(|error| Error::Invalid(error.to_string()))?;
            let next = next + chunk.len() as u64;
            Ok::<_, Error>(Some((chunk, (entries, next))))
        });
        chunks.boxed()
    }
}
