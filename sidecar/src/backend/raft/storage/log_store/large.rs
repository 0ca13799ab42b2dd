//! Finds the large entries that are still in memory, so that all their readers share one buffer.
//!
//! An entry is read for each follower, for openraft and for the replica. This index keeps no entry alive itself.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use openraft::EntryPayload;

use crate::backend::raft::types::{Entry, LogId, Proposal};

/// The size from which a record is worth sharing.
pub(super) const LARGE_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct LargeEntries(BTreeMap<u64, WeakEntry>);

#[derive(Debug)]
struct WeakEntry {
    log_id: LogId,
    log_time: i64,
    record: Weak<Bytes>,
}

struct SharedRecord(Arc<Bytes>);

impl AsRef<[u8]> for SharedRecord {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl LargeEntries {
    /// If the entry is large, lets [`Self::get`] find it for as long as any part of its record is in use.
    pub(super) fn share(&mut self, entry: &mut Entry) {
        let EntryPayload::Normal(Proposal { log_time, record }) = &mut entry.payload else { return };
        if record.len() < LARGE_BYTES {
            return;
        }
        let shared = Arc::new(std::mem::take(record));
        let weak = WeakEntry { log_id: entry.log_id, log_time: *log_time, record: Arc::downgrade(&shared) };
        *record = Bytes::from_owner(SharedRecord(shared));
        self.0.retain(|_, entry| entry.record.strong_count() > 0);
        self.0.insert(entry.log_id.index(), weak);
    }

    pub(super) fn get(&self, index: u64) -> Option<Entry> {
        let WeakEntry { log_id, log_time, record } = self.0.get(&index)?;
        let record = Bytes::from_owner(SharedRecord(record.upgrade()?));
        Some(Entry {
            log_id: *log_id,
            payload: EntryPayload::Normal(Proposal { log_time: *log_time, record }),
        })
    }

    /// Forgets the entries at and after `from`.
    pub(super) fn truncate(&mut self, from: u64) {
        self.0.split_off(&from);
    }
}
