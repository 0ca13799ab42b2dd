//! Clients for sidecars and the Kubernetes API, and the view of an engine that is built on them.

#[cfg(not(decree_quickstart))]
pub(crate) mod agents;
#[cfg(not(decree_quickstart))]
pub(crate) mod cluster;
#[cfg(not(decree_quickstart))]
pub(crate) mod health;
pub(crate) mod sidecar;
pub(crate) mod source;
mod troubles;
