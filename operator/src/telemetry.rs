//! The operator's metrics and health endpoints.

pub mod health;
pub mod metrics;
