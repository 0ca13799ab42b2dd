//! The bootstrap parameters of a group, which every member stores on its disk.

use decree_wire::ancestor::{self, Ancestor};
use decree_wire::group::{self, Durability, MemberId};
use decree_wire::position::{Incarnation, Position};
use serde::{Deserialize, Serialize};

/// The bootstrap parameters of one incarnation. They never change once stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Genesis {
    /// The ID of this epoch of the group.
    pub incarnation: Incarnation,
    /// The offset from Raft index to position, except for entries inherited from an ancestor. This
    /// incarnation's positions are above those of all earlier ones.
    pub base: Position,
    /// The founding member. `None` with static membership, where the members choose it themselves.
    pub first: Option<MemberId>,
    /// When an append is acknowledged.
    pub durability: Durability,
    /// The earlier incarnations, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<Ancestor>,
}

impl Genesis {
    /// Creates the genesis of a group with static membership.
    pub fn fixed(incarnation: Incarnation) -> Self {
        let durability = Durability::default();
        let ancestors = Vec::new();
        Self { incarnation, base: Position(0), first: None, durability, ancestors }
    }

    /// Converts to the operator's representation. Returns `None` with static membership.
    pub(crate) fn to_wire(&self) -> Option<group::Genesis> {
        let Self { incarnation, base, first, durability, ancestors } = self.clone();
        Some(group::Genesis { incarnation, base, first: first?, durability, ancestors })
    }

    /// Converts a Raft index to a position.
    pub fn position(&self, index: u64) -> Position {
        ancestor::position(self.base, &self.ancestors, index)
    }

    /// Converts a position to a Raft index. A position that was never assigned maps to the next entry.
    pub fn index(&self, position: Position) -> u64 {
        ancestor::index(self.base, &self.ancestors, position)
    }
}

impl From<group::Genesis> for Genesis {
    fn from(wire: group::Genesis) -> Self {
        let group::Genesis { incarnation, base, first, durability, ancestors } = wire;
        Self { incarnation, base, first: Some(first), durability, ancestors }
    }
}
