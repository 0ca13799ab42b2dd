//! Tests the Raft backend: storage durability, and ordering under member failures.

mod barrier;
mod catch_up;
mod conflict;
mod damage;
mod disk_watermark;
mod faults;
mod fsync;
mod group;
mod kill;
mod log;
mod mirror;
mod mirror_kafka;
pub(crate) mod network;
mod openraft_guards;
mod pipelining;
mod recover;
mod slow_disk;
mod stale_disk;
mod store;
mod trim;
mod wire_format;
