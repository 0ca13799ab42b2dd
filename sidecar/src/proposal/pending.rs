//! Tracks commands that this agent has committed but not yet applied, so that a retry needs no second log
//! entry.
//!
//! The index stays in memory, so it uses keyed hashes, which cost a fraction of the SHA-256 that replicas store.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, RandomState};

use decree_wire::command::{Command, Identity};
use decree_wire::position::Position;
use parking_lot::Mutex;

/// Maximum number of tracked commands.
const MAX_TRACKED: usize = 4096;

/// Commands committed through this agent and not yet known to be applied.
#[derive(Debug, Default)]
pub(super) struct PendingCommands {
    index: Mutex<PendingIndex>,
    hashers: [RandomState; 2],
}

/// The hash of an identity. It has 128 bits, because a collision would answer a command with another's outcome.
type IdentityHash = [u64; 2];

/// A command's identity and content, as the client sent them.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingKey {
    identity: IdentityHash,
    content: u64,
}

#[derive(Debug, Default)]
struct PendingIndex {
    /// In insertion order.
    order: VecDeque<(IdentityHash, Position)>,
    /// The hash of each command's content. An identity has several positions only if those differ.
    positions: BTreeMap<(IdentityHash, Position), u64>,
}

impl PendingCommands {
    pub(super) fn key(&self, identity: &Identity, command: &Command) -> PendingKey {
        PendingKey {
            identity: self.hash(identity),
            content: self.hashers[0].hash_one(command.fingerprint_input()),
        }
    }

    fn hash(&self, identity: &Identity) -> IdentityHash {
        self.hashers.each_ref().map(|hasher| hasher.hash_one((&identity.source, &identity.id)))
    }

    /// The first position recorded for an identity, regardless of content.
    pub(super) fn position(&self, identity: &Identity) -> Option<Position> {
        self.index.lock().entries(self.hash(identity), Position(0)).next().map(|(position, _)| position)
    }

    /// The position of an identical command at or after `next`. A command with the same identity but
    /// different content must go through the log, because which one owns the identity is decided only when
    /// they are applied.
    pub(super) fn find_identical(&self, key: PendingKey, next: Position) -> Option<Position> {
        let index = self.index.lock();
        index
            .entries(key.identity, next)
            .find_map(|(position, content)| (content == key.content).then_some(position))
    }

    /// Records a command. Drops those before `next`, which are applied, and the oldest if the limit is
    /// reached.
    pub(super) fn insert(&self, key: PendingKey, position: Position, next: Position) {
        let mut index = self.index.lock();
        while index.order.front().is_some_and(|(_, old)| *old < next) || index.order.len() >= MAX_TRACKED {
            index.evict_oldest();
        }
        index.order.push_back((key.identity, position));
        index.positions.insert((key.identity, position), key.content);
    }
}

impl PendingIndex {
    /// The commands with this identity at or after `from`, in log order.
    fn entries(&self, identity: IdentityHash, from: Position) -> impl Iterator<Item = (Position, u64)> {
        let entries = self.positions.range((identity, from)..=(identity, Position(u64::MAX)));
        entries.map(|(&(_, position), &content)| (position, content))
    }

    fn evict_oldest(&mut self) {
        if let Some(key) = self.order.pop_front() {
            self.positions.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_tracked_until_it_is_applied_or_evicted() {
        let pending = PendingCommands::default();
        let identity = |id: u64| Identity { source: "s".into(), id: id.to_string() };
        let key = |id, payload: &'static str| {
            pending.key(&identity(id), &Command { payload: payload.into(), ..Command::default() })
        };
        pending.insert(key(0, "one"), Position(5), Position(0));
        pending.insert(key(0, "other"), Position(6), Position(0));
        assert_eq!(pending.position(&identity(0)), Some(Position(5)));
        assert_eq!(pending.find_identical(key(0, "other"), Position(0)), Some(Position(6)));
        assert_eq!(pending.find_identical(key(0, "one"), Position(6)), None, "already applied");
        assert_eq!(pending.find_identical(key(1, "one"), Position(0)), None);
        pending.insert(key(1, "one"), Position(7), Position(6));
        assert_eq!(pending.position(&identity(0)), Some(Position(6)));
        for id in 2..=MAX_TRACKED as u64 {
            pending.insert(key(id, "one"), Position(6 + id), Position(6));
        }
        assert_eq!(pending.position(&identity(0)), None, "evicted");
        assert_eq!(pending.position(&identity(1)), Some(Position(7)));
        let index = pending.index.lock();
        assert_eq!((index.order.len(), index.positions.len()), (MAX_TRACKED, MAX_TRACKED));
    }
}
