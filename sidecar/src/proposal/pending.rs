//! Tracks commands that this agent has committed but not yet applied, so that a retry needs no second log
//! entry.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use decree_wire::command::{Fingerprint, Identity};
use decree_wire::position::Position;
use parking_lot::Mutex;

/// Maximum number of tracked commands.
const MAX_TRACKED: usize = 4096;

/// Commands committed through this agent and not yet known to be applied.
#[derive(Debug, Default)]
pub(super) struct PendingCommands(Mutex<PendingIndex>);

#[derive(Debug, Default)]
struct PendingIndex {
    /// In insertion order.
    order: VecDeque<(Arc<Identity>, Position)>,
    /// An identity has several positions only if the commands differ in content.
    places: HashMap<Arc<Identity>, Vec<(Position, Fingerprint)>>,
}

impl PendingCommands {
    /// The first position recorded for an identity, regardless of content.
    pub(super) fn position(&self, identity: &Identity) -> Option<Position> {
        self.0.lock().places.get(identity)?.first().map(|(position, _)| *position)
    }

    /// The position of an identical command at or after `next`. A command with the same identity but
    /// different content must go through the log, because which one owns the identity is decided only when
    /// they are applied.
    pub(super) fn same(
        &self,
        identity: &Identity,
        fingerprint: Fingerprint,
        next: Position,
    ) -> Option<Position> {
        let same = |own: &&(Position, Fingerprint)| own.0 >= next && own.1 == fingerprint;
        self.0.lock().places.get(identity)?.iter().find(same).map(|(position, _)| *position)
    }

    /// Records a command. Drops those before `next`, which are applied, and the oldest if the limit is
    /// reached.
    pub(super) fn remember(
        &self,
        identity: &Identity,
        fingerprint: Fingerprint,
        position: Position,
        next: Position,
    ) {
        let mut kept = self.0.lock();
        while kept.order.front().is_some_and(|(_, old)| *old < next) || kept.order.len() >= MAX_TRACKED {
            kept.forget_oldest();
        }
        let identity = Arc::new(identity.clone());
        kept.order.push_back((Arc::clone(&identity), position));
        kept.places.entry(identity).or_default().push((position, fingerprint));
    }
}

impl PendingIndex {
    fn forget_oldest(&mut self) {
        let Some((identity, position)) = self.order.pop_front() else { return };
        if let Some(places) = self.places.get_mut(&identity) {
            places.retain(|(at, _)| *at != position);
            if places.is_empty() {
                self.places.remove(&identity);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_found_by_its_identity_until_it_is_applied_or_makes_room() {
        let own = PendingCommands::default();
        let identity = |id: u64| Identity { source: "s".into(), id: id.to_string() };
        let (one, other) = (Fingerprint([1; 32]), Fingerprint([2; 32]));
        own.remember(&identity(0), one, Position(5), Position(0));
        own.remember(&identity(0), other, Position(6), Position(0));
        assert_eq!(own.position(&identity(0)), Some(Position(5)));
        assert_eq!(own.same(&identity(0), other, Position(0)), Some(Position(6)));
        assert_eq!(own.same(&identity(0), one, Position(6)), None, "already applied");
        assert_eq!(own.same(&identity(1), one, Position(0)), None);
        own.remember(&identity(1), one, Position(7), Position(6));
        assert_eq!(own.position(&identity(0)), Some(Position(6)));
        for id in 2..=MAX_TRACKED as u64 {
            own.remember(&identity(id), one, Position(6 + id), Position(6));
        }
        assert_eq!(own.position(&identity(0)), None, "evicted");
        assert_eq!(own.position(&identity(1)), Some(Position(7)));
        let kept = own.0.lock();
        assert_eq!((kept.order.len(), kept.places.len()), (MAX_TRACKED, MAX_TRACKED));
    }
}
