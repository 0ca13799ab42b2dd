//! Orders the agents of a class by how far their results can be trusted.
//!
//! An agent with a fault leaves its Service only for one that comes before it. The first of them therefore always serves.

use serde::{Deserialize, Serialize};

/// From best to worst. Notes and the health RPC carry this, so the names are a format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Rank {
    #[default]
    Sound,
    /// It differs from another agent, and no majority shows which is right.
    Tied,
    /// A majority shares another result.
    Outvoted,
    /// It lacks a write or completes none, so any agent that serves is better.
    Unfit,
}

/// An agent's place in that order. The pod's name breaks a tie.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ranked<'a> {
    pub(crate) rank: Rank,
    pub(crate) pod: &'a str,
}
