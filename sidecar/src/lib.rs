//! The sidecar appends its application's commands to the engine's log and applies that log to the application.
//!
//! ```text
//!  client ─▶ server ─▶ proposal ─▶ log (backend: kafka or raft) ─▶ replica ─▶ app ─▶ application
//!               ▲                                                     │
//!               └────────────────────── outcome ◀─────────────────────┘
//! ```
//!
//! Each module imports only modules that are listed before it:
//!
//! | Module | Role |
//! | --- | --- |
//! | [`log`] | The log trait and its conformance suite |
//! | [`hook`] | Installs the hooks for Python and Node applications |
//! | [`mask`] | Hides credentials in what is shown |
//! | `calls` | Recorded calls to upstreams |
//! | [`app`] | The application's HTTP client, instance detection and probes |
//! | `revisions` | Which revision of the application is active, according to the log |
//! | `snapshot` | The snapshot format and stores, and when snapshots are taken |
//! | `handover` | This agent's part in a change of the revision |
//! | `events` | Downstream events: the outbox and the emitter |
//! | [`backend`] | The Kafka and Raft implementations of the log |
//! | [`replica`] | The apply loop, delivery, journal and deduplication |
//! | `backup` | The export file: writing, verifying and importing it |
//! | `inspect` | A command's story and the list of commands |
//! | [`telemetry`] | Metrics and tracing |
//! | [`config`] | Flags, the sidecar configuration and credentials |
//! | [`proposal`] | Proposals, quotas and read barriers |
//! | `crdt` | Counters and sets in Redis |
//! | `scheduler` | Appends the triggers of schedules |
//! | `upstream` | Calls to upstreams through circuit breakers |
//! | [`agent`] | State that the listeners share: readiness, status and shutdown |
//! | [`server`] | The local API, the proxy and the admin endpoints |
//! | [`runtime`] | Startup, heartbeats and task supervision |
//!
//! Without the default feature `kafka`, the sidecar runs only Raft groups with static membership and no topics.

// Release builds need a higher recursion limit than debug builds to lay out deeply nested futures.
#![cfg_attr(not(debug_assertions), recursion_limit = "512")]
// Recovery and the mirror's hooks are only reached with Kafka support.
#![cfg_attr(not(feature = "kafka"), allow(dead_code))]

pub mod agent;
pub mod app;
pub mod backend;
#[doc(hidden)]
pub mod backup;
pub mod config;
mod features;
pub mod hook;
#[doc(hidden)]
pub mod inspect;
pub mod log;
pub mod mask;
pub mod proposal;
mod protocol;
pub mod replica;
pub mod runtime;
pub mod server;
mod snapshot;
pub mod telemetry;
mod upstream;
mod util;

#[doc(hidden)]
pub mod fuzz;
#[doc(hidden)]
pub mod simulation;

mod compat;
#[doc(hidden)]
pub use compat::*;
#[cfg(decree_quickstart)]
pub use util::left_out;
