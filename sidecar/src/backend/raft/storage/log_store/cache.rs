//! An in-memory cache of the newest entries: all unflushed ones, plus recent ones that readers are likely to
//! need next.

use std::collections::VecDeque;
use std::ops::Range;

use openraft::EntryPayload;

use crate::backend::raft::types::Entry;

/// The cache size in bytes above which flushed entries are evicted.
const CACHE_BYTES: usize = 1 << 20;

/// Consecutive entries up to the end of the log.
#[derive(Debug, Default)]
pub(super) struct Tail {
    entries: VecDeque<Entry>,
    /// The index of the first entry, or of the next one if the cache is empty.
    start: u64,
    /// The index below which all entries are on disk.
    flushed: u64,
    bytes: usize,
    /// The part of `bytes` that is not on disk yet.
    unflushed: usize,
}

impl Tail {
    /// Creates an empty cache for a fully flushed log whose next index is `next`.
    pub(super) fn new(next: u64) -> Self {
        Self { start: next, flushed: next, ..Self::default() }
    }

    /// Returns the first cached index.
    pub(super) fn start(&self) -> u64 {
        self.start
    }

    /// Returns the index after the last entry.
    pub(super) fn next(&self) -> u64 {
        self.start + self.entries.len() as u64
    }

    /// Appends an entry. A nonconsecutive index, as after a snapshot, resets the cache.
    pub(super) fn push(&mut self, entry: Entry) {
        let index = entry.log_id.index();
        if index != self.next() {
            *self = Self::new(index);
        }
        self.bytes += size(&entry);
        self.unflushed += size(&entry);
        self.entries.push_back(entry);
    }

    /// Removes the entries at and after `from`.
    pub(super) fn truncate(&mut self, from: u64) {
        while self.next() > from
            && let Some(entry) = self.entries.pop_back()
        {
            let index = self.start + self.entries.len() as u64;
            self.forget(index, &entry);
        }
        self.start = self.start.min(from);
        self.flushed = self.flushed.min(from);
    }

    /// Removes the entries before `to`.
    pub(super) fn purge(&mut self, to: u64) {
        while self.start < to && self.pop() {}
        if self.entries.is_empty() && self.start < to {
            *self = Self::new(to);
        }
    }

    /// Returns the index below which all entries are on disk.
    pub(super) fn on_disk(&self) -> u64 {
        self.flushed
    }

    /// Marks the entries below `next` as flushed, and evicts any excess.
    pub(super) fn flushed(&mut self, next: u64) {
        let flushed = self.flushed.max(next.min(self.next()));
        let offset = |index: u64| usize::try_from(index.saturating_sub(self.start)).unwrap_or(usize::MAX);
        let newly_flushed = self.entries.range(offset(self.flushed)..offset(flushed));
        self.unflushed -= newly_flushed.map(size).sum::<usize>();
        self.flushed = flushed;
        while self.bytes > CACHE_BYTES && self.start < self.flushed && self.pop() {}
    }

    /// Returns the number of bytes not on disk yet.
    pub(super) fn unflushed(&self) -> usize {
        self.unflushed
    }

    /// Returns the entries in `range`, up to `bytes` bytes but at least one. The range must start inside the
    /// cache.
    pub(super) fn range(&self, range: Range<u64>, bytes: usize) -> Vec<Entry> {
        let skip = usize::try_from(range.start.saturating_sub(self.start)).unwrap_or(usize::MAX);
        let count = usize::try_from(range.end.saturating_sub(range.start)).unwrap_or(usize::MAX);
        let mut limit = ByteBudget::new(bytes);
        self.entries.iter().skip(skip).take(count).take_while(|entry| limit.admits(entry)).cloned().collect()
    }

    fn pop(&mut self) -> bool {
        let popped = self.entries.pop_front();
        if let Some(entry) = &popped {
            self.forget(self.start, entry);
            self.start += 1;
        }
        popped.is_some()
    }

    fn forget(&mut self, index: u64, entry: &Entry) {
        self.bytes -= size(entry);
        if index >= self.flushed {
            self.unflushed -= size(entry);
        }
    }
}

/// A byte budget that always admits the first entry.
pub(super) struct ByteBudget {
    left: usize,
    first: bool,
}

impl ByteBudget {
    pub(super) fn new(bytes: usize) -> Self {
        Self { left: bytes, first: true }
    }

    pub(super) fn has_room(&self, bytes: usize) -> bool {
        bytes <= self.left
    }

    pub(super) fn admits(&mut self, entry: &Entry) -> bool {
        let size = size(entry);
        let admits = self.first || size <= self.left;
        self.left = self.left.saturating_sub(size);
        self.first = false;
        admits
    }
}

/// Returns an entry's approximate size in memory.
pub(super) fn size(entry: &Entry) -> usize {
    let payload = match &entry.payload {
        EntryPayload::Normal(proposal) => proposal.record.len(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    size_of::<Entry>() + payload
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::backend::raft::types::{CommittedLeaderId, LogId, Proposal};

    fn entry(index: u64, size: usize) -> Entry {
        let proposal = Proposal { log_time: 0, record: Bytes::from(vec![0; size]) };
        Entry {
            log_id: LogId::new(CommittedLeaderId::new(1), index),
            payload: EntryPayload::Normal(proposal),
        }
    }

    fn indexes(tail: &Tail, range: Range<u64>, bytes: usize) -> Vec<u64> {
        tail.range(range, bytes).iter().map(|entry| entry.log_id.index()).collect()
    }

    #[test]
    fn unflushed_entries_stay_cached_and_flushed_ones_are_evicted() {
        let mut tail = Tail::new(5);
        for index in 5..15 {
            tail.push(entry(index, CACHE_BYTES / 4));
        }
        assert_eq!((tail.start(), tail.next()), (5, 15));
        tail.flushed(8);
        assert_eq!(tail.start(), 8);
        tail.flushed(15);
        assert!(tail.start() > 10 && tail.next() == 15, "{}", tail.start());
        assert_eq!(indexes(&tail, 13..20, usize::MAX), [13, 14]);
        assert_eq!(indexes(&tail, 13..20, 0), [13], "at least one entry is returned");
    }

    #[test]
    fn unflushed_bytes_track_flushes_truncations_and_purges() {
        let mut tail = Tail::new(0);
        for index in 0..10 {
            tail.push(entry(index, 100));
        }
        let each = size(&entry(0, 100));
        assert_eq!(tail.unflushed(), 10 * each);
        tail.flushed(4);
        assert_eq!(tail.unflushed(), 6 * each);
        tail.truncate(8);
        assert_eq!(tail.unflushed(), 4 * each);
        tail.purge(6);
        assert_eq!(tail.unflushed(), 2 * each);
        tail.truncate(2);
        tail.push(entry(30, 100));
        assert_eq!(tail.unflushed(), each);
        tail.flushed(31);
        assert_eq!(tail.unflushed(), 0);
    }

    #[test]
    fn truncating_and_purging_move_the_cache_bounds() {
        let mut tail = Tail::new(0);
        for index in 0..10 {
            tail.push(entry(index, 1));
        }
        tail.flushed(10);
        tail.truncate(7);
        tail.flushed(10);
        tail.push(entry(7, 1));
        tail.purge(3);
        assert_eq!(indexes(&tail, 3..10, usize::MAX), [3, 4, 5, 6, 7]);
        tail.truncate(1);
        assert_eq!((tail.start(), tail.next()), (1, 1));
        tail.purge(20);
        assert_eq!((tail.start(), tail.next()), (20, 20));
        tail.push(entry(30, 1));
        assert_eq!((tail.start(), tail.next()), (30, 31));
    }
}
