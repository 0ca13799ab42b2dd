//! The sidecar appends its application's commands to the engine's log and applies that log to the application.
//!
//! ```text
//!  client ─▶ server ─▶ proposal ─▶ log (Raft, Kafka or Pulsar) ──▶ replica ─▶ app ─▶ application
//!               ▲                                                     │
//!               └────────────────────── outcome ◀─────────────────────┘
//! ```
//!
//! Each module imports only modules that are listed before it:
//!
//! | Module | Role |
//! | --- | --- |
//! | `util` | Small helpers, including the clock and random IDs that the simulation replaces |
//! | `scale` | How many commands may overlap, from which other limits follow |
//! | [`log`] | The log trait and its conformance suite |
//! | `protocol` | What agents write to the log for each other, and what follows from it |
//! | [`hook`] | Installs the hooks for Python, Node and Java applications |
//! | [`mask`] | Hides credentials in what is shown |
//! | [`app`] | The application's HTTP client, instance detection and probes |
//! | `snapshot` | The snapshot format and stores, and when snapshots are taken |
//! | [`backend`] | The Kafka, Pulsar and Raft implementations of the log |
//! | [`replica`] | The apply loop, delivery, journal and deduplication |
//! | [`telemetry`] | Metrics and tracing |
//! | [`config`] | Flags, the sidecar configuration and credentials |
//! | [`proposal`] | Proposals, quotas, and what reads wait for |
//! | `upstream` | Calls to upstreams through circuit breakers |
//! | `features` | Handovers, recorded calls, events, subscriptions, schedules, counters and backtests |
//! | `backup` | The export file: writing, verifying and importing it |
//! | `inspect` | A command's story and the list of commands |
//! | [`agent`] | State that the listeners share: readiness, status and shutdown |
//! | [`server`] | The local API, the proxy and the admin endpoints |
//! | [`runtime`] | Startup, heartbeats and task supervision |
//!
//! Without the default feature `kafka`, the sidecar runs only Raft groups with static membership and no topics.
//! Without the default feature `pulsar`, it has no Pulsar backend.

// The default is too low to lay out the deeply nested futures.
#![recursion_limit = "512"]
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
mod scale;
pub mod server;
mod snapshot;
pub mod telemetry;
mod upstream;
mod util;

pub use util::buffer::{BufferPool, BufferedBytes};

#[doc(hidden)]
pub mod fuzz;
#[doc(hidden)]
pub mod simulation;

#[cfg(decree_quickstart)]
pub use util::left_out;
