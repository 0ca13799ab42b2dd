//! Builds the member status that the sidecar reports to the operator.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_wire::PROTOCOL_LEVEL;
use decree_wire::group::{LogId, MemberId};
use decree_wire::member::{Leads, Member, Membership, Other, Place, Role, Timings};

use super::LocalMember;
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::view::{MemberProgress, View};
use crate::backend::raft::{Settings, types};

/// The status of a member with an empty disk.
pub(crate) fn blank(id: types::MemberId, pod: String) -> Member {
    Member { level: PROTOCOL_LEVEL, id: MemberId(id), pod, ..Member::default() }
}

/// Returns the local member's current status.
pub(super) fn status(member: &LocalMember) -> Member {
    let last = member.disk().last();
    let unopened = Member {
        genesis: member.genesis().and_then(Genesis::to_wire),
        last: last.map(|last| last.index()),
        last_term: last.map(|last| last.committed_leader_id().term),
        held: member.disk().freeze_state().is_frozen(),
        restores: member.restore_requests().restoring(),
        let_go: member.is_released(),
        skips: member.skips(),
        cannot_lead: member.cannot_lead(),
        ..blank(member.disk().id(), member.pod().to_owned())
    };
    let Some(log) = member.log() else { return unopened };
    let view = log.view();
    let membership = view.at.map(|at| membership(at, &view));
    let leads = (view.role == Role::Leader).then(|| leader_status(&view));
    let mut announced = log.addresses().unconfigured();
    announced.extend(log.addresses().all());
    Member {
        role: view.role,
        term: view.term,
        leader: view.leader.map(MemberId),
        timings: Some(timings(log.settings())),
        places: announced.iter().map(|(id, address)| (MemberId(*id), place(address))).collect(),
        committed: view.committed.checked_sub(1),
        membership,
        leads,
        ..unopened
    }
}

fn membership(at: types::LogId, view: &View) -> Membership {
    let ids = |voters: &std::collections::BTreeSet<u64>| voters.iter().copied().map(MemberId).collect();
    Membership {
        at: LogId { term: at.committed_leader_id().term, index: at.index() },
        committed: view.settled,
        voters: view.voters.iter().map(ids).collect(),
        members: view
            .members
            .iter()
            .map(|progress| (MemberId(progress.id), place(&progress.member)))
            .collect(),
    }
}

fn leader_status(view: &View) -> Leads {
    let others = view.members.iter().filter(|progress| progress.id != view.id);
    let other = |progress: &MemberProgress| Other {
        matched: progress.matched.and_then(|next| next.checked_sub(1)),
        seen_ms: progress.seen.map(millis),
    };
    let others: BTreeMap<_, _> = others.map(|progress| (MemberId(progress.id), other(progress))).collect();
    Leads { quorum_seen_ms: view.quorum_seen.map(millis), others }
}

fn timings(Settings { election_timeout, heartbeat_interval }: Settings) -> Timings {
    Timings {
        election_timeout_ms: millis(election_timeout),
        heartbeat_interval_ms: millis(heartbeat_interval),
    }
}

fn place(member: &types::Member) -> Place {
    let types::Member { agent, address, zone } = member.clone();
    Place { pod: agent, address, zone }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
