//! What the replica needs to take and restore snapshots.

use std::path::PathBuf;
use std::sync::Arc;

use super::state_endpoints::StateEndpoints;
use crate::snapshot::Snapshots;

/// What a replica needs to take and restore snapshots.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotAccess {
    pub(crate) snapshots: Snapshots,
    /// The client for the application's `save` and `load` endpoints.
    pub(crate) app: Arc<dyn StateEndpoints>,
    /// The application's volume, if this pod was created for snapshots of one.
    pub(crate) volume: Option<PathBuf>,
}
