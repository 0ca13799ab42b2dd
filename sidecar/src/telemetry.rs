//! Metrics and tracing.

pub mod metrics;
pub(crate) mod trace;
pub(crate) mod traced_app;
