//! Agent heartbeats on the Raft backend. Every member sends them to the leader, which the operator polls.

pub mod inbox;
pub mod sender;
