//! Computes how many of a group's agents may be unavailable at once, for example during a node drain.

use std::collections::BTreeSet;

use decree_crds::ConsensusGroup;
use decree_crds::group::status::{ConsensusGroupStatus, MemberStatus, Role};

use crate::backend::raft::durability;
use crate::backend::raft::voter_set::VoterSet;
use crate::model::conditions::Alert;

/// A group's disruption allowance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DisruptionAllowance {
    /// Number of agents that may be unavailable at once.
    pub agents: usize,
    /// Number of group members.
    pub members: usize,
    /// Whether unready pods may always be evicted. True if the group is so small that losing any member
    /// already pauses ordering, and the log outlives the pods.
    pub unready: bool,
}

impl DisruptionAllowance {
    /// The allowance of the engine's group. A group that does not exist yet has nothing to lose.
    ///
    /// `terminating` names the terminating pods. Their members are still listed, but only count if their disk
    /// outlives the pod.
    pub fn of(group: Option<&ConsensusGroup>, kafka: bool, terminating: &BTreeSet<String>) -> Self {
        let Some(group) = group else { return allowance_for(1, 0, false) };
        let none = ConsensusGroupStatus::default();
        let status = group.status.as_ref().unwrap_or(&none);
        let voters = usize::try_from(group.spec.voters).unwrap_or(1);
        let counts = |member: &&MemberStatus| member.claim.is_some() || !terminating.contains(&member.pod);
        let members = agent_members(status).filter(counts).count();
        allowance_for(voters, members, durability::log_outlives_pods(&group.spec, status, kafka))
    }
}

/// Whether only dedicated voters vote, so that the log does not depend on any agent.
pub(crate) fn has_only_dedicated_voters(group: &ConsensusGroup) -> bool {
    let status = group.status.as_ref().filter(|status| status.dedicated_voters);
    status.is_some_and(|status| agent_members(status).all(|member| member.role == Role::Learner))
}

/// The members that are not dedicated voters, which have their own budget.
fn agent_members(status: &ConsensusGroupStatus) -> impl Iterator<Item = &MemberStatus> {
    let voter_set = status.engine.as_ref().map(|engine| VoterSet::of(&engine.name)).unwrap_or_default();
    status.members.iter().filter(move |member| !voter_set.contains(&member.pod))
}

/// The allowance for the desired number of `voters` and the actual number of `members`.
///
/// A group of one or two cannot spare a member unless the log outlives its pods. In that case ordering pauses
/// during the disruption, which is expected of so small a group. A learner can replace an evicted voter.
fn allowance_for(voters: usize, members: usize, outlives: bool) -> DisruptionAllowance {
    let (agents, unready) = match (voters.min(members).saturating_sub(1) / 2, members > voters) {
        _ if members == 0 => (1, false),
        (0, true) => (1, false),
        (0, false) => (usize::from(outlives), outlives),
        (tolerated, _) => (tolerated, false),
    };
    DisruptionAllowance { agents, members, unready }
}

/// Warns that the budget blocks node drains permanently, because the workload wants only one or two pods. A
/// group that is still growing blocks drains only briefly and gets no warning.
pub(crate) fn drains_blocked(
    allowance: DisruptionAllowance,
    wanted: Option<i32>,
    budget: &str,
) -> Option<Alert> {
    let wanted = wanted.filter(|wanted| allowance.agents == 0 && matches!(wanted, 1 | 2))?;
    let pods = if wanted == 1 { "pod" } else { "pods" };
    Some(Alert {
        reason: "DrainsBlocked",
        message: format!(
            "PodDisruptionBudget {budget} blocks node drains: with {wanted} {pods} on ephemeral storage, \
             the group cannot spare any. Run at least three agents, or let the group move to dedicated voters \
             by removing spec.storage.ephemeral."
        ),
    })
}

#[cfg(test)]
mod tests {
    use decree_crds::group::ConsensusGroupSpec;

    use super::*;

    #[test]
    fn the_allowance_never_endangers_the_quorum() {
        let cases = [
            ((3, 0), 1),
            ((3, 1), 0),
            ((3, 2), 0),
            ((3, 3), 1),
            ((3, 9), 1),
            ((5, 4), 1),
            ((5, 5), 2),
            ((1, 1), 0),
            ((1, 3), 1),
        ];
        for ((voters, members), agents) in cases {
            let expected = DisruptionAllowance { agents, members, unready: false };
            assert_eq!(allowance_for(voters, members, false), expected, "{voters} voters, {members} members");
        }
    }

    #[test]
    fn a_terminating_member_counts_only_if_it_has_a_claim() {
        let member = |pod: &str, claim: Option<&str>| MemberStatus {
            pod: pod.into(),
            claim: claim.map(str::to_owned),
            ..MemberStatus::default()
        };
        let mut group =
            ConsensusGroup::new("g", ConsensusGroupSpec { voters: 3, ..ConsensusGroupSpec::default() });
        let members = vec![member("a", None), member("b", None), member("c", Some("claim"))];
        group.status = Some(ConsensusGroupStatus { members, ..ConsensusGroupStatus::default() });
        let members = |terminating: &[&str]| {
            let terminating = terminating.iter().map(|pod| (*pod).to_owned()).collect();
            DisruptionAllowance::of(Some(&group), false, &terminating).members
        };
        assert_eq!((members(&[]), members(&["b"]), members(&["b", "c"])), (3, 2, 2));
    }

    #[test]
    fn a_small_group_allows_one_eviction_if_its_log_outlives_the_pods() {
        for (voters, members) in [(1, 1), (3, 1), (3, 2)] {
            let always = DisruptionAllowance { agents: 1, members, unready: true };
            assert_eq!(allowance_for(voters, members, true), always, "{voters} voters, {members} members");
        }
        assert_eq!(
            allowance_for(3, 3, true),
            DisruptionAllowance { agents: 1, members: 3, unready: false },
            "the group tolerates only one unavailable member"
        );
    }

    #[test]
    fn blocked_drains_are_reported_only_for_one_or_two_desired_pods() {
        let warning =
            |allowance, wanted| drains_blocked(allowance, wanted, "decree-policy").map(|alert| alert.message);
        let none = allowance_for(3, 2, false);
        let one = allowance_for(3, 3, false);
        let message = warning(none, Some(2)).unwrap();
        assert!(
            message.contains("decree-policy blocks node drains: with 2 pods")
                && message.contains("three agents"),
            "{message}"
        );
        assert!(warning(none, Some(1)).unwrap().contains("with 1 pod on"));
        let others =
            [warning(none, Some(3)), warning(none, None), warning(none, Some(0)), warning(one, Some(2))];
        assert!(others.iter().all(Option::is_none), "{others:?}");
    }
}
