//! Bloom filters over the identities in the journal. Most identities are new, and a disk lookup for each
//! would dominate the cost of a command.
//!
//! Filters are added and dropped as the window advances. A possible match is confirmed on disk.

use std::ops::Range;

use decree_wire::position::Position;
use fastbloom::BloomFilter;
use parking_lot::{Mutex, MutexGuard};

/// Identities per filter. Each filter takes 192 KiB and has a false positive rate of 0.3%.
const FILTER_CAPACITY: usize = 1 << 17;
const BITS: usize = 12 * FILTER_CAPACITY;
/// Maximum number of filters, more than the largest window needs. Beyond it, the last filter overfills and
/// causes extra lookups.
const MAX_FILTERS: usize = 16;

/// An approximate set of the identities in the window.
#[derive(Debug, Default)]
pub(super) struct IdentityFilter(Mutex<Filters>);

#[derive(Debug, Default)]
struct Filters {
    parts: Vec<Part>,
    /// Positions from the previous process that are not in the filters yet. While set, every identity may
    /// match.
    missing: Option<Range<Position>>,
}

#[derive(Debug)]
struct Part {
    filter: BloomFilter,
    count: usize,
    newest: Position,
}

impl IdentityFilter {
    /// Adds an identity. Call this before writing it to the journal, since a lookup can follow immediately.
    pub(super) fn insert(&self, hash: &[u8; 32], position: Position) {
        let parts = &mut self.filters().parts;
        if parts.len() < MAX_FILTERS && parts.last().is_none_or(|part| part.count >= FILTER_CAPACITY) {
            let filter = BloomFilter::with_num_bits(BITS).expected_items(FILTER_CAPACITY);
            parts.push(Part { filter, count: 0, newest: position });
        }
        if let Some(part) = parts.last_mut() {
            part.filter.insert(hash);
            part.count += 1;
            part.newest = part.newest.max(position);
        }
    }

    /// Whether the identity may have been added. If `false`, it was never added or is before the floor.
    pub(super) fn may_contain(&self, hash: &[u8; 32]) -> bool {
        let filters = self.filters();
        filters.missing.is_some() || filters.parts.iter().any(|part| part.filter.contains(hash))
    }

    /// Drops the filters that cover only positions before `floor`.
    pub(super) fn forget_before(&self, floor: Position) {
        self.filters().parts.retain(|part| part.newest >= floor);
    }

    /// The positions that still have to be backfilled.
    pub(super) fn missing(&self) -> Option<Range<Position>> {
        self.filters().missing.clone()
    }

    /// Sets the positions that still have to be backfilled.
    pub(super) fn set_missing(&self, missing: Option<Range<Position>>) {
        self.filters().missing = missing;
    }

    fn filters(&self) -> MutexGuard<'_, Filters> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(n: u64) -> [u8; 32] {
        let mut hash = [0; 32];
        hash[..8].copy_from_slice(&n.to_be_bytes());
        hash
    }

    #[test]
    fn the_filter_has_no_false_negatives_and_few_false_positives() {
        let (filter, window) = (IdentityFilter::default(), 3 * FILTER_CAPACITY as u64);
        let end = 2 * window;
        for n in 0..end {
            filter.insert(&name(n), Position(n));
            filter.forget_before(Position(n.saturating_sub(window)));
        }
        assert!((end - window..end).all(|n| filter.may_contain(&name(n))));
        let others = (0..10_000).filter(|n| filter.may_contain(&name(end + n))).count();
        assert!(others < 300, "{others} false positives in 10,000");
        assert!(filter.filters().parts.len() <= 5, "expired filters are dropped");
    }

    #[test]
    fn inserting_an_older_identity_late_does_not_expire_a_newer_one() {
        let filter = IdentityFilter::default();
        filter.insert(&name(1000), Position(1000));
        filter.insert(&name(5), Position(5));
        filter.forget_before(Position(500));
        assert!(filter.may_contain(&name(1000)));
    }
}
