//! What an export is read from.

use std::sync::Arc;

use decree_wire::document::skips::Skips;
use decree_wire::position::{EngineName, Position};

use crate::log::Log;
use crate::snapshot::staging::StagingArea;
use crate::snapshot::store::Store;

/// An engine's log and snapshots.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) engine: EngineName,
    /// It is only read.
    pub(crate) log: Arc<dyn Log>,
    /// The snapshot store, and where to copy its files. `None` if snapshots are off.
    pub(crate) snapshots: Option<(Arc<dyn Store>, StagingArea)>,
    pub(crate) skips: Skips,
    pub(crate) accepted_replay: Option<Position>,
    /// Whether agents are running, and about to record the statuses of the last commands.
    pub(crate) is_live: bool,
}
