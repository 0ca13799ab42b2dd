//! Failure detection: collects agent heartbeats, marks silent agents as suspect, and reports changes.

pub mod digests;
pub mod heartbeats;
pub mod leader_poll;
pub mod suspect;
