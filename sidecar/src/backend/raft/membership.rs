//! Cluster membership changes, which the leader makes one at a time.

use std::time::Duration;

use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::{ChangeMembers, Precondition};
use tokio::time::timeout;

use super::node::{Leader, RaftNode};
use super::types::{LogId, Member, MemberId, Members, TypeConfig};
use super::view::{MemberProgress, View, view};

pub(crate) mod discovery;
pub mod holders;
pub mod leave;
pub(crate) mod roster;
pub(crate) mod static_group;
mod static_plan;
mod static_settings;

/// Timeout for a membership change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// A learner within this many entries of the commit index counts as caught up, because replication outpaces
/// new appends.
pub(crate) const MAX_PROMOTION_LAG: u64 = 1000;

/// A membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a learner, or updates the address of an existing member.
    Add(MemberId, Member),
    /// Promotes a learner to voter. The voter that it replaces, if any, becomes a learner.
    Promote {
        /// The member to promote.
        id: MemberId,
        /// The voter to demote.
        instead_of: Option<MemberId>,
    },
    /// Demotes or removes a member.
    Remove {
        /// The member to demote or remove.
        id: MemberId,
        /// Whether it stays in the group as a learner.
        stays: bool,
    },
    /// Completes an interrupted change by leaving joint consensus.
    Settle,
}

/// An error from a membership change or leadership transfer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// This member is not the leader. Contains the leader's ID, if known.
    #[error("this member is not the leader")]
    NotLeader(Option<MemberId>),
    /// The change is invalid or premature, and had no effect.
    #[error("the group rejected the change: {0}")]
    Refused(String),
    /// The member to promote has not copied the group's snapshots yet. The change had no effect.
    #[error("member {0:016x} must copy the group's snapshots before it can vote")]
    LacksSnapshots(MemberId),
    /// The change may have taken effect.
    #[error("the change may or may not have taken effect: {0}")]
    Unknown(String),
}

/// Bootstraps the group with this member as its only voter.
///
/// Must only ever be called on one member of a group. Repeating the call on that member does nothing.
///
/// # Errors
/// Fails if openraft rejects the initialization, or if it cannot be written.
pub async fn initialize(node: &RaftNode, member: Member) -> Result<(), Error> {
    let members = Members::from([(node.id(), member)]);
    match node.raft.initialize(members).await {
        Ok(()) => Ok(()),
        // The member has a log or a vote, so it is already in a group. An earlier call may still be writing them.
        Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
            node.store.flush().await.map_err(|error| Error::Unknown(error.to_string()))
        }
        Err(error) => Err(Error::Refused(error.to_string())),
    }
}

/// An openraft membership change, and whether removed voters are retained as learners.
type PlannedChange = (ChangeMembers<MemberId, Member>, bool);

/// Applies a membership change. If `expected` is given, it must identify the current configuration. A change that
/// is already in effect succeeds.
///
/// # Errors
/// See [`Error`].
pub async fn change(node: &RaftNode, expected: Option<LogId>, change: Change) -> Result<(), Error> {
    let Some(_guard) = node.hold.guard().await else {
        return Err(Error::Refused("this member is frozen for recovery".into()));
    };
    let current = view(node);
    if node.leader() != Leader::Me {
        return Err(Error::NotLeader(current.leader));
    }
    if expected.is_some() && expected != current.at {
        return Err(Error::Refused("the membership has changed since it was read".into()));
    }
    if let Change::Promote { id, .. } = change
        && node.store.first() > 0
        && !current.voters.iter().any(|voters| voters.contains(&id))
        && !node.holders.admits(id)
    {
        return Err(Error::LacksSnapshots(id));
    }
    let Some((change, keep)) = plan_change(change, &current).map_err(Error::Refused)? else { return Ok(()) };
    let precondition = Precondition::LastMembershipLogId { last_membership_log_id: current.at };
    match timeout(CHANGE_TIMEOUT, node.raft.change_membership_if(change, keep, [precondition])).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(refused(error)),
        Err(_) => Err(Error::Unknown(format!("a quorum did not commit it within {CHANGE_TIMEOUT:?}"))),
    }
}

/// Validates a change and translates it for openraft. Returns `None` if it is already in effect.
fn plan_change(change: Change, current: &View) -> Result<Option<PlannedChange>, String> {
    let find = |id: MemberId| current.members.iter().find(|progress| progress.id == id);
    let is_voter = |id: MemberId| current.voters.iter().any(|voters| voters.contains(&id));
    let not_a_member = |id: MemberId| format!("member {id:016x} does not belong to the group");
    Ok(match change {
        Change::Add(id, member) => match find(id) {
            None => Some((ChangeMembers::AddNodes([(id, member)].into()), true)),
            Some(progress) if progress.member == member => None,
            Some(_) => Some((ChangeMembers::SetNodes([(id, member)].into()), true)),
        },
        Change::Promote { id, instead_of } => {
            let MemberProgress { voter, matched, .. } = find(id).ok_or_else(|| not_a_member(id))?;
            let lag = matched.map_or(u64::MAX, |matched| current.committed.saturating_sub(matched));
            if !voter && lag > MAX_PROMOTION_LAG {
                let replicated = matched.unwrap_or_default();
                return Err(format!(
                    "member {id:016x} has {replicated} of {} entries and must catch up before it can vote",
                    current.committed
                ));
            }
            let mut voters = current.voters.last().cloned().unwrap_or_default();
            if let Some(replaced) = instead_of.filter(|replaced| *replaced != id && !voters.remove(replaced))
            {
                return Err(format!("member {replaced:016x} is not a voter, so it cannot be replaced"));
            }
            voters.insert(id);
            (current.voters != [voters.clone()]).then_some((ChangeMembers::ReplaceAllVoters(voters), true))
        }
        Change::Remove { id, stays } if is_voter(id) => {
            Some((ChangeMembers::RemoveVoters([id].into()), stays))
        }
        Change::Remove { id, stays } => {
            (find(id).is_some() && !stays).then(|| (ChangeMembers::RemoveNodes([id].into()), true))
        }
        // Adding no voters makes openraft complete the pending joint configuration.
        Change::Settle => (current.voters.len() > 1).then(|| (ChangeMembers::AddVoterIds([].into()), true)),
    })
}

fn refused(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Error {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(to)) => Error::NotLeader(to.leader_id),
        RaftError::APIError(
            error @ (ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_)),
        ) => Error::Refused(error.to_string()),
        RaftError::APIError(error @ ClientWriteError::LogEntryDiscarded(_)) => {
            Error::Unknown(error.to_string())
        }
        RaftError::Fatal(error) => Error::Unknown(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use decree_wire::member::Role;

    use super::*;

    fn member(n: u64) -> Member {
        Member { agent: format!("a-{n}"), address: format!("h:{n}"), zone: String::new() }
    }

    /// Members 1, 2 and 3 are voters. Learner 4 has caught up and learner 5 has not.
    fn view_with(voters: &[&[u64]]) -> View {
        let matched = |n| if n == 5 { None } else { Some(5_000 - n * 100) };
        let progress =
            |n| MemberProgress { id: n, member: member(n), voter: n < 4, matched: matched(n), seen: None };
        View {
            id: 1,
            role: Role::Leader,
            leader: Some(1),
            term: 1,
            last: Some(5_000),
            committed: 5_000,
            applied: 5_000,
            at: None,
            settled: true,
            voters: voters.iter().map(|voters| voters.iter().copied().collect()).collect(),
            members: (1..=5).map(progress).collect(),
            quorum_seen: None,
            mirrored: Default::default(),
        }
    }

    fn voters(ids: &[u64]) -> ChangeMembers<u64, Member> {
        ChangeMembers::ReplaceAllVoters(ids.iter().copied().collect::<BTreeSet<_>>())
    }

    #[test]
    fn a_promotion_is_one_change_and_requires_a_caught_up_learner() {
        let current = view_with(&[&[1, 2, 3]]);
        let promote = |id, instead_of| plan_change(Change::Promote { id, instead_of }, &current);
        assert_eq!(promote(4, None), Ok(Some((voters(&[1, 2, 3, 4]), true))));
        assert_eq!(promote(4, Some(3)), Ok(Some((voters(&[1, 2, 4]), true))), "3 is a learner afterwards");
        assert_eq!(promote(2, None), Ok(None), "it is already a voter");
        assert!(promote(5, None).unwrap_err().contains("catch up"));
        assert!(promote(6, None).unwrap_err().contains("does not belong"));
        assert!(promote(4, Some(5)).unwrap_err().contains("is not a voter"));
        let lagging = View { committed: 5_601, ..current.clone() };
        assert_eq!(
            plan_change(Change::Promote { id: 4, instead_of: None }, &lagging)
                .unwrap_err()
                .matches("4600")
                .count(),
            1
        );
    }

    #[test]
    fn applied_changes_are_no_ops_and_a_joint_configuration_is_completed() {
        let stable = view_with(&[&[1, 2, 3]]);
        let remove = |id, stays| plan_change(Change::Remove { id, stays }, &stable);
        assert_eq!(remove(3, false), Ok(Some((ChangeMembers::RemoveVoters([3].into()), false))));
        assert_eq!(remove(3, true), Ok(Some((ChangeMembers::RemoveVoters([3].into()), true))));
        assert_eq!(remove(4, false), Ok(Some((ChangeMembers::RemoveNodes([4].into()), true))));
        assert_eq!((remove(4, true), remove(6, false)), (Ok(None), Ok(None)));
        assert_eq!(plan_change(Change::Add(4, member(4)), &stable), Ok(None));
        let moved = [(4, member(9))].into();
        assert_eq!(
            plan_change(Change::Add(4, member(9)), &stable),
            Ok(Some((ChangeMembers::SetNodes(moved), true)))
        );
        assert_eq!(plan_change(Change::Settle, &stable), Ok(None));
        let joint = view_with(&[&[1, 2, 3], &[1, 2, 4]]);
        assert!(matches!(plan_change(Change::Settle, &joint), Ok(Some(_))));
        let again = plan_change(Change::Promote { id: 4, instead_of: None }, &joint);
        assert_eq!(again, Ok(Some((voters(&[1, 2, 4]), true))));
    }
}
