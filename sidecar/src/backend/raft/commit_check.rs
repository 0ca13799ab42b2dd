//! Checks that the local member can complete writes, without appending to the log.
//!
//! A write needs a link to a leader that has a quorum, and then a local disk that stores the committed entry. The check
//! has the same two steps: it gets the leader's read index, and waits until the local log reaches that index.

use std::time::Duration;

use tokio::time::timeout;

use super::RaftLog;

/// Timeout for both steps together.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// A disk whose syncs take this long explains a failed check.
const STALLED_SYNC: Duration = Duration::from_secs(1);

/// Why a member does not store the group's commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stall {
    /// Its disk is full, or does not complete writes in time.
    Disk,
    /// No leader responds or sends the entries.
    Leader,
}

/// Checks that the member has every entry that was committed before the call, or gets it in time.
pub(crate) async fn check(log: &RaftLog) -> Result<(), Stall> {
    let store = &log.node.store;
    let reaches_head = async {
        let Ok(head) = log.head.next().await else { return false };
        store.readable().wait_for(|readable| *readable >= head).await.is_ok()
    };
    if timeout(CHECK_TIMEOUT, reaches_head).await == Ok(true) {
        Ok(())
    } else if store.sync_time() >= Some(STALLED_SYNC) || log.node.room.for_entries().is_err() {
        Err(Stall::Disk)
    } else {
        Err(Stall::Leader)
    }
}
