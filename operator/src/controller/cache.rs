//! State kept in memory between reconciles. All of it can be rebuilt after a restart.

pub mod acls;
pub mod engines;
pub mod groups;
pub(crate) mod plugin_policies;
pub(crate) mod quotas;
pub mod secrets;
pub mod sidecar_configs;
mod writes;
