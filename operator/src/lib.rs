//! The operator provisions each engine's log, configures its sidecars and reports their state.
//!
//! ```text
//!  API server ─ watch ─▶ controller ─┬─▶ resources ─▶ Secrets, Services, PodDisruptionBudgets
//!      │                             ├─▶ backend ─▶ Kafka topics, Raft membership
//!      │                             └─▶ remediation ─▶ evictions
//!      └─ admission review ─▶ admission ─▶ pod with a sidecar
//! ```
//!
//! Each module imports only modules that are listed before it:
//!
//! | Module | Role |
//! | --- | --- |
//! | [`model`] | The validated spec and the problems reported as conditions |
//! | [`kubernetes`] | API client, leader election, Events, evictions and pod helpers |
//! | [`connection_limit`] | The connection limiter of the operator's listeners |
//! | [`telemetry`] | Metrics and health endpoints |
//! | [`pki`] | Webhook and peer certificates |
//! | [`admission`] | The webhook and sidecar injection |
//! | [`backend`] | Kafka topic administration and Raft membership planning |
//! | [`resources`] | The Kubernetes objects that the operator renders |
//! | [`remediation`] | Failure detection and eviction planning |
//! | [`controller`] | The engine and group reconcilers |
//! | [`runtime`] | Watches, task wiring, shutdown and uninstallation |

pub mod admission;
pub mod backend;
pub mod connection_limit;
pub mod controller;
pub mod kubernetes;
pub mod model;
pub mod pki;
pub mod remediation;
pub mod resources;
pub mod runtime;
pub mod telemetry;

mod compat;
#[doc(hidden)]
pub use compat::*;
