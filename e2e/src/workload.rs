//! Clients that generate load while a test injects faults.

pub mod kafka_pipeline;
pub mod payments;
pub mod posting;
mod reads;

pub use reads::during_reads;
