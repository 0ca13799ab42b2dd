//! Confirms leadership with a round of heartbeats, each of which has its own response.
//!
//! openraft's own check does not fit. It has one heartbeat in flight to each follower, so a read waits for the previous
//! one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::backend::raft::node::RaftNode;
use crate::backend::raft::transport::rpc::{AppendResponse, RpcRequest, RpcResponse};
use crate::backend::raft::types::{AppendRequest, MemberId, StoredMembership, Vote};
use crate::util::pacer::MAX_IN_FLIGHT;
use crate::util::task;

/// Timeout for a quorum to confirm leadership.
pub(super) const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

/// A member's term and latest configuration.
#[derive(Debug)]
pub(super) struct Term {
    pub(super) vote: Vote,
    membership: Arc<StoredMembership>,
}

impl Term {
    /// Returns `None` if the member has stopped.
    pub(super) async fn own(node: &RaftNode) -> Option<Self> {
        let term = node.raft.with_raft_state(|state| Self {
            vote: *state.vote_ref(),
            membership: state.membership_state.effective().clone(),
        });
        term.await.ok()
    }

    /// Returns `None` unless this member considers itself the leader.
    pub(super) async fn current(node: &RaftNode) -> Option<Self> {
        let term = Self::own(node).await?;
        (term.vote == Vote::new_committed(term.vote.leader_id.term, node.id())).then_some(term)
    }

    pub(super) fn is_quorum(&self, members: [MemberId; 2]) -> bool {
        is_quorum(self.membership.get_joint_config(), &members.into())
    }
}

/// Limits the heartbeats in flight to each voter, so that a stalled one does not use up its connection's calls.
#[derive(Debug, Default)]
pub(super) struct QuorumCheck {
    slots: Mutex<BTreeMap<MemberId, Arc<Semaphore>>>,
}

impl QuorumCheck {
    /// Whether a quorum still accepts `term`. The caller limits the time.
    pub(super) async fn confirm(&self, node: &RaftNode, term: &Term) -> bool {
        self.slots.lock().retain(|id, _| term.membership.get_node(id).is_some());
        let others = term.membership.voter_ids().filter(|id| *id != node.id());
        let mut responses: FuturesUnordered<_> = others.map(|id| self.heartbeat(node, term, id)).collect();
        let mut confirmed = BTreeSet::from([node.id()]);
        while !is_quorum(term.membership.get_joint_config(), &confirmed) {
            let Some(accepted) = responses.next().await else { return false };
            confirmed.extend(accepted);
        }
        true
    }

    /// Returns `to` if it accepts the heartbeat.
    async fn heartbeat(&self, node: &RaftNode, term: &Term, to: MemberId) -> Option<MemberId> {
        let member = term.membership.get_node(&to)?.clone();
        let new_slots = || Arc::new(Semaphore::new(MAX_IN_FLIGHT));
        let slots = self.slots.lock().entry(to).or_insert_with(new_slots).clone();
        let slot = slots.acquire_owned().await.ok()?;
        let request =
            AppendRequest { vote: term.vote, prev_log_id: None, entries: vec![], leader_commit: None };
        let envelope = node.envelope(to, RpcRequest::Append(request));
        let transport = node.ask.clone();
        // The request outlives the round, because a server closes a connection on which too many are canceled.
        let response = task::spawn(async move {
            let _slot = slot;
            transport.ask(&member, envelope, QUORUM_TIMEOUT).await
        });
        matches!(response.await, Ok(Ok(RpcResponse::Append(AppendResponse::Success)))).then_some(to)
    }
}

/// Whether `members` has a majority of each set of voters. There are two sets during a membership change.
pub(crate) fn is_quorum(voters: &[BTreeSet<MemberId>], members: &BTreeSet<MemberId>) -> bool {
    !voters.is_empty() && voters.iter().all(|voters| 2 * voters.intersection(members).count() > voters.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_is_a_majority_of_each_set_of_voters() {
        let is_quorum = |voters: &[&[MemberId]], members: &[MemberId]| {
            let voters: Vec<_> = voters.iter().map(|set| set.iter().copied().collect()).collect();
            is_quorum(&voters, &members.iter().copied().collect())
        };
        assert!(is_quorum(&[&[1]], &[1]));
        assert!(is_quorum(&[&[1, 2, 3]], &[1, 3]));
        assert!(!is_quorum(&[&[1, 2, 3, 4]], &[1, 3]));
        assert!(!is_quorum(&[&[2, 3, 4]], &[1, 3]), "a leader that is no voter does not count");
        assert!(!is_quorum(&[&[1, 2, 3], &[1, 2, 4]], &[1, 3]));
        assert!(is_quorum(&[&[1, 2, 3], &[1, 2, 4]], &[1, 2]));
        assert!(!is_quorum(&[], &[1]));
    }
}
