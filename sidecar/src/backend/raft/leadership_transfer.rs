//! Leadership transfer: before shutdown, at the operator's request, or when the leader's disk is stalled or
//! full.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, timeout};

use super::membership::Error;
use super::node::{Leader, RaftNode};
use super::types::MemberId;
use super::view::{View, view};

/// Timeout per target when several targets are tried.
const TARGET_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for a whole transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum backoff between transfers away from a leader whose disk is full.
const MAX_BACKOFF: Duration = Duration::from_secs(600);

/// Transfers leadership to the given voter.
///
/// # Errors
/// Fails if this member is not the leader, the target is not a voter, or no other member takes over within a
/// few seconds.
pub async fn to(local: &RaftNode, to: MemberId) -> Result<(), Error> {
    let View { leader, members, id, .. } = view(local);
    if local.leader() != Leader::Me {
        return Err(Error::NotLeader(leader));
    }
    if to == id {
        return Ok(());
    }
    if !members.iter().any(|seen| seen.id == to && seen.voter) {
        return Err(Error::Refused(format!("member {to:016x} is not a voter")));
    }
    if try_transfer(local, to, TRANSFER_TIMEOUT).await {
        return Ok(());
    }
    Err(Error::Unknown(format!("no other member became leader within {TRANSFER_TIMEOUT:?}")))
}

/// Transfers leadership to any voter, most up-to-date first. Returns `true` if this member is no longer the
/// leader.
pub async fn to_any(local: &RaftNode, limit: Duration) -> bool {
    to_one_of(local, transfer_targets(local), limit).await
}

/// Tries each target in order until one takes over.
async fn to_one_of(local: &RaftNode, targets: Vec<MemberId>, limit: Duration) -> bool {
    let until = Instant::now() + limit;
    for to in targets {
        if local.leader() != Leader::Me || Instant::now() >= until {
            break;
        }
        if try_transfer(local, to, TARGET_TIMEOUT.min(until.saturating_duration_since(Instant::now()))).await
        {
            return true;
        }
    }
    local.leader() != Leader::Me
}

/// Transfers leadership whenever a disk write on the leader stalls for `patience`.
///
/// The followers can commit without the leader's disk, but the leader treats an entry as committed only after
/// its own write. Until then, read barriers and publishing are blocked.
pub async fn on_disk_stall(local: &RaftNode, patience: Duration) {
    loop {
        tokio::time::sleep(patience / 2).await;
        let stands = local.store.writing_for().filter(|time| *time >= patience);
        if let Some(time) = stands.filter(|_| local.leader() == Leader::Me) {
            tracing::warn!(?time, "the leader's disk is stalled; transferring leadership");
            to_any(local, TRANSFER_TIMEOUT).await;
        }
    }
}

/// Transfers leadership whenever the leader's disk has no space for proposals, because another voter's disk
/// may.
///
/// The delay doubles after each attempt. Otherwise a group whose disks are all full would change leaders
/// constantly.
pub async fn on_disk_full(local: &RaftNode) {
    let mut pause = TRANSFER_TIMEOUT;
    loop {
        tokio::time::sleep(pause).await;
        if local.room.for_proposals().is_ok() {
            pause = TRANSFER_TIMEOUT;
        } else if local.leader() == Leader::Me {
            tracing::warn!("the leader's disk is full; transferring leadership");
            // Go round-robin by ID, or two full members could keep passing leadership back and forth.
            let mut ring = transfer_targets(local);
            ring.sort_by_key(|id| (*id < local.id(), *id));
            to_one_of(local, ring, TRANSFER_TIMEOUT).await;
            pause = (pause * 2).min(MAX_BACKOFF);
        }
    }
}

/// Starts a transfer and returns whether another member became leader within `limit`.
async fn try_transfer(local: &RaftNode, to: MemberId, limit: Duration) -> bool {
    if local.raft.trigger().transfer_leader(to).await.is_err() {
        return true;
    }
    let mut metrics = local.raft.metrics();
    let other = async {
        while metrics.borrow_watched().current_leader.is_none_or(|leader| leader == local.id()) {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    };
    timeout(limit, other).await.is_ok()
}

/// Returns the other voters, by highest match index and then by most recent contact.
fn transfer_targets(local: &RaftNode) -> Vec<MemberId> {
    let mut others: Vec<_> =
        view(local).members.into_iter().filter(|seen| seen.voter && seen.id != local.id()).collect();
    others.sort_by_key(|seen| (std::cmp::Reverse(seen.matched), seen.seen.unwrap_or(Duration::MAX)));
    others.into_iter().map(|seen| seen.id).collect()
}
