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
pub(crate) async fn wait_until_removed(node: &RaftNode) {
    while voters(node, false).contains(&node.id()) {
        // Ask every member, because the leader may have changed since this member was removed.
        let requests = others(node).into_iter().map(|(id, member)| async move {
            let response = node.call((id, &member), RpcRequest::Needed, RPC_TIMEOUT).await;
            matches!(response, Ok(RpcResponse::Needed(Some(false))))
        });
        if join_all(requests).await.contains(&true) {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns whether `member` is still a voter, or `None` if this member cannot confirm that it is the leader.
pub(crate) async fn is_voter(node: &RaftNode, member: MemberId) -> Option<bool> {
    if node.leader() != Leader::Me {
        return None;
    }
    if voters(node, true).contains(&member) || voters(node, false).contains(&member) {
        return Some(true);
    }
    // Confirm leadership first: a deposed leader may have a stale configuration.
    read_index::committed_head(node, RPC_TIMEOUT).await.map(|_| false)
}

/// Returns the voters of the committed configuration, or of the latest one.
fn voters(node: &RaftNode, committed: bool) -> Vec<MemberId> {
    let metrics = node.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let config = if committed { &metrics.committed_membership_config } else { &metrics.membership_config };
    config.voter_ids().collect()
}

fn others(node: &RaftNode) -> Vec<(MemberId, Member)> {
    let metrics = node.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let members = metrics.membership_config.nodes().filter(|(id, _)| **id != node.id());
    members.map(|(id, member)| (*id, member.clone())).collect()
}
