//! Finds the positions at which an identity may be, in about 3.5 bytes of memory for each position.
//!
//! Most identities are new, and a Bloom filter rules them out. For the rest, two bytes of each position's hash leave a
//! few candidates, which the caller confirms on disk. A long run of positions without an identity takes no memory, because
//! the entries of recorded calls can make the window many times longer.

use decree_wire::position::Position;
use fastbloom::BloomFilter;

use crate::replica::core::identity::IdentityKey;

/// Tags per filter. Each filter takes 192 KiB and has a false positive rate of 0.3%.
const PART_POSITIONS: usize = 1 << 17;
const FILTER_BITS: usize = 12 * PART_POSITIONS;
/// Tags are searched in chunks of this size, because `contains` is vectorized and `position` is not.
const SCAN_CHUNK: usize = 256;
/// A longer gap between two identities starts a new run.
const MAX_GAP: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct IdentityIndex {
    parts: Vec<Part>,
    floor: Position,
}

#[derive(Debug)]
struct Part {
    filter: BloomFilter,
    /// By position within each run. Zero where there is no identity.
    tags: Vec<u16>,
    /// The index of each run's first tag, and its position.
    runs: Vec<(usize, u64)>,
    highest: u64,
}

impl Part {
    fn position(&self, index: usize) -> u64 {
        let (start, first) = self.runs[self.runs.partition_point(|(start, _)| *start <= index) - 1];
        first + (index - start) as u64
    }

    fn push(&mut self, position: u64, tag: u16) {
        let next = self.runs.last().map(|(start, first)| first + (self.tags.len() - start) as u64);
        match next.and_then(|next| position.checked_sub(next)) {
            Some(gap @ ..=MAX_GAP) => self.tags.resize(self.tags.len() + gap as usize, 0),
            _ => self.runs.push((self.tags.len(), position)),
        }
        self.tags.push(tag);
        self.highest = self.highest.max(position);
    }
}

/// The hash for the filter, and the tag. The key is a SHA-256, so its bytes need no further hashing.
fn split(&IdentityKey([a, b, c, d, e, f, g, h, i, j, ..]): &IdentityKey) -> (u64, u16) {
    (u64::from_le_bytes([a, b, c, d, e, f, g, h]), u16::from_le_bytes([i, j]).max(1))
}

impl IdentityIndex {
    pub(super) fn insert(&mut self, key: &IdentityKey, position: Position) {
        if self.parts.iter().any(|part| part.highest >= position.0)
            && self.candidates(key).contains(&position)
        {
            return;
        }
        if self.parts.last().is_none_or(|part| part.tags.len() >= PART_POSITIONS) {
            self.parts.push(Part {
                filter: BloomFilter::with_num_bits(FILTER_BITS).expected_items(PART_POSITIONS),
                tags: Vec::with_capacity(PART_POSITIONS + MAX_GAP as usize),
                runs: Vec::new(),
                highest: 0,
            });
        }
        let Some(part) = self.parts.last_mut() else { return };
        let (hash, tag) = split(key);
        part.filter.insert_hash(hash);
        part.push(position.0, tag);
    }

    pub(super) fn may_contain(&self, key: &IdentityKey) -> bool {
        self.parts.iter().any(|part| part.filter.contains_hash(split(key).0))
    }

    /// Every position of the identity and a few others, in order.
    pub(super) fn candidates(&self, key: &IdentityKey) -> Vec<Position> {
        let (hash, tag) = split(key);
        let mut found = Vec::new();
        for part in self.parts.iter().filter(|part| part.filter.contains_hash(hash)) {
            for (chunk, tags) in
                part.tags.chunks(SCAN_CHUNK).enumerate().filter(|(_, tags)| tags.contains(&tag))
            {
                let indexes = (chunk * SCAN_CHUNK..).zip(tags).filter(|(_, other)| **other == tag);
                found.extend(indexes.map(|(index, _)| Position(part.position(index))));
            }
        }
        found.retain(|position| *position >= self.floor);
        found.sort_unstable();
        found
    }

    /// Leaves out the positions before `floor`, and drops the parts that have no other.
    pub(super) fn forget_before(&mut self, floor: Position) {
        self.floor = floor;
        self.parts.retain(|part| part.highest >= floor.0);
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
        assert_eq!(index.parts.len(), 4, "expired parts are dropped");
    }

    #[test]
    fn gaps_and_repeated_rows_take_no_room() {
        let mut index = IdentityIndex::default();
        let position = |n: u64| Position(n * n * 10);
        for n in (0..2000).chain(0..2000) {
            index.insert(&key(n), position(n));
        }
        index.insert(&key(2000), Position(5));
        assert!((0..2000).all(|n| index.candidates(&key(n)).contains(&position(n))));
        assert!(index.candidates(&key(2000)).contains(&Position(5)));
        assert_eq!((index.parts.len(), index.parts[0].tags.len()), (1, 2001));
    }
}
