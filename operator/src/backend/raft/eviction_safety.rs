//! Checks, from the leader's view, whether a group keeps its quorum if one member is evicted.

use std::time::Duration;

use decree_wire::group::MemberId;
use decree_wire::member::{Member, Role};

use super::view::{MAX_CAUGHT_UP_LAG, quorum};

/// Checks that the group can spare the member `without`.
///
/// Every voter set that contains it must have a quorum of other voters that are in contact with the leader
/// and caught up. Then ordering continues, and no acknowledged entry is lost with the member's disk. Pod
/// readiness is irrelevant, because members vote regardless of their application's health.
///
/// `is_ending` reports whether the named pod is terminating. Its member does not count even if it still
/// responds, because its disk is about to be deleted.
///
/// # Errors
/// Returns a user-facing reason if the member cannot be spared.
pub fn can_spare(
    leader: &Member,
    without: MemberId,
    election_timeout: Duration,
    is_ending: impl Fn(&str) -> bool,
) -> Result<(), String> {
    let heard = |ms: Option<u64>| ms.is_some_and(|ms| u128::from(ms) <= election_timeout.as_millis());
    let led = leader.membership.as_ref().zip(leader.leads.as_ref());
    let led = led.filter(|(_, leads)| leader.role == Role::Leader && heard(leads.quorum_seen_ms));
    let Some((membership, leads)) = led else {
        return Err("the group has no confirmed leader".to_owned());
    };
    if !membership.committed {
        return Err("a membership change is in progress".to_owned());
    }
    let certain = leader.committed.unwrap_or(0);
    let there = |id: &MemberId| {
        let other = || leads.others.get(id);
        let has = |matched: u64| matched.saturating_add(MAX_CAUGHT_UP_LAG) >= certain;
        *id == leader.id
            || other().is_some_and(|other| heard(other.seen_ms) && other.matched.is_some_and(has))
    };
    let stays = |id: &MemberId| membership.members.get(id).is_none_or(|at| !is_ending(&at.pod));
    for voters in membership.voters.iter().filter(|voters| voters.contains(&without)) {
        let others = voters.iter().filter(|id| **id != without && stays(id) && there(id)).count();
        let (all, needed) = (voters.len(), quorum(voters.len()));
        if others < needed {
            let few = if all < 3 { "; run at least three agents to allow evictions" } else { "" };
            return Err(format!(
                "{needed} of {all} voters must stay available and caught up, but the eviction would \
                 leave {others}{few}"
            ));
        }
    }
    Ok(())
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

    fn may_go(leader: &Member, id: u64) -> bool {
        can_spare(leader, MemberId(id), TIMEOUT, |_| false).is_ok()
    }

    #[test]
    fn one_of_three_may_go_while_both_others_are_there_and_have_the_log() {
        let well = leader(&[1, 2, 3], &[4]);
        assert!((1..=4).all(|id| may_go(&well, id)), "the leader too, once another one leads");
        let mut behind = well.clone();
        other(&mut behind, 2).matched = Some(5000 - MAX_CAUGHT_UP_LAG - 1);
        assert!(!may_go(&behind, 1) && !may_go(&behind, 3), "what only these have would be lost");
        assert!(may_go(&behind, 2) && may_go(&behind, 4), "who is behind itself is not missed");
        let mut silent = well;
        other(&mut silent, 2).seen_ms = Some(1001);
        let why = can_spare(&silent, MemberId(3), TIMEOUT, |_| false).unwrap_err();
        assert!(why.contains("2 of 3 voters") && why.contains("would leave 1"), "{why}");
        let ending = can_spare(&leader(&[1, 2, 3], &[]), MemberId(3), TIMEOUT, |pod| pod == "opa-2");
        assert!(ending.is_err(), "the disk of one that ends goes with it");
    }

    #[test]
    fn a_quorum_of_all_voters_is_left() {
        let mut five = leader(&[1, 2, 3, 4, 5], &[]);
        other(&mut five, 2).seen_ms = None;
        assert!(may_go(&five, 1));
        other(&mut five, 3).matched = None;
        assert!(!may_go(&five, 1) && may_go(&five, 2));
        for few in [leader(&[1], &[]), leader(&[1, 2], &[])] {
            let why = can_spare(&few, MemberId(1), TIMEOUT, |_| false).unwrap_err();
            assert!(why.contains("three agents"), "{why}");
        }
        let mut changing = leader(&[1, 2, 3], &[]);
        changing.membership.as_mut().unwrap().voters.push(vec![MemberId(1), MemberId(2)]);
        assert!(!may_go(&changing, 2) && may_go(&changing, 3), "two sets, each of which has to agree");
    }

    #[test]
    fn nobody_goes_where_nobody_is_sure() {
        let well = leader(&[1, 2, 3], &[]);
        assert!(!may_go(&Member { role: Role::Follower, ..well.clone() }, 2));
        assert!(!may_go(&Member { leads: None, ..well.clone() }, 2));
        let mut deposed = well.clone();
        deposed.leads.as_mut().unwrap().quorum_seen_ms = Some(9000);
        assert!(!may_go(&deposed, 2));
        let mut changing = well;
        changing.membership.as_mut().unwrap().committed = false;
        assert!(!may_go(&changing, 2));
    }
}
