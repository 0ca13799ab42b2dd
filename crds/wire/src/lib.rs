//! Wire formats shared by the operator, the sidecars, the log and the application. No I/O and no Kubernetes
//! dependency.
//!
//! | Path | Modules |
//! | --- | --- |
//! | Client to sidecar (HTTP) | [`proposal`], [`command`], [`attributes`], [`path`], [`pattern`], [`spelling`], [`json_pointer`] |
//! | Log contents | [`entry`], [`record`], [`control`], [`settings`], [`level`], [`position`], [`crdt`], [`schedule`], [`snapshot`], [`subscription`], [`origin`] |
//! | Sidecar to application (HTTP) | [`delivery`], [`receive`], [`key`], [`hook`], [`entropy`], [`digest_ignore`], [`json_order`], [`validity`] |
//! | Operator to sidecar (Secret, pod spec) | [`document`], [`pod`], [`probe`], [`code`], [`rollout`], [`resync`] |
//! | Sidecar to operator | [`heartbeat`], [`direct_call`], [`comparison`], [`pacing`], [`issuance`] |
//! | Raft group management (mutual TLS) | [`member`], [`group`], [`ancestor`], [`identity`] |

pub mod ancestor;
pub mod attributes;
pub mod code;
pub mod command;
pub mod comparison;
pub mod control;
pub mod crdt;
pub mod delivery;
pub mod digest_ignore;
pub mod direct_call;
pub mod document;
pub mod entropy;
pub mod entry;
pub mod event_stream;
pub mod file_state;
pub mod group;
pub mod heartbeat;
pub mod hook;
pub mod identity;
pub mod issuance;
pub mod json_order;
pub mod json_pointer;
pub mod key;
pub mod level;
mod media_type;
pub mod member;
pub mod origin;
pub mod pacing;
pub mod path;
pub mod pattern;
pub mod pod;
pub mod position;
pub mod probe;
pub mod proposal;
pub mod receive;
pub mod record;
pub mod resync;
pub mod rollout;
pub mod schedule;
pub mod settings;
pub mod shown;
pub mod snapshot;
pub mod spelling;
pub mod subscription;
pub mod treatment;
pub mod validity;

/// The newest format of configurations, records and heartbeats that this build reads and writes.
///
/// Sidecars report their level in heartbeats. Nothing is written above the lowest level of any live agent.
pub const PROTOCOL_LEVEL: u32 = 23;

/// The lowest protocol level at which settings and configurations are written: that of the previous release, so that an
/// engine can roll back to it. Logs at lower levels are still read.
pub const OLDEST_WRITTEN_LEVEL: u32 = 22;
