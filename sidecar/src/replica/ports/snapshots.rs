//! What the replica needs to take and restore snapshots.

use std::path::PathBuf;
use std::sync::Arc;

use super::calls::RecordedCalls;
use super::state_endpoints::StateEndpoints;
use super::streams::Streams;
use crate::snapshot::Snapshots;

/// What a replica needs to take and restore snapshots.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotAccess {
    pub(crate) snapshots: Snapshots,
    /// The client for the application's `save` and `load` endpoints.
    pub(crate) app: Arc<dyn StateEndpoints>,
    /// A snapshot of commands stores their recorded calls too.
    pub(crate) calls: Arc<dyn RecordedCalls>,
    /// Set if streamed responses are limited. A restore stops them where the snapshot says.
    pub(crate) streams: Option<Arc<Streams>>,
    /// The application's volume, if this pod was created for snapshots of one.
    pub(crate) volume: Option<PathBuf>,
}
