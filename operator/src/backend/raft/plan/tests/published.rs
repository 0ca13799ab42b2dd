//! Planner tests for quorum loss in a group that has published every acknowledged entry.

use decree_wire::member::Surveyed;

use super::*;
use crate::backend::raft::facts::{DecisionsTopic, RecordedMember};
use crate::model::conditions::Resolution;

/// The last entry on the topic.
const LAST: LogId = LogId { term: 2, index: 5000 };

/// Makes the group publish each entry exactly once before acknowledging it.
fn published(mut facts: Facts) -> Facts {
    let mut genesis = genesis("one");
    genesis.durability = Durability::Published;
    for answer in facts.pods.iter_mut().filter_map(|pod| pod.answer.as_mut()) {
        answer.genesis = answer.genesis.as_ref().map(|_| genesis.clone());
    }
    Facts { genesis: Some(genesis), asked: true, published_once: true, ..facts }
}

/// Three voters as recorded in the status.
fn remembered() -> Vec<RecordedMember> {
    let voter = |id| RecordedMember { id: MemberId(id), pod: format!("opa-{id}"), votes: true, claim: None };
    (1..=3).map(voter).collect()
}

/// All three voters are gone, and new pods have replaced them.
fn replaced() -> Facts {
    let facts = facts(vec![blank(8), blank(7)]);
    published(Facts { remembered: remembered(), remembered_of: Some(Incarnation("one".into())), ..facts })
}

/// One of three voters survives and is held.
fn left(term: u64, last: u64) -> Facts {
    let mut facts = published(group(&[1, 2, 3], &[]).gone(1).gone(3));
    facts.pods.push(blank(7));
    let answer = facts.member(2);
    (answer.held, answer.last_term, answer.last, answer.committed) = (true, Some(term), Some(last), None);
    facts
}

fn surveyed(facts: &mut Facts, last: Option<LogId>, whole: bool) {
    facts.surveyed = Some(Surveyed { last, whole });
}

/// The genesis that the planner chooses without an accepted loss.
fn decided(facts: &Facts) -> Genesis {
    let plan = plan(facts);
    let Some(Step::Remember { genesis, lost: None }) = plan.step else { panic!("{plan:?}") };
    assert_eq!(plan.problems[0].cure, Resolution::Time, "nobody has to do anything");
    genesis
}

/// Stores the genesis in the status, with no member asked to start it yet.
fn remember_it(facts: &mut Facts, genesis: &Genesis) {
    (facts.genesis, facts.asked, facts.surveyed) = (Some(genesis.clone()), false, None);
    (facts.remembered_of, facts.fresh) = (Some(Incarnation("one".into())), Incarnation("fresher".into()));
}

fn is_asked_for(facts: &Facts) -> bool {
    let plan = plan(facts);
    plan.step.is_none() && plan.problems[0].message.contains("decree.dev/recover=one")
}

fn survey(pod: &str, facts: &Facts) -> Option<Step> {
    Some(Step::Survey { pod: pod.into(), genesis: facts.genesis.clone().unwrap() })
}

#[test]
fn a_voter_that_is_lost_while_another_takes_its_place_needs_no_person() {
    // The voters were changing from {1, 2} to {1, 3}. The status lists all three as voters.
    let mut facts = published(Facts { remembered: remembered(), ..group(&[1, 2, 3], &[]) });
    let both = [[1, 2], [1, 3]].map(|set| set.map(MemberId).to_vec()).to_vec();
    for answer in facts.pods.iter_mut().filter_map(|pod| pod.answer.as_mut()) {
        answer.membership.as_mut().unwrap().voters = both.clone();
        (answer.role, answer.leads) = (Role::Follower, None);
    }
    let facts = facts.gone(2);
    assert!(matches!(plan(&facts).step, Some(Step::Hold { .. })), "{:?}", plan(&facts));
}

#[test]
fn a_group_whose_pods_are_all_gone_comes_back_with_what_was_published() {
    let mut facts = replaced();
    let plan_ = plan(&facts);
    assert_eq!((plan_.step.clone(), reasons(&plan_)), (survey("opa-7", &facts), vec!["QuorumLost"]));
    surveyed(&mut facts, Some(LAST), true);
    let genesis = decided(&facts);
    assert_eq!((genesis.first, genesis.parent().unwrap().fork), (MemberId(7), Some(Position(5000))));
    assert!(plan(&facts).problems[0].message.contains("No acknowledged entry is lost"));
    remember_it(&mut facts, &genesis);
    let restores = plan(&facts);
    let is = |step: &Option<Step>| matches!(step, Some(Step::Restore { pod, genesis: with, .. }) if pod == "opa-7" && *with == genesis);
    assert!(is(&restores.step) && reasons(&restores) == ["QuorumLost"], "{restores:?}");
    facts.asked = true;
    assert!(is(&plan(&facts).step), "nobody knows whether it was told");
    facts.member(7).restores = Some(genesis.incarnation.clone());
    let waits = plan(&facts);
    assert_eq!((waits.step.clone(), waits.waiting), (None, Some("Restoring the log from Kafka.")));
    let mut led = group(&[7], &[]);
    led.member(7).genesis = Some(genesis.clone());
    led.pods.push(blank(8));
    let led = plan(&Facts { genesis: Some(genesis), pods: led.pods, ..facts });
    assert_eq!((reasons(&led), led.joins, led.alerts.len()), (vec![], vec!["opa-8".to_owned()], 1));
}

#[test]
fn nobody_is_asked_before_the_old_life_ends_nor_without_a_pod() {
    let mut facts = left(2, 5000);
    facts.member(2).held = false;
    let pods = vec![("opa-2".to_owned(), Incarnation("one".into()))];
    assert_eq!(plan(&facts).step, Some(Step::Hold { pods }));
    facts.member(2).held = true;
    assert_eq!(plan(&facts).step, survey("opa-2", &facts));
    facts.pods.push(Pod { answer: None, ..blank(9) });
    assert_eq!(
        plan(&facts).step,
        survey("opa-2", &facts),
        "what only others hold was acknowledged to nobody"
    );
    facts.pods.iter_mut().for_each(|pod| pod.ending = true);
    let waits = plan(&facts);
    assert_eq!(
        (waits.step.clone(), waits.waiting, reasons(&waits)),
        (None, Some("Waiting for a pod to start the group."), vec!["QuorumLost"])
    );
}

#[test]
fn one_that_has_all_that_was_published_leads_the_next_life_with_what_it_has_beyond() {
    let mut facts = left(2, 6000);
    surveyed(&mut facts, Some(LAST), true);
    let genesis = decided(&facts);
    assert_eq!((genesis.first, genesis.parent().unwrap().fork), (MemberId(2), Some(Position(6000))));
    remember_it(&mut facts, &genesis);
    assert!(matches!(plan(&facts).step, Some(Step::Recover { pod, .. }) if pod == "opa-2"));
    facts = left(3, 5001);
    facts.member(2).committed = Some(5000);
    surveyed(&mut facts, Some(LAST), true);
    assert_eq!(decided(&facts).first, MemberId(2), "all of it is certain there");
    facts.pod(2).ending = true;
    assert_eq!(decided(&facts).first, MemberId(7), "it is about to go");
}

#[test]
fn one_that_may_lack_something_published_does_not() {
    for (term, last) in [(2, 4999), (1, 6000), (3, 6000)] {
        let mut facts = left(term, last);
        surveyed(&mut facts, Some(LAST), true);
        let genesis = decided(&facts);
        let fork = genesis.parent().unwrap().fork;
        assert_eq!((genesis.first, fork), (MemberId(7), Some(Position(5000))), "{term} {last}");
        facts = facts.gone(7);
        let alone = decided(&facts);
        assert_eq!((alone.first, alone.parent().unwrap().fork), (MemberId(2), fork));
        remember_it(&mut facts, &alone);
        assert!(matches!(plan(&facts).step, Some(Step::Restore { pod, .. }) if pod == "opa-2"));
    }
    let mut other = left(1, 5000).gone(7);
    surveyed(&mut other, Some(LAST), true);
    let waits = plan(&other);
    assert_eq!(
        (waits.step, waits.waiting),
        (None, Some("Waiting for a pod to start the group.")),
        "it would be taken for one that has all"
    );
}

#[test]
fn a_topic_that_ends_long_before_what_was_heard_of_proves_nothing() {
    let mut facts = Facts { heard: Some(Position(6000)), ..replaced() };
    surveyed(&mut facts, Some(LAST), true);
    let genesis = decided(&facts);
    facts.dealt = Some(Position(6000));
    assert!(is_asked_for(&facts), "what was dealt with had been published");
    (facts.heard, facts.dealt) = (Some(Position(50_000)), None);
    assert!(is_asked_for(&facts), "it was named a moment ago, and is not filled yet");
    facts.recover = Some(Incarnation("one".into()));
    let accepted = plan(&facts);
    assert!(accepted.problems[0].message.contains("accepted by annotation"), "{accepted:?}");
    let Some(Step::Remember { genesis: short, lost: Some(lost) }) = accepted.step else {
        panic!("{accepted:?}")
    };
    assert_eq!(short.parent().unwrap().fork, Some(Position(5000)), "it is more than what is left");
    assert_eq!((lost.from, lost.known), (Position(5001), Position(50_000)));
    remember_it(&mut facts, &genesis);
    (facts.heard, facts.asked, facts.recover) = (Some(genesis.position(5004)), true, None);
    facts = facts.gone(7);
    surveyed(&mut facts, Some(LAST), true);
    assert_eq!(decided(&facts).ancestors[0].fork, Some(Position(5000)), "between two lives nothing stands");
    surveyed(&mut facts, None, true);
    assert_eq!(plan(&facts).step, None, "nothing on it is no proof of anything");
}

#[test]
fn what_ends_never_goes_on_whoever_answers() {
    let mut facts = published(group(&[1, 2, 3], &[]));
    assert!(!reasons(&plan(&facts)).contains(&"QuorumLost"));
    facts.ending = true;
    assert!(matches!(plan(&facts).step, Some(Step::Hold { .. })));
    for id in 1..=3 {
        facts.member(id).held = true;
    }
    assert!(matches!(plan(&facts).step, Some(Step::Survey { .. })));
}

#[test]
fn who_speaks_for_an_old_membership_ends_nothing() {
    let mut facts = left(2, 6000);
    let votes = |id| crate::backend::raft::facts::RecordedMember {
        id: MemberId(id),
        pod: format!("opa-{id}"),
        votes: true,
        claim: None,
    };
    facts.remembered = vec![votes(2), votes(4), votes(5)];
    facts.remembered_of = Some(Incarnation("one".into()));
    for id in [4, 5] {
        facts.pods.push(Pod { answer: None, begun: true, ..blank(id) });
    }
    let waits = plan(&facts);
    assert!(waits.step.is_none() && reasons(&waits).is_empty(), "{waits:?}");
}

#[test]
fn a_person_is_asked_where_the_topic_proves_nothing() {
    let mut facts = replaced();
    surveyed(&mut facts, Some(LAST), false);
    assert!(is_asked_for(&facts) && plan(&facts).problems[0].message.contains("lacks the start or end"));
    assert!(is_asked_for(&Facts { published_once: false, surveyed: None, ..replaced() }));
    let mut quorum = Facts { published_once: true, ..group(&[1, 2, 3], &[]).gone(1).gone(2) };
    assert!(is_asked_for(&quorum), "what was acknowledged may have been on disks only");
    quorum.surveyed = Some(Surveyed { last: Some(LAST), whole: true });
    assert!(is_asked_for(&quorum));
}

#[test]
fn what_may_stand_there_several_times_is_said_to_be_no_log_before_and_after_the_loss() {
    let warns = |facts: &Facts| plan(facts).alerts.into_iter().find(|alert| alert.reason == "LogEphemeral");
    assert_eq!(warns(&replaced()), None);
    let decisions = Some(DecisionsTopic { topic: "d".into(), found: None, due: false, why: None });
    let often = Facts { published_once: false, decisions, ..replaced() };
    assert!(warns(&often).unwrap().message.contains("spec.publish.guarantee"));
    assert!(is_asked_for(&often));
    let message = &plan(&often).problems[0].message;
    for part in ["to ExactlyOnce", "on topic d.", "with an empty log"] {
        assert!(message.contains(part), "{part} in {message}");
    }
}

#[test]
fn what_is_accepted_is_lost_only_if_it_can_t_be_read() {
    let accepted = |facts| Facts { recover: Some(Incarnation("one".into())), ..facts };
    let gives_up = |facts: &Facts| matches!(plan(facts).step, Some(Step::Remember { lost: Some(_), .. }));
    let mut facts = accepted(replaced());
    assert_eq!(plan(&facts).step, survey("opa-7", &facts));
    assert!(gives_up(&Facts { unread: true, ..facts.clone() }));
    surveyed(&mut facts, Some(LAST), false);
    assert!(gives_up(&facts));
    surveyed(&mut facts, Some(LAST), true);
    assert_eq!(decided(&facts).parent().unwrap().fork, Some(Position(5000)));
    let unread = Facts { unread: true, ..replaced() };
    assert_eq!(plan(&unread).step, survey("opa-7", &unread), "nobody has accepted anything");
}

#[test]
fn when_the_first_is_gone_the_next_life_is_decided_again() {
    let mut facts = replaced();
    surveyed(&mut facts, Some(LAST), true);
    let genesis = decided(&facts);
    remember_it(&mut facts, &genesis);
    for asked in [false, true] {
        let mut gone = Facts { asked, ..facts.clone().gone(7) };
        assert_eq!(plan(&gone).step, survey("opa-8", &gone), "it may have published more");
        surveyed(&mut gone, Some(LogId { term: 3, index: 5010 }), true);
        let another = decided(&gone);
        let forks: Vec<_> = another.ancestors.iter().map(|life| life.fork).collect();
        assert_eq!((another.first, forks[0]), (MemberId(8), Some(Position(5000))));
        assert_eq!(forks[1], Some(genesis.position(5010)));
        surveyed(&mut gone, Some(LAST), true);
        assert_eq!(decided(&gone).ancestors[1].fork, None);
        surveyed(&mut gone, Some(LAST), false);
        assert_eq!(
            (plan(&gone).step, reasons(&plan(&gone))),
            (None, vec!["QuorumLost"]),
            "nobody accepted that"
        );
    }
}
