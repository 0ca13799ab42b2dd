//! The key under which a command is found in the deduplication window.

use decree_wire::command::Identity;
use decree_wire::position::Position;

use crate::util::sha256::Sha256;

/// The SHA-256 of an identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct IdentityKey(pub(crate) [u8; 32]);

impl IdentityKey {
    pub(crate) fn of(identity: &Identity) -> Self {
        // The length prefix keeps the boundary between source and id unambiguous.
        let length = (identity.source.len() as u64).to_be_bytes();
        Self(Sha256::of(&[&length, identity.source.as_bytes(), identity.id.as_bytes()]))
    }

    /// The key of a subscription's event, which its cursor deduplicates. No client's command can have it either.
    pub(super) fn of_event(position: Position) -> Self {
        Self::of(&Identity { source: String::new(), id: position.to_string() })
    }

    /// The key of a scheduled command. No record has an empty source, so no client's command can have this key.
    pub(crate) fn of_scheduled(identity: &Identity) -> Self {
        Self::of(&Identity { source: String::new(), id: identity.id.clone() })
    }
}
