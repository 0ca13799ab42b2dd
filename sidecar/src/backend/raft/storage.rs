//! A member's persistent state: its identity, the Raft log and vote, and the disk space they use.

pub(crate) mod conflict;
pub(crate) mod damage;
pub mod disk;
pub mod genesis;
pub mod log_store;
mod marker;
pub(crate) mod prefix;
pub(crate) mod stale;
pub mod state_machine;
pub mod watermark;
