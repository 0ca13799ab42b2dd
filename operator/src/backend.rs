//! The operator's side of each ordering backend.

pub mod kafka;
pub mod pulsar;
pub mod raft;
