//! Failure detection: collects agent heartbeats, marks silent agents as suspect, and reports changes.

pub mod digests;
pub mod heartbeats;
pub mod lag_window;
pub mod leader_poll;
pub mod pulsar;
pub mod suspect;
