//! Finds the positions at which an identity may be, in about 3.5 bytes of memory for each position.
//!
//! Most identities are new, and a Bloom filter rules them out. For the rest, two bytes of each position's hash leave a
//! few candidates, which the caller confirms on disk.

use std::collections::BTreeMap;

use decree_wire::position::Position;
use fastbloom::BloomFilter;

use crate::replica::core::identity::IdentityKey;

/// Positions per filter. Each filter takes 192 KiB and has a false positive rate of 0.3%.
const PART_POSITIONS: usize = 1 << 17;
const FILTER_BITS: usize = 12 * PART_POSITIONS;
/// Tags are searched in chunks of this size, because `contains` is vectorized and `position` is not.
const SCAN_CHUNK: usize = 256;

/// The parts of the index, by their first position.
#[derive(Debug, Default)]
pub(super) struct IdentityIndex(BTreeMap<u64, Part>);

#[derive(Debug)]
struct Part {
    filter: BloomFilter,
    /// By position. Zero where there is no identity.
    tags: Vec<u16>,
}

/// The hash for the filter, and the tag. The key is a SHA-256, so its bytes need no further hashing.
fn split(&IdentityKey([a, b, c, d, e, f, g, h, i, j, ..]): &IdentityKey) -> (u64, u16) {
    (u64::from_le_bytes([a, b, c, d, e, f, g, h]), u16::from_le_bytes([i, j]).max(1))
}

impl IdentityIndex {
    pub(super) fn insert(&mut self, key: &IdentityKey, Position(position): Position) {
        let (hash, tag) = split(key);
        let slot = (position % PART_POSITIONS as u64) as usize;
        let Part { filter, tags } = self.0.entry(position - slot as u64).or_insert_with(|| Part {
            filter: BloomFilter::with_num_bits(FILTER_BITS).expected_items(PART_POSITIONS),
            tags: Vec::with_capacity(PART_POSITIONS),
        });
        filter.insert_hash(hash);
        tags.resize(tags.len().max(slot + 1), 0);
        tags[slot] = tag;
    }

    pub(super) fn may_contain(&self, key: &IdentityKey) -> bool {
        self.0.values().any(|part| part.filter.contains_hash(split(key).0))
    }

    /// Every position of the identity and a few others, in order.
    pub(super) fn candidates(&self, key: &IdentityKey) -> Vec<Position> {
        let (hash, tag) = split(key);
        let mut found = Vec::new();
        for (first, part) in self.0.iter().filter(|(_, part)| part.filter.contains_hash(hash)) {
            for (chunk, tags) in
                part.tags.chunks(SCAN_CHUNK).enumerate().filter(|(_, tags)| tags.contains(&tag))
            {
                let slots = (chunk * SCAN_CHUNK..).zip(tags).filter(|(_, other)| **other == tag);
                found.extend(slots.map(|(slot, _)| Position(first + slot as u64)));
            }
        }
        found
    }

    /// Drops the parts that cover only positions before `floor`.
    pub(super) fn forget_before(&mut self, Position(floor): Position) {
        self.0.retain(|first, _| floor.saturating_sub(*first) < PART_POSITIONS as u64);
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_128;

    use super::*;

    fn key(n: u64) -> IdentityKey {
        let mut hash = [0; 32];
        hash[..16].copy_from_slice(&xxh3_128(&n.to_be_bytes()).to_be_bytes());
        IdentityKey(hash)
    }

    #[test]
    fn the_index_has_no_false_negatives_and_few_false_positives() {
        let mut index = IdentityIndex::default();
        let window = 3 * PART_POSITIONS as u64;
        let end = 2 * window;
        for n in 0..end {
            index.insert(&key(n), Position(n));
            index.forget_before(Position(n.saturating_sub(window)));
        }
        assert!((end - window - 1..end).all(|n| index.may_contain(&key(n))));
        for n in (end - window - 1..end).step_by(1009) {
            let candidates = index.candidates(&key(n));
            assert!(candidates.contains(&Position(n)) && candidates.len() < 16, "{n}: {candidates:?}");
        }
        let others = (0..10_000).filter(|n| index.may_contain(&key(end + n))).count();
        assert!(others < 300, "{others} false positives in 10,000");
        assert_eq!(index.0.len(), 4, "expired parts are dropped");
    }
}
