//! A point-in-time view of the group from one member, built from openraft's metrics.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_wire::member::Role;
use openraft::{Instant as _, ServerState};

use super::mirror::status;
use super::node::RaftNode;
use super::types::{LogId, Member, MemberId, Metrics};

/// One member's view of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// The local member's ID.
    pub id: MemberId,
    /// The local member's role.
    pub role: Role,
    /// The current leader, if known.
    pub leader: Option<MemberId>,
    /// The current term.
    pub term: u64,
    /// The index of the last local entry.
    pub last: Option<u64>,
    /// The index after the last entry known to be committed.
    pub committed: u64,
    /// The index after the last locally applied entry.
    pub applied: u64,
    /// The log ID of the current membership, used as the precondition for changes.
    pub at: Option<LogId>,
    /// Whether the current membership is known to be committed.
    pub settled: bool,
    /// The voter sets. There are two during joint consensus.
    pub voters: Vec<BTreeSet<MemberId>>,
    /// All voters and learners.
    pub members: Vec<MemberProgress>,
    /// Leader only: the time since a quorum last acknowledged its leadership.
    pub quorum_seen: Option<Duration>,
    /// Leader only: the ingest and publish status.
    pub mirrored: status::State,
}

/// The status of one member. Replication progress is available only on the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    /// The member's ID.
    pub id: MemberId,
    /// The member's address and zone.
    pub member: Member,
    /// Whether the member is in every voter set.
    pub voter: bool,
    /// The index after the last entry known to be replicated to the member.
    pub matched: Option<u64>,
    /// The time since the member last responded.
    pub seen: Option<Duration>,
}

/// Builds the local member's view of the group.
pub fn view(node: &RaftNode) -> View {
    let metrics = node.metrics();
    let membership = &metrics.membership_config;
    let voters = membership.membership().get_joint_config();
    // After an interrupted change, an incoming voter is in only one set. Report it as a non-voter so that the
    // change is retried.
    let votes = |id: &MemberId| !voters.is_empty() && voters.iter().all(|voters| voters.contains(id));
    let next = |id: &Option<LogId>| id.map_or(0, |id| id.index() + 1);
    let members = membership.nodes().map(|(id, member)| {
        let matched = metrics.replication.as_ref().and_then(|all| all.get(id)).copied().flatten();
        let responded_at = metrics.heartbeat.as_ref().and_then(|all| all.get(id)).copied().flatten();
        MemberProgress {
            id: *id,
            member: member.clone(),
            voter: votes(id),
            matched: matched.map(|matched| matched.index() + 1),
            seen: responded_at.map(|responded_at| responded_at.elapsed()),
        }
    });
    View {
        id: node.id(),
        role: role(&metrics),
        leader: metrics.current_leader,
        term: metrics.current_term,
        last: metrics.last_log_index,
        committed: next(&metrics.local_committed),
        applied: next(&metrics.last_applied),
        at: *membership.log_id(),
        settled: metrics.committed_membership_config.log_id() == membership.log_id(),
        voters: voters.clone(),
        members: members.collect(),
        quorum_seen: quorum_seen(&metrics),
        mirrored: node.mirrored.get(),
    }
}

fn role(metrics: &Metrics) -> Role {
    let membership = &metrics.membership_config;
    match metrics.state {
        _ if membership.get_node(&metrics.id).is_none() => Role::Outside,
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Outside,
    }
}

/// Returns the time since the last quorum acknowledgment. A sole voter is its own quorum, so its value is
/// zero.
fn quorum_seen(metrics: &Metrics) -> Option<Duration> {
    let voters = metrics.membership_config.membership().get_joint_config();
    if metrics.state != ServerState::Leader {
        return None;
    }
    if voters.iter().all(|voters| voters.len() == 1 && voters.contains(&metrics.id)) {
        return Some(Duration::ZERO);
    }
    metrics.last_quorum_acked.map(|acked| acked.elapsed())
}
