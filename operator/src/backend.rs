//! The operator's side of each ordering backend.

pub mod kafka;
pub(crate) mod log;
pub mod pulsar;
pub mod raft;
