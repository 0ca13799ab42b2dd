//! Tells the snapshots of one class apart.

use decree_wire::position::Position;
use serde::{Deserialize, Serialize};

/// Orders a class's snapshots from the oldest to the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SnapshotKey {
    /// The last entry that the snapshot includes.
    pub(crate) position: Position,
    /// Set if a new revision took it, right after it loaded the previous revision's snapshot at the same position. This
    /// is the `Begin` entry of that handover.
    pub(crate) origin_of: Option<Position>,
}

impl SnapshotKey {
    /// The snapshot of an agent that applied the entries up to `position` itself.
    pub(crate) fn at(position: Position) -> Self {
        Self { position, origin_of: None }
    }
}
