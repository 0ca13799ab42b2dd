//! Helpers for the Kubernetes API that hold no reconcile logic.

pub mod client;
pub mod events;
pub mod evictor;
pub mod finalizers;
pub mod lease;
pub mod pods;
pub(crate) mod workloads;
