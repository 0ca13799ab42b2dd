//! Checks, from the leader's view, whether a group keeps its quorum if one member is evicted.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_wire::group::MemberId;
use decree_wire::member::{Member, Membership, Role};

use super::view::{MAX_CAUGHT_UP_LAG, quorum};

/// Checks that the group can spare the member `without`.
///
/// Every voter set that contains it must have a quorum of other voters that are in contact with the leader
/// and caught up. Then ordering continues, and no acknowledged entry is lost with the member's disk. Pod
/// readiness is irrelevant, because members vote regardless of their application's health.
///
/// `is_terminating` reports whether the named pod is terminating. Its member does not count even if it still
/// responds, because its disk is about to be deleted.
///
/// # Errors
/// Returns a user-facing reason if the member cannot be spared.
pub(crate) fn can_spare(
    leader: &Member,
    without: MemberId,
    election_timeout: Duration,
    is_terminating: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let (membership, available) = available_members(leader, election_timeout)?;
    let is_staying =
        |id: &MemberId| membership.members.get(id).is_none_or(|place| !is_terminating(&place.pod));
    for voters in membership.voters.iter().filter(|voters| voters.contains(&without)) {
        let others =
            voters.iter().filter(|id| **id != without && is_staying(id) && available.contains(*id)).count();
        let all = voters.len();
        let needed = quorum(voters.len());
        if others < needed {
            let advice = if all < 3 { "; run at least three agents to allow evictions" } else { "" };
            return Err(format!(
                "{needed} of {all} voters must stay available and caught up, but the eviction would \
                 leave {others}{advice}"
            ));
        }
    }
    Ok(())
}

/// Whether one of `pods` may be replaced as a rolling update would replace it, even if the group cannot spare it.
///
/// Every pod must be an available member, so that waiting would gain nothing. If the log `is_durable` without the pod,
/// ordering at most pauses. Otherwise the member gives up its vote while it terminates, which takes another member and
/// every voter.
pub(crate) fn can_restart(
    leader: &Member,
    pods: &[&str],
    is_durable: bool,
    election_timeout: Duration,
) -> bool {
    let Ok((membership, available)) = available_members(leader, election_timeout) else { return false };
    let pod_of = |id: &MemberId| {
        let member = membership.members.get(id)?;
        available.contains(id).then_some(member.pod.as_str())
    };
    let mut voters = membership.voters.iter().flatten();
    let can_leave = pods.len() > 1 && voters.all(|id| pod_of(id).is_some_and(|pod| pods.contains(&pod)));
    (is_durable || can_leave) && pods.iter().all(|pod| available.iter().any(|id| pod_of(id) == Some(*pod)))
}

/// The committed membership, and the members that are in contact with the leader and caught up.
fn available_members(
    leader: &Member,
    election_timeout: Duration,
) -> Result<(&Membership, BTreeSet<MemberId>), String> {
    let is_recent = |ms: Option<u64>| ms.is_some_and(|ms| u128::from(ms) <= election_timeout.as_millis());
    let leader_state = leader.membership.as_ref().zip(leader.leads.as_ref());
    let leader_state = leader_state
        .filter(|(_, progress)| leader.role == Role::Leader && is_recent(progress.quorum_seen_ms));
    let Some((membership, progress)) = leader_state else {
        return Err("the group has no confirmed leader".to_owned());
    };
    if !membership.committed {
        return Err("a membership change is in progress".to_owned());
    }
    let committed = leader.committed.unwrap_or(0);
    let is_available = |id: &MemberId| {
        let other = || progress.others.get(id);
        let is_caught_up = |matched: u64| matched.saturating_add(MAX_CAUGHT_UP_LAG) >= committed;
        *id == leader.id
            || other()
                .is_some_and(|other| is_recent(other.seen_ms) && other.matched.is_some_and(is_caught_up))
    };
    Ok((membership, progress.others.keys().copied().chain([leader.id]).filter(is_available).collect()))
}

#[cfg(test)]
mod tests {
    use decree_wire::member::Other;

    use super::*;
    use crate::backend::raft::plan::tests::group;

    const TIMEOUT: Duration = Duration::from_secs(1);

    /// The state reported by the first voter, which is the leader.
    fn leader(voters: &[u64], learners: &[u64]) -> Member {
        group(voters, learners).pods[0].answer.clone().unwrap()
    }

    fn other(leader: &mut Member, id: u64) -> &mut Other {
        leader.leads.as_mut().unwrap().others.get_mut(&MemberId(id)).unwrap()
    }

    fn can_evict(leader: &Member, id: u64) -> bool {
        can_spare(leader, MemberId(id), TIMEOUT, |_| false).is_ok()
    }

    #[test]
    fn one_of_three_voters_can_be_evicted_while_the_others_are_reachable_and_caught_up() {
        let healthy = leader(&[1, 2, 3], &[4]);
        assert!((1..=4).all(|id| can_evict(&healthy, id)), "including the leader, after a transfer");
        let mut behind = healthy.clone();
        other(&mut behind, 2).matched = Some(5000 - MAX_CAUGHT_UP_LAG - 1);
        assert!(
            !can_evict(&behind, 1) && !can_evict(&behind, 3),
            "entries that only these two hold would be lost"
        );
        assert!(
            can_evict(&behind, 2) && can_evict(&behind, 4),
            "the quorum does not need a lagging voter or a learner"
        );
        let mut silent = healthy;
        other(&mut silent, 2).seen_ms = Some(1001);
        let why = can_spare(&silent, MemberId(3), TIMEOUT, |_| false).unwrap_err();
        assert!(why.contains("2 of 3 voters") && why.contains("would leave 1"), "{why}");
        let terminating = can_spare(&leader(&[1, 2, 3], &[]), MemberId(3), TIMEOUT, |pod| pod == "opa-2");
        assert!(terminating.is_err(), "a terminating pod's disk is about to be deleted");
    }

    #[test]
    fn an_eviction_must_leave_a_quorum_of_every_voter_set() {
        let mut five = leader(&[1, 2, 3, 4, 5], &[]);
        other(&mut five, 2).seen_ms = None;
        assert!(can_evict(&five, 1));
        other(&mut five, 3).matched = None;
        assert!(!can_evict(&five, 1) && can_evict(&five, 2));
        for small in [leader(&[1], &[]), leader(&[1, 2], &[])] {
            let why = can_spare(&small, MemberId(1), TIMEOUT, |_| false).unwrap_err();
            assert!(why.contains("three agents"), "{why}");
        }
        let mut changing = leader(&[1, 2, 3], &[]);
        changing.membership.as_mut().unwrap().voters.push(vec![MemberId(1), MemberId(2)]);
        assert!(
            !can_evict(&changing, 2) && can_evict(&changing, 3),
            "a joint configuration needs a quorum of both sets"
        );
    }

    #[test]
    fn no_eviction_is_allowed_without_a_confirmed_leader_and_a_committed_membership() {
        let healthy = leader(&[1, 2, 3], &[]);
        assert!(!can_evict(&Member { role: Role::Follower, ..healthy.clone() }, 2));
        assert!(!can_evict(&Member { leads: None, ..healthy.clone() }, 2));
        let mut deposed = healthy.clone();
        deposed.leads.as_mut().unwrap().quorum_seen_ms = Some(9000);
        assert!(!can_evict(&deposed, 2));
        let mut changing = healthy;
        changing.membership.as_mut().unwrap().committed = false;
        assert!(!can_evict(&changing, 2));
    }

    #[test]
    fn a_rollout_may_restart_a_needed_member_only_if_the_log_survives_and_nothing_is_starting() {
        let allowed = |leader: &Member, pods: &[&str]| {
            [false, true].map(|is_durable| can_restart(leader, pods, is_durable, TIMEOUT))
        };
        let mut two = leader(&[1, 2], &[]);
        let both = ["opa-1", "opa-2"];
        assert_eq!(allowed(&two, &both), [true, true]);
        assert_eq!(allowed(&leader(&[1], &[]), &["opa-1"]), [false, true]);
        assert_eq!(allowed(&leader(&[1, 2, 3], &[]), &both), [false, true], "a voter has no pod");
        assert_eq!(allowed(&two, &["opa-1", "opa-2", "new"]), [false, false]);
        other(&mut two, 2).seen_ms = None;
        assert_eq!(allowed(&two, &both), [false, false]);
    }
}
