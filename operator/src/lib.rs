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
//! | [`model`] | Spec validation, credentials, the sidecar configuration, and problems reported as conditions |
//! | [`kubernetes`] | API client, leader election, Events, evictions and pod helpers |
//! | [`connection_limit`] | The connection limiter of the operator's listeners |
//! | [`telemetry`] | Metrics and health endpoints |
//! | [`pki`] | Webhook and peer certificates |
//! | [`admission`] | The webhook and sidecar injection |
//! | [`backend`] | Kafka and Pulsar topic administration, and Raft membership planning |
//! | [`resources`] | The Kubernetes objects that the operator renders |
//! | [`remediation`] | Failure detection and eviction planning |
//! | [`controller`] | The engine and group reconcilers |
//! | [`runtime`] | Watches, task wiring, shutdown and uninstallation |
//!
//! Without the default feature `controller`, the crate has only [`model`] and [`admission::inject`], and does not need
//! librdkafka.

// The controller is the only caller of some of the model.
#![cfg_attr(not(feature = "controller"), allow(dead_code))]

// See `decree_crds::without_kube`.
#[cfg(decree_quickstart)]
extern crate decree_crds as k8s_openapi;
#[cfg(decree_quickstart)]
extern crate decree_crds as kube;

#[cfg(not(decree_quickstart))]
pub mod admission;
#[cfg(feature = "controller")]
pub mod backend;
#[cfg(feature = "controller")]
pub mod connection_limit;
#[cfg(feature = "controller")]
pub mod controller;
#[cfg(feature = "controller")]
pub mod kubernetes;
pub mod model;
#[cfg(feature = "controller")]
pub mod pki;
#[cfg(feature = "controller")]
pub mod remediation;
#[cfg(feature = "controller")]
pub mod resources;
#[cfg(feature = "controller")]
pub mod runtime;
#[cfg(feature = "controller")]
#[doc(hidden)]
pub mod simulation;
#[cfg(feature = "controller")]
pub mod telemetry;
