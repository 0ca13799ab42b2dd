//! The ordering backends. Each implements [`Log`](crate::log::Log) and carries the agents' heartbeats.

pub mod heartbeat;
#[cfg(feature = "kafka")]
pub mod kafka;
#[cfg(feature = "pulsar")]
pub mod pulsar;
pub mod raft;
