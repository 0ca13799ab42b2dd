//! Planner tests for voters whose pods terminate while their disks persist.

use super::*;
use crate::backend::raft::facts::RecordedMember;

/// A group on volumes in which the pods `ids` are terminating. The replica count is unchanged.
fn going(voters: &[u64], learners: &[u64], ids: &[u64]) -> Facts {
    let mut facts = group(voters, learners);
    facts.wanted = facts.pods.iter().map(|pod| pod.name.clone()).collect();
    for pod in &mut facts.pods {
        let (id, claim) = (pod.answer.as_ref().unwrap().id, format!("state-{}", pod.name));
        (pod.open, pod.ending, pod.claim) = (true, ids.contains(&id.0), Some(claim.clone()));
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

fn fewer(mut facts: Facts, id: u64) -> Facts {
    assert!(facts.wanted.remove(&format!("opa-{id}")));
    facts
}

fn told(mut facts: Facts, id: u64) -> Facts {
    facts.member(id).let_go = Some(true);
    facts
}

#[test]
fn one_that_comes_back_with_its_disk_keeps_its_vote() {
    let restarts = going(&[1, 2, 3], &[], &[3]);
    assert_eq!((plan(&restarts).step, plan(&restarts).let_go), (None, vec!["opa-3".to_owned()]));
    let away = restarts.clone().gone(3);
    assert_eq!((plan(&away).step, plan(&away).waiting), (None, None), "however long it takes");
    let scaled = fewer(restarts.clone(), 3);
    assert_eq!((order(&plan(&scaled)), plan(&scaled).let_go), (remove(3, true), vec![]));
    assert_eq!(order(&plan(&fewer(away.clone(), 3))), remove(3, false), "also once it is gone");
    let lost = Facts { claims: BTreeSet::new(), ..away };
    assert_eq!(order(&plan(&lost)), remove(3, false), "its disk is not there any more");
    let mut old = restarts;
    old.member(3).let_go = None;
    assert_eq!((order(&plan(&old)), plan(&old).let_go), (remove(3, true), vec![]), "it can't be told");
}

#[test]
fn a_learner_votes_in_its_place_and_a_leader_hands_over() {
    assert_eq!(order(&plan(&going(&[1, 2, 3], &[4], &[3]))), promote(4, Some(3)));
    assert_eq!(order(&plan(&going(&[1, 2, 3], &[4], &[3]).gone(3))), promote(4, Some(3)));
    assert_eq!(
        order(&plan(&going(&[1, 2, 3], &[4], &[1]))),
        Some(LeaderRequest::HandOver { to: MemberId(3) })
    );
}

#[test]
fn one_after_the_other_goes_where_the_others_need_it() {
    let goes = |facts: &Facts| plan(facts).let_go;
    let two = going(&[1, 2, 3], &[], &[2, 3]);
    assert_eq!(goes(&two), ["opa-2"]);
    let two = told(two, 2);
    assert_eq!(goes(&two), Vec::<String>::new());
    assert_eq!(goes(&two.clone().gone(2)), Vec::<String>::new());
    let mut back = two;
    (back.pod(2).ending, back.member(2).let_go) = (false, Some(false));
    assert_eq!(goes(&back), ["opa-3"]);
    let all = going(&[1, 2, 3], &[], &[1, 2, 3]);
    assert_eq!(goes(&all), ["opa-1", "opa-2", "opa-3"], "nobody is left who would order anything");
    assert_eq!(goes(&told(all, 1).gone(1)), ["opa-2", "opa-3"], "nor does anybody lead");
}

#[test]
fn one_that_goes_for_good_is_no_help_to_one_that_restarts() {
    let both = fewer(going(&[1, 2, 3], &[], &[2, 3]), 3);
    assert_eq!((order(&plan(&both)), plan(&both).let_go), (remove(3, true), vec![]));
    let gone = told(both, 2);
    assert_eq!(
        order(&plan(&gone)),
        None,
        "without the vote that 3 still has, 1 would be alone until 2 is back"
    );
}

#[test]
fn one_whose_node_is_gone_is_not_counted_among_the_others() {
    let mut five = going(&[1, 2, 3, 4, 5], &[], &[3, 4]);
    assert_eq!(plan(&five).let_go, ["opa-3", "opa-4"]);
    five.pod(5).answer = None;
    assert_eq!(plan(&five).let_go, ["opa-3", "opa-4"], "it may be busy");
    five.other(5).seen_ms = Some(60_000);
    assert_eq!(plan(&five).let_go, ["opa-3"]);
}

#[test]
fn of_two_the_one_that_stays_goes_on_alone() {
    let one = going(&[1, 2], &[], &[2]);
    assert_eq!((order(&plan(&one)), plan(&one).let_go), (remove(2, true), vec![]));
    let both = going(&[1, 2], &[], &[1, 2]);
    assert_eq!((plan(&both).step, plan(&both).let_go.len()), (None, 2), "nobody stays");
}

#[test]
fn where_no_pod_is_to_be_there_all_votes_stay_on_their_disks() {
    // An `OrderedReady` StatefulSet deletes the highest ordinal first.
    let nothing = Facts { wanted: BTreeSet::new(), ..going(&[1, 2, 3], &[], &[3]) };
    assert_eq!((plan(&nothing).step, plan(&nothing).let_go), (None, vec!["opa-3".to_owned()]));
    let mut next = nothing.gone(3);
    next.pod(2).ending = true;
    next.claims.insert("state-opa-2".into());
    assert_eq!((plan(&next).step, plan(&next).let_go), (None, vec!["opa-2".to_owned()]));
}

#[test]
fn one_that_nobody_hears_of_is_not_left_alone_beside_the_only_log() {
    let mut facts = group(&[1, 2, 3], &[]);
    facts.pod(2).answer = None;
    facts.other(2).seen_ms = Some(60_000);
    facts.pod(3).ending = true;
    let order = |facts: &Facts| match plan(facts).step {
        Some(Step::Lead { order, .. }) => Some(order),
        _ => None,
    };
    let first = LeaderRequest::Remove { seen: SEEN, id: MemberId(2), stays: true };
    assert_eq!(order(&facts), Some(first.clone()), "its disk may be gone with its node");
    facts.other(2).seen_ms = None;
    assert_eq!(order(&facts), Some(first), "it led before, and was never heard since");
    facts.other(2).seen_ms = Some(5000);
    assert_eq!(order(&facts), None, "it may restart");
    facts.other(2).seen_ms = Some(60_000);
    facts.pod(2).claim = Some("state-opa-2".into());
    assert_eq!(order(&facts), None, "that comes back");
}
