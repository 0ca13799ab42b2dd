//! Tracks commands that this agent has committed but not yet applied, so that a retry needs no second log
//! entry.

use std::collections::{BTreeMap, VecDeque};

use decree_wire::command::{Fingerprint, Identity};
use decree_wire::position::Position;
use parking_lot::Mutex;

use crate::replica::IdentityKey;

/// Maximum number of tracked commands.
const MAX_TRACKED: usize = 4096;

/// Commands committed through this agent and not yet known to be applied.
#[derive(Debug, Default)]
pub(super) struct PendingCommands(Mutex<PendingIndex>);

#[derive(Debug, Default)]
struct PendingIndex {
    /// In insertion order.
    order: VecDeque<(IdentityKey, Position)>,
    /// An identity has several positions only if the commands differ in content.
    positions: BTreeMap<(IdentityKey, Position), Fingerprint>,
}

impl PendingCommands {
    /// The first position recorded for an identity, regardless of content.
    pub(super) fn position(&self, identity: &Identity) -> Option<Position> {
        self.0.lock().entries(identity, Position(0)).next().map(|(position, _)| position)
    }

    /// The position of an identical command at or after `next`. A command with the same identity but
    /// different content must go through the log, because which one owns the identity is decided only when
    /// they are applied.
    pub(super) fn find_identical(
        &self,
        identity: &Identity,
        fingerprint: Fingerprint,
        next: Position,
    ) -> Option<Position> {
        self.0
            .lock()
            .entries(identity, next)
            .find_map(|(position, other)| (other == fingerprint).then_some(position))
    }

    /// Records a command. Drops those before `next`, which are applied, and the oldest if the limit is
    /// reached.
    pub(super) fn insert(
        &self,
        identity: &Identity,
        fingerprint: Fingerprint,
        position: Position,
        next: Position,
    ) {
        let mut index = self.0.lock();
        while index.order.front().is_some_and(|(_, old)| *old < next) || index.order.len() >= MAX_TRACKED {
            index.evict_oldest();
        }
        let key = (IdentityKey::of(identity), position);
        index.order.push_back(key);
        index.positions.insert(key, fingerprint);
    }
}

impl PendingIndex {
    /// The commands with this identity at or after `from`, in log order.
    fn entries(&self, identity: &Identity, from: Position) -> impl Iterator<Item = (Position, Fingerprint)> {
        let key = IdentityKey::of(identity);
        let entries = self.positions.range((key, from)..=(key, Position(u64::MAX)));
        entries.map(|(&(_, position), &fingerprint)| (position, fingerprint))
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
        let one = Fingerprint([1; 32]);
        let other = Fingerprint([2; 32]);
        pending.insert(&identity(0), one, Position(5), Position(0));
        pending.insert(&identity(0), other, Position(6), Position(0));
        assert_eq!(pending.position(&identity(0)), Some(Position(5)));
        assert_eq!(pending.find_identical(&identity(0), other, Position(0)), Some(Position(6)));
        assert_eq!(pending.find_identical(&identity(0), one, Position(6)), None, "already applied");
        assert_eq!(pending.find_identical(&identity(1), one, Position(0)), None);
        pending.insert(&identity(1), one, Position(7), Position(6));
        assert_eq!(pending.position(&identity(0)), Some(Position(6)));
        for id in 2..=MAX_TRACKED as u64 {
            pending.insert(&identity(id), one, Position(6 + id), Position(6));
        }
        assert_eq!(pending.position(&identity(0)), None, "evicted");
        assert_eq!(pending.position(&identity(1)), Some(Position(7)));
        let index = pending.0.lock();
        assert_eq!((index.order.len(), index.positions.len()), (MAX_TRACKED, MAX_TRACKED));
    }
}
