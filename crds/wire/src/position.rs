//! Log positions, epoch IDs, engine names and per-entry seeds.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An entry's position in the log: a Kafka offset, or a group's base plus the Raft index.
///
/// Positions increase but may have gaps, for example from transaction markers and aborted records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Position(pub u64);

impl Position {
    /// Returns the following position.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The ID of a log epoch: the Kafka topic ID, or the ID in a group's genesis.
///
/// A log that is deleted and recreated keeps its name but gets a new incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Incarnation(pub String);

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// An engine's namespace and name, which identify the owner of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EngineName {
    /// The Kubernetes namespace.
    pub namespace: String,
    /// `metadata.name`.
    pub name: String,
}

impl fmt::Display for EngineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// Derives a random seed for an entry that is identical in every agent.
///
/// It is the first eight bytes (big endian) of SHA-256 over the incarnation, a zero byte and the big-endian
/// position.
pub fn seed(incarnation: &Incarnation, position: Position) -> u64 {
    let mut hash = ring::digest::Context::new(&ring::digest::SHA256);
    hash.update(incarnation.0.as_bytes());
    hash.update(&[0]);
    hash.update(&position.0.to_be_bytes());
    let hash = hash.finish();
    let bytes = hash.as_ref();
    u64::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3], bytes[4], bytes[5], bytes[6], bytes[7]])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_depends_only_on_incarnation_and_position() {
        let a = Incarnation("a".into());
        assert_eq!(seed(&a, Position(7)), seed(&a.clone(), Position(7)));
        assert_ne!(seed(&a, Position(7)), seed(&a, Position(8)));
        assert_ne!(seed(&a, Position(7)), seed(&Incarnation("b".into()), Position(7)));
    }
}
