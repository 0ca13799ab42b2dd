//! Observability of the sidecar.

pub mod metrics;
