//! Raft member IDs and the genesis, which holds the bootstrap parameters of an epoch.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::ancestor::{self, Ancestor};
use crate::position::{EngineName, Incarnation, Position};

/// A member ID. It is generated when the member's storage is initialized, lost with that storage, and never
/// reused.
///
/// Serialized as 16 hexadecimal digits, because some JSON parsers cannot represent 64-bit integers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

impl MemberId {
    /// Placeholder for the first member of an epoch that is known only from the decisions topic. Never
    /// generated.
    pub const UNKNOWN: Self = Self(0);
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Error from parsing a [`MemberId`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid member ID {0:?}: expected 16 lower-case hexadecimal digits")]
pub struct NoMemberId(String);

impl FromStr for MemberId {
    type Err = NoMemberId;

    fn from_str(text: &str) -> Result<Self, NoMemberId> {
        let digits = text.len() == 16 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        match u64::from_str_radix(text, 16) {
            Ok(id) if digits => Ok(Self(id)),
            _ => Err(NoMemberId(text.to_owned())),
        }
    }
}

impl Serialize for MemberId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for MemberId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// Immutable bootstrap parameters of an epoch. Recovery creates a new genesis with a new incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Genesis {
    /// Epoch ID. Peers from another epoch are rejected.
    pub incarnation: Incarnation,
    /// Offset from Raft index to position for this epoch's own entries. Their positions exceed those of all
    /// ancestors.
    pub base: Position,
    /// The only member that may bootstrap the group.
    pub first: MemberId,
    /// When a command is acknowledged.
    #[serde(default)]
    pub durability: Durability,
    /// Previous epochs, oldest first. The last is the parent, whose failure caused this epoch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<Ancestor>,
}

impl Genesis {
    /// Converts a Raft index to a position.
    pub fn position(&self, index: u64) -> Position {
        ancestor::position(self.base, &self.ancestors, index)
    }

    /// Returns the epoch that this one replaced.
    pub fn parent(&self) -> Option<&Ancestor> {
        self.ancestors.last()
    }

    /// Returns whether `incarnation` is an ancestor of this epoch.
    pub fn descends_from(&self, incarnation: &Incarnation) -> bool {
        self.ancestors.iter().any(|ancestor| ancestor.incarnation == *incarnation)
    }

    /// Derives the genesis of the next epoch, bootstrapped by member `first`.
    ///
    /// `log` is the epoch (this one or an ancestor) and last Raft index of that member's log, or `None` to
    /// start empty. New positions start beyond `known`, so that no known position is reused.
    #[must_use]
    pub fn child(
        &self,
        incarnation: Incarnation,
        first: MemberId,
        log: Option<(&Incarnation, u64)>,
        known: Position,
    ) -> Self {
        let current = Ancestor { incarnation: self.incarnation.clone(), base: self.base, fork: None };
        let epochs: Vec<Ancestor> = self.ancestors.iter().cloned().chain([current]).collect();
        let (source, last) = log.map_or((&self.incarnation, None), |(source, last)| (source, Some(last)));
        let ancestors = ancestor::forked(&epochs, source, last);
        let forks = ancestors.iter().filter_map(|ancestor| ancestor.fork);
        // This epoch may have assigned positions that were never observed.
        let first_assigned = self.position(ancestor::first(&self.ancestors));
        let known = forks.max().map_or(known, |fork| fork.max(known)).max(first_assigned);
        let base = ancestor::add_margin(known, &ancestors).0.saturating_sub(last.unwrap_or_default());
        Self { incarnation, base: Position(base), first, durability: self.durability, ancestors }
    }
}

/// When a command is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Durability {
    /// Once a majority of voters has it on disk.
    #[default]
    Quorum,
    /// Once it is also on the decisions topic. Replicas apply only published entries, so losing all disks at
    /// once loses nothing that was acknowledged or applied.
    Published,
}

/// Returns the Kafka transactional ID with which an epoch publishes decisions. The newest producer with this
/// ID fences the others.
pub fn transactional_id(engine: &EngineName, incarnation: &Incarnation) -> String {
    format!("decree.{}.{}.{incarnation}", engine.namespace, engine.name)
}

/// Identifies a Raft log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogId {
    /// The term in which the entry was appended.
    pub term: u64,
    /// The Raft index.
    pub index: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ancestor::MARGIN;

    #[test]
    fn a_child_epoch_never_reuses_a_position() {
        let name = |name: &str| Incarnation(name.into());
        let first = Genesis {
            incarnation: name("a"),
            base: Position(0),
            first: MemberId(1),
            durability: Durability::Quorum,
            ancestors: vec![],
        };
        let child = first.child(name("b"), MemberId(2), Some((&name("a"), 100)), Position(120));
        assert_eq!((child.position(100), child.position(101)), (Position(100), Position(121 + MARGIN)));
        assert_eq!(child.parent().unwrap().fork, Some(Position(100)));
        let grandchild = child.child(name("c"), MemberId(3), Some((&name("b"), 110)), Position(0));
        let last = child.position(110);
        assert_eq!(
            (grandchild.position(110), grandchild.position(111)),
            (last, Position(last.0 + 1 + MARGIN))
        );
        let older = grandchild.child(name("d"), MemberId(4), Some((&name("a"), 105)), Position(7));
        assert_eq!(
            (older.position(105), older.position(106)),
            (Position(105), Position(grandchild.position(111).0 + 1 + MARGIN))
        );
        // Two consecutive epochs inherit a long log, and none of their own positions was observed.
        let long = |log: u64, parent: &Genesis, epoch: &str| {
            parent.child(name(epoch), MemberId(2), Some((&name("a"), log)), Position(100_000))
        };
        let second = long(100_000, &first, "b");
        let third = long(99_990, &second, "c");
        assert!(third.position(99_991) > second.position(100_001), "{third:?}");
        let empty = grandchild.child(name("e"), MemberId(5), None, last);
        assert!(empty.position(0) > last && empty.ancestors.iter().all(|epoch| epoch.fork.is_none()));
        assert!(empty.descends_from(&name("a")) && !empty.descends_from(&name("e")));
        // Years of entries may have gone unobserved.
        assert!(empty.position(0) > grandchild.position(1 << 39));
        let text = serde_json::to_string(&first).unwrap();
        assert!(!text.contains("ancestors") && serde_json::from_str::<Genesis>(&text).unwrap() == first);
    }

    #[test]
    fn a_member_id_is_exactly_16_lower_case_hex_digits() {
        let id = MemberId(0x1f);
        assert_eq!(serde_json::to_string(&id).unwrap(), "\"000000000000001f\"");
        assert_eq!("000000000000001f".parse(), Ok(id));
        assert_eq!(serde_json::from_str::<MemberId>("\"ffffffffffffffff\"").unwrap(), MemberId(u64::MAX));
        for other in ["1f", "", "000000000000001F", "+00000000000001f", "000000000000001g"] {
            assert!(other.parse::<MemberId>().is_err(), "{other}");
        }
    }
}
