//! Keeps a terminating voter running until it has been replaced.
//!
//! The leader stops replicating to a removed member, which may therefore never see its own removal in the
//! log. It polls the other members instead.

use std::time::Duration;

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tokio::time::sleep;

use crate::backend::raft::node::{Leader, RaftNode};
use crate::backend::raft::read_index;
use crate::backend::raft::transport::rpc::{RpcRequest, RpcResponse};
use crate::backend::raft::types::{Member, MemberId};

/// Interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout for one member's response.
const RPC_TIMEOUT: Duration = Duration::from_secs(1);

/// Waits until the local configuration or the leader shows that this member is no longer a voter. Cancel
/// safe.
pub async fn let_go(local: &RaftNode) {
    while voters(local, false).contains(&local.id()) {
        // Ask every member, because the leader may have changed since this member was removed.
        let asked = others(local).into_iter().map(|(id, member)| async move {
            let answer = local.ask((id, &member), RpcRequest::Needed, RPC_TIMEOUT).await;
            matches!(answer, Ok(RpcResponse::Needed(Some(false))))
        });
        if join_all(asked).await.contains(&true) {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether `member` is still a voter, or `None` if this member cannot confirm that it is the leader.
pub async fn needed(local: &RaftNode, member: MemberId) -> Option<bool> {
    if local.leader() != Leader::Me {
        return None;
    }
    if voters(local, true).contains(&member) || voters(local, false).contains(&member) {
        return Some(true);
    }
    // Confirm leadership first: a deposed leader may have a stale configuration.
    read_index::ordered(local, RPC_TIMEOUT).await.map(|_| false)
}

/// Returns the voters of the committed configuration, or of the latest one.
fn voters(local: &RaftNode, committed: bool) -> Vec<MemberId> {
    let metrics = local.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let known = if committed { &metrics.committed_membership_config } else { &metrics.membership_config };
    known.voter_ids().collect()
}

fn others(local: &RaftNode) -> Vec<(MemberId, Member)> {
    let metrics = local.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let members = metrics.membership_config.nodes().filter(|(id, _)| **id != local.id());
    members.map(|(id, member)| (*id, member.clone())).collect()
}
