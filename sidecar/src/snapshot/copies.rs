//! How far a class's snapshots have spread in a Raft group.

use crate::protocol::snapshot_key::SnapshotKey;

/// Which of this class's snapshots the other Raft members have, if there is no bucket.
#[derive(Clone, Debug, Default)]
pub(crate) struct Copies {
    /// The newest one that every reachable member has.
    pub(crate) on_all: Option<SnapshotKey>,
    /// Those that a majority of the voters has.
    pub(crate) on_majority: Vec<SnapshotKey>,
    /// The last round of copying to this member included the leader's snapshots.
    pub(crate) has_asked_leader: bool,
}
