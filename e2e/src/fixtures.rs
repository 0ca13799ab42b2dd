//! What a test creates and inspects: its namespace, manifests, agents and groups, and connections to them.

pub mod agents;
pub mod azurite;
pub mod cli;
pub mod groups;
pub mod guides;
pub mod manifests;
pub mod namespace;
pub mod oauth;
pub mod port_forward;
pub mod s3;
pub mod servers;
pub mod tunnel;
pub mod tutorial;
mod workloads;
