//! Clients that generate load while a test injects faults.

pub mod kafka_pipeline;
pub mod posting;
