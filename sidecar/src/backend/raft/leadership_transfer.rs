//! Leadership transfer: before shutdown, at the operator's request, or when the leader's disk is stalled or
//! full.

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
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
/// The delays after each such transfer.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(TRANSFER_TIMEOUT.saturating_mul(2))
    .with_max_delay(MAX_BACKOFF)
    .without_max_times();

/// Transfers leadership to the given voter.
///
/// # Errors
/// Fails if this member is not the leader, the target is not a voter, or no other member takes over within a
/// few seconds.
pub async fn to(node: &RaftNode, to: MemberId) -> Result<(), Error> {
    let View { leader, members, id, .. } = view(node);
    if node.leader() != Leader::Me {
        return Err(Error::NotLeader(leader));
    }
    if to == id {
        return Ok(());
    }
    if !members.iter().any(|progress| progress.id == to && progress.voter) {
        return Err(Error::Refused(format!("member {to:016x} is not a voter")));
    }
    if try_transfer(node, to, TRANSFER_TIMEOUT).await {
        return Ok(());
    }
    Err(Error::Unknown(format!("no other member became leader within {TRANSFER_TIMEOUT:?}")))
}

/// Transfers leadership to any voter, most up-to-date first. Returns `true` if this member is no longer the
/// leader.
pub(crate) async fn to_any(node: &RaftNode, limit: Duration) -> bool {
    to_one_of(node, transfer_targets(node), limit).await
}

/// Tries each target in order until one takes over.
async fn to_one_of(node: &RaftNode, targets: Vec<MemberId>, limit: Duration) -> bool {
    let deadline = Instant::now() + limit;
    for to in targets {
        if node.leader() != Leader::Me || Instant::now() >= deadline {
            break;
        }
        if try_transfer(node, to, TARGET_TIMEOUT.min(deadline.saturating_duration_since(Instant::now())))
            .await
        {
            return true;
        }
    }
    node.leader() != Leader::Me
}

/// Transfers leadership whenever a disk write on the leader stalls for `threshold`.
///
/// The followers can commit without the leader's disk, but the leader treats an entry as committed only after
/// its own write. Until then, read barriers and publishing are blocked.
pub(crate) async fn on_disk_stall(node: &RaftNode, threshold: Duration) {
    loop {
        tokio::time::sleep(threshold / 2).await;
        let stalled = node.store.writing_for().filter(|time| *time >= threshold);
        if let Some(time) = stalled
            && node.leader() == Leader::Me
        {
            tracing::warn!(?time, "the leader's disk is stalled; transferring leadership");
            to_any(node, TRANSFER_TIMEOUT).await;
        }
    }
}

/// Transfers leadership whenever the leader's disk has no space for proposals, because another voter's disk
/// may.
///
/// The delay doubles after each attempt. Otherwise a group whose disks are all full would change leaders
/// constantly.
pub(crate) async fn on_disk_full(node: &RaftNode) {
    let mut delay = TRANSFER_TIMEOUT;
    let mut backoff = BACKOFF.build();
    loop {
        tokio::time::sleep(delay).await;
        if node.room.for_proposals().is_ok() {
            delay = TRANSFER_TIMEOUT;
            backoff = BACKOFF.build();
        } else if node.leader() == Leader::Me {
            tracing::warn!("the leader's disk is full; transferring leadership");
            // Go round-robin by ID, or two full members could keep passing leadership back and forth.
            let mut ring = transfer_targets(node);
            ring.sort_by_key(|id| (*id < node.id(), *id));
            to_one_of(node, ring, TRANSFER_TIMEOUT).await;
            delay = backoff.next().unwrap_or(MAX_BACKOFF);
        }
    }
}

/// Starts a transfer and returns whether another member became leader within `limit`.
async fn try_transfer(node: &RaftNode, to: MemberId, limit: Duration) -> bool {
    if node.raft.trigger().transfer_leader(to).await.is_err() {
        return true;
    }
    let mut metrics = node.raft.metrics();
    let other = async {
        while metrics.borrow_watched().current_leader.is_none_or(|leader| leader == node.id()) {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    };
    timeout(limit, other).await.is_ok()
}

/// Returns the other voters, by highest match index and then by most recent contact.
fn transfer_targets(node: &RaftNode) -> Vec<MemberId> {
    let mut others: Vec<_> = view(node)
        .members
        .into_iter()
        .filter(|progress| progress.voter && progress.id != node.id())
        .collect();
    others.sort_by_key(|progress| {
        (std::cmp::Reverse(progress.matched), progress.seen.unwrap_or(Duration::MAX))
    });
    others.into_iter().map(|progress| progress.id).collect()
}
