//! The traits through which features influence the replica, which names no feature itself.

pub(crate) mod observer;
pub(crate) mod snapshots;
pub(crate) mod state_endpoints;
