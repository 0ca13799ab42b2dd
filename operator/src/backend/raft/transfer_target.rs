//! Selects the leadership transfer target before the leader's pod is evicted.

use std::cmp::Reverse;

use decree_wire::group::MemberId;
use decree_wire::member::{Member, Role};

/// A voter that has been silent for longer than this many milliseconds may itself be unavailable.
const MAX_SILENCE_MS: u64 = 2000;

/// The most up-to-date other voter that the leader has heard from recently. Returns `None` if `member` is not
/// the leader or no voter qualifies.
pub(crate) fn transfer_target(member: &Member) -> Option<MemberId> {
    let membership = member.membership.as_ref()?;
    let progress = member.leads.as_ref()?;
    if member.role != Role::Leader {
        return None;
    }
    let is_voter = |id: &MemberId| membership.voters.iter().all(|voters| voters.contains(id));
    let others = progress.others.iter().filter(|(id, other)| {
        **id != member.id && is_voter(id) && other.seen_ms.is_some_and(|seen| seen <= MAX_SILENCE_MS)
    });
    others.max_by_key(|(_, other)| (other.matched, Reverse(other.seen_ms))).map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::raft::plan::tests::group;

    fn leader() -> Member {
        let as_leader =
            |pod: &crate::backend::raft::facts::Pod| pod.answer.clone().filter(|a| a.role == Role::Leader);
        group(&[1, 2, 3], &[4]).pods.iter().find_map(as_leader).unwrap()
    }

    #[test]
    fn the_most_up_to_date_recently_reachable_voter_is_the_target() {
        let mut leader = leader();
        let set = |leader: &mut Member, id: u64, matched: u64, seen_ms: Option<u64>| {
            let other = leader.leads.as_mut().unwrap().others.get_mut(&MemberId(id)).unwrap();
            other.matched = Some(matched);
            other.seen_ms = seen_ms;
        };
        set(&mut leader, 2, 10, Some(5));
        set(&mut leader, 3, 11, Some(90));
        set(&mut leader, 4, 99, Some(1));
        assert_eq!(transfer_target(&leader), Some(MemberId(3)), "a learner cannot lead");
        set(&mut leader, 3, 11, Some(MAX_SILENCE_MS + 1));
        assert_eq!(transfer_target(&leader), Some(MemberId(2)));
        set(&mut leader, 2, 10, None);
        assert_eq!(transfer_target(&leader), None);
    }

    #[test]
    fn a_member_that_is_not_the_leader_has_no_transfer_target() {
        assert_eq!(transfer_target(&Member { role: Role::Follower, ..leader() }), None);
        assert_eq!(transfer_target(&Member { leads: None, ..leader() }), None);
    }
}
