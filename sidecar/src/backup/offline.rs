//! Exports from what a Raft group has stored, without a running agent.

pub(super) mod agents;
pub(super) mod bucket;
mod write;
