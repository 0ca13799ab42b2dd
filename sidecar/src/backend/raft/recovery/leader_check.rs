//! Asks the other members for a read index, which a leader returns only after a quorum has confirmed its leadership.
//!
//! A member that refuses every RPC confirms nothing. For such a member, a read index therefore proves that the group
//! works without its store.

use std::collections::BTreeSet;

use futures::future::join_all;

use crate::backend::raft::node::RaftNode;
use crate::backend::raft::read_index::READ_INDEX_TIMEOUT;
use crate::backend::raft::transport::rpc::{RpcRequest, RpcResponse};
use crate::backend::raft::types::MemberId;

#[derive(Debug, Default)]
pub(super) struct LeaderCheck {
    /// The other members that serve RPCs.
    pub(super) responding: BTreeSet<MemberId>,
    pub(super) has_confirmed_leader: bool,
}

impl LeaderCheck {
    /// Asks every known member, because a fenced one learns of no new leader.
    pub(super) async fn run(node: &RaftNode) -> Self {
        let mut members = node.places.unconfigured();
        members.extend(node.metrics().membership_config.nodes().map(|(id, member)| (*id, member.clone())));
        members.remove(&node.id());
        let requests: Vec<_> = members
            .into_iter()
            .map(|(id, member)| async move {
                (id, node.call((id, &member), RpcRequest::Head, READ_INDEX_TIMEOUT).await)
            })
            .collect();
        let mut check = Self::default();
        for (id, response) in join_all(requests).await {
            if let Ok(RpcResponse::Head(head)) = response {
                check.responding.insert(id);
                check.has_confirmed_leader |= head.is_some();
            }
        }
        check
    }
}
