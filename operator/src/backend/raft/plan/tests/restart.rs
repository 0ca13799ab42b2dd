//! Planner tests for voters whose pods terminate while their disks persist.

use super::*;
use crate::backend::raft::facts::RecordedMember;

/// A group on volumes in which the pods `ids` are terminating. The replica count is unchanged.
fn terminating(voters: &[u64], learners: &[u64], ids: &[u64]) -> Facts {
    let mut facts = group(voters, learners);
    facts.wanted = facts.pods.iter().map(|pod| pod.name.clone()).collect();
    for pod in &mut facts.pods {
        let id = pod.answer.as_ref().unwrap().id;
        let claim = format!("state-{}", pod.name);
        pod.open = true;
        pod.ending = ids.contains(&id.0);
        pod.claim = Some(claim.clone());
        facts.remembered.push(RecordedMember {
            id,
            pod: pod.name.clone(),
            votes: true,
            claim: Some(claim.clone()),
        });
        facts.claims.extend(pod.ending.then_some(claim));
    }
    facts
}

fn scaled_down(mut facts: Facts, id: u64) -> Facts {
    assert!(facts.wanted.remove(&format!("opa-{id}")));
    facts
}

fn release(mut facts: Facts, id: u64) -> Facts {
    facts.member(id).let_go = true;
    facts
}

#[test]
fn a_voter_that_returns_with_its_disk_keeps_its_vote() {
    let restarting = terminating(&[1, 2, 3], &[], &[3]);
    assert_eq!((plan(&restarting).step, plan(&restarting).let_go), (None, vec!["opa-3".to_owned()]));
    let unavailable = restarting.clone().without_pod(3);
    assert_eq!((plan(&unavailable).step, plan(&unavailable).waiting), (None, None), "there is no timeout");
    let scaled = scaled_down(restarting, 3);
    assert_eq!((leader_request(&plan(&scaled)), plan(&scaled).let_go), (remove(3, true), vec![]));
    assert_eq!(
        leader_request(&plan(&scaled_down(unavailable.clone(), 3))),
        remove(3, false),
        "also after the pod is deleted"
    );
    let lost = Facts { claims: BTreeSet::new(), ..unavailable };
    assert_eq!(leader_request(&plan(&lost)), remove(3, false), "its disk no longer exists");
}

#[test]
fn a_restarting_voter_is_replaced_by_a_learner_and_a_restarting_leader_transfers_leadership() {
    assert_eq!(leader_request(&plan(&terminating(&[1, 2, 3], &[4], &[3]))), promote(4, Some(3)));
    assert_eq!(
        leader_request(&plan(&terminating(&[1, 2, 3], &[4], &[3]).without_pod(3))),
        promote(4, Some(3))
    );
    assert_eq!(
        leader_request(&plan(&terminating(&[1, 2, 3], &[4], &[1]))),
        Some(LeaderRequest::HandOver { to: MemberId(3) })
    );
}

#[test]
fn voters_that_the_quorum_needs_are_released_one_at_a_time() {
    let released = |facts: &Facts| plan(facts).let_go;
    let two = terminating(&[1, 2, 3], &[], &[2, 3]);
    assert_eq!(released(&two), ["opa-2"]);
    let two = release(two, 2);
    assert_eq!(released(&two), Vec::<String>::new());
    assert_eq!(released(&two.clone().without_pod(2)), Vec::<String>::new());
    let mut returned = two;
    returned.pod(2).ending = false;
    returned.member(2).let_go = false;
    assert_eq!(released(&returned), ["opa-3"]);
    let all = terminating(&[1, 2, 3], &[], &[1, 2, 3]);
    assert_eq!(released(&all), ["opa-1", "opa-2", "opa-3"], "no voter stays to order entries");
    assert_eq!(
        released(&release(all, 1).without_pod(1)),
        ["opa-2", "opa-3"],
        "the same holds without a leader"
    );
}

#[test]
fn a_permanently_leaving_voter_does_not_count_when_releasing_a_restarting_one() {
    let both = scaled_down(terminating(&[1, 2, 3], &[], &[2, 3]), 3);
    assert_eq!((leader_request(&plan(&both)), plan(&both).let_go), (remove(3, true), vec![]));
    let exiting = release(both, 2);
    assert_eq!(
        leader_request(&plan(&exiting)),
        None,
        "without the vote of 3, voter 1 has no quorum until 2 returns"
    );
}

#[test]
fn an_unreachable_voter_does_not_count_when_releasing_others() {
    let mut five = terminating(&[1, 2, 3, 4, 5], &[], &[3, 4]);
    assert_eq!(plan(&five).let_go, ["opa-3", "opa-4"]);
    five.pod(5).answer = None;
    assert_eq!(plan(&five).let_go, ["opa-3", "opa-4"], "it may be busy");
    five.other(5).seen_ms = Some(60_000);
    assert_eq!(plan(&five).let_go, ["opa-3"]);
}

#[test]
fn a_restarting_voter_of_two_is_demoted_so_that_the_other_continues() {
    let one = terminating(&[1, 2], &[], &[2]);
    assert_eq!((leader_request(&plan(&one)), plan(&one).let_go), (remove(2, true), vec![]));
    let both = terminating(&[1, 2], &[], &[1, 2]);
    assert_eq!((plan(&both).step, plan(&both).let_go.len()), (None, 2), "no voter stays");
}

#[test]
fn voters_keep_their_votes_when_the_workload_scales_to_zero() {
    // An `OrderedReady` StatefulSet deletes the highest ordinal first.
    let scaled_to_zero = Facts { wanted: BTreeSet::new(), ..terminating(&[1, 2, 3], &[], &[3]) };
    assert_eq!((plan(&scaled_to_zero).step, plan(&scaled_to_zero).let_go), (None, vec!["opa-3".to_owned()]));
    let mut next = scaled_to_zero.without_pod(3);
    next.pod(2).ending = true;
    next.claims.insert("state-opa-2".into());
    assert_eq!((plan(&next).step, plan(&next).let_go), (None, vec!["opa-2".to_owned()]));
}

#[test]
fn a_long_silent_ephemeral_voter_is_demoted_before_a_terminating_one() {
    let mut facts = group(&[1, 2, 3], &[]);
    facts.pod(2).answer = None;
    facts.other(2).seen_ms = Some(60_000);
    facts.pod(3).ending = true;
    let request = |facts: &Facts| leader_request(&plan(facts));
    let first = LeaderRequest::Remove { seen: SEEN, id: MemberId(2), stays: true };
    assert_eq!(request(&facts), Some(first.clone()), "its disk may be gone with its node");
    facts.other(2).seen_ms = None;
    assert_eq!(request(&facts), Some(first), "this leader has never reached it");
    facts.other(2).seen_ms = Some(5000);
    assert_eq!(request(&facts), None, "it may only be restarting");
    facts.other(2).seen_ms = Some(60_000);
    facts.pod(2).claim = Some("state-opa-2".into());
    assert_eq!(request(&facts), None, "a voter with a volume returns");
}
