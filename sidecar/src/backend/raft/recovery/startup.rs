//! Restores what earlier processes have found out about the store, from its markers.

use std::io;

use super::fence::Fence;
use crate::backend::raft::storage::disk::Disk;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::storage::{conflict, damage, stale};

/// Returns the member's fence. Must run before the member sends or serves an RPC.
pub(crate) async fn restore_findings(disk: &Disk, genesis: &Genesis) -> io::Result<Fence> {
    let folder = disk.folder();
    let fence = Fence::new(stale::Marker::read(folder, genesis, disk.last())?.map(|marker| marker.lost));
    if let Some(marker) = damage::Marker::read(folder)? {
        disk.store().report_damage(&marker.cause);
    }
    conflict::clear_if_recovered(folder, &genesis.incarnation)?;
    if conflict::is_marked(folder) {
        fence.set_conflict();
        disk.freeze_state().freeze().await;
    }
    Ok(fence)
}
