//! Tells the snapshots of one class apart.

use decree_wire::position::Position;
use serde::{Deserialize, Serialize};

/// Orders a class's snapshots from the oldest to the newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SnapshotKey {
    /// The last entry that the snapshot includes.
    pub(crate) position: Position,
    /// Set if it counts only once the handover with this `Begin` entry is activated. A resync's chosen agent took it, or a
    /// new revision did, right after it loaded the previous revision's snapshot at the same position.
    pub(crate) origin_of: Option<Position>,
}

impl SnapshotKey {
    /// The snapshot of an agent that applied the entries up to `position` itself.
    pub(crate) fn at(position: Position) -> Self {
        Self { position, origin_of: None }
    }

    /// The chosen agent's snapshot in the resync that began at `begin`.
    ///
    /// With a release, only the new revision's origin may ever count. This key then names the preceding entry, which
    /// began no completed handover, and so also sorts before that origin.
    pub(crate) fn of_resync(begin: Position, with_release: bool) -> Self {
        let origin_of = Position(begin.0.saturating_sub(with_release.into()));
        Self { position: begin, origin_of: Some(origin_of) }
    }
}
