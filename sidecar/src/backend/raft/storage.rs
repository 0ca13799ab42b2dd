//! A member's persistent state: its identity, the Raft log and vote, and the disk space they use.

pub mod disk;
pub mod genesis;
pub mod log_store;
pub(crate) mod prefix;
pub(crate) mod stale;
pub mod state_machine;
pub mod watermark;
