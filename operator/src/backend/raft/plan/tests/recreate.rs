//! Planner tests for a group whose decisions topic already exists.

use decree_wire::member::{Found, Surveyed};

use super::*;
use crate::backend::raft::facts::DecisionsTopic;
use crate::model::conditions::Resolution;

/// A group that no pod knows, with this lookup result for its topic.
fn recreated(found: Option<Found>) -> Facts {
    let decisions = Some(DecisionsTopic { topic: "d".into(), due: found.is_none(), found, why: None });
    let facts = facts(vec![blank(8), blank(7)]);
    Facts { durability: Durability::Published, published_once: true, decisions, ..facts }
}

fn log(durability: Durability) -> Option<Found> {
    let genesis = Genesis { first: MemberId::UNKNOWN, durability, ..genesis("one") };
    Some(Found::Log { genesis, last: Position(5000) })
}

/// Applies the planned resume step to the facts, as the status write would.
fn apply_resume(facts: &mut Facts) {
    let plan = plan(facts);
    let Some(Step::Resume { genesis, last }) = plan.step else { panic!("{plan:?}") };
    facts.genesis = Some(genesis);
    facts.asked = true;
    facts.committed = last;
}

#[test]
fn the_decisions_topic_is_inspected_before_a_new_log_starts() {
    let mut facts = recreated(None);
    let find = Some(Step::Find { pod: "opa-7".into(), topic: "d".into() });
    assert_eq!(plan(&facts).step, find);
    facts.decisions.as_mut().unwrap().why = Some("no broker responds".into());
    let (reason, message) = plan(&facts).no_quorum.unwrap();
    assert!(reason == "Beginning" && message.ends_with("no broker responds"), "{message}");
    assert!(matches!(plan(&recreated(Some(Found::Nothing))).step, Some(Step::Remember { .. })));
    let running = Facts { genesis: None, decisions: facts.decisions, ..group(&[1, 2, 3], &[]) };
    assert_eq!(plan(&running).step, resume(genesis("one")), "the pods' genesis is newer than the topic's");
}

#[test]
fn a_recreated_group_recovers_its_log_from_the_decisions_topic() {
    let mut facts = recreated(log(Durability::Published));
    apply_resume(&mut facts);
    let planned = plan(&facts);
    let genesis = facts.genesis.clone().unwrap();
    assert_eq!(planned.step, Some(Step::Survey { pod: "opa-7".into(), genesis: genesis.clone() }));
    assert_eq!((reasons(&planned), planned.problems[0].cure), (vec!["QuorumLost"], Resolution::Time));
    facts.surveyed = Some(Surveyed { last: Some(LogId { term: 2, index: 5000 }), whole: true });
    let Some(Step::Remember { genesis: next, lost: None }) = plan(&facts).step else { panic!("{facts:?}") };
    assert_eq!((next.first, next.parent().unwrap().fork), (MemberId(7), Some(Position(5000))));
    assert!(next.descends_from(&genesis.incarnation) && next.position(5001) > Position(5001));
}

#[test]
fn a_pods_genesis_replaces_the_one_read_from_the_topic() {
    let mut facts = recreated(log(Durability::Published));
    apply_resume(&mut facts);
    facts.member(8).genesis = Some(genesis("one"));
    assert_eq!(plan(&facts).step, resume(genesis("one")));
}

#[test]
fn resuming_a_quorum_durability_topic_needs_approval_and_reuses_no_position() {
    let mut facts = recreated(log(Durability::Quorum));
    apply_resume(&mut facts);
    let blocked = plan(&facts);
    assert_eq!((blocked.step.clone(), blocked.problems[0].cure), (None, Resolution::Person));
    assert!(blocked.problems[0].message.contains("decree.dev/recover=one"), "{blocked:?}");
    facts.recover = Some(Incarnation("one".into()));
    let mut readable = facts.clone();
    assert!(
        matches!(plan(&readable).step, Some(Step::Survey { .. })),
        "the topic is better than an empty log"
    );
    readable.surveyed = Some(Surveyed { last: Some(LogId { term: 2, index: 4999 }), whole: true });
    let Some(Step::Remember { genesis, lost: Some(lost) }) = plan(&readable).step else {
        panic!("{readable:?}")
    };
    assert_eq!((genesis.parent().unwrap().fork, lost.from), (Some(Position(4999)), Position(5000)));
    assert_eq!(genesis.durability, Durability::Published, "the new epoch takes its durability from the spec");
    readable.genesis = Some(genesis);
    readable.asked = false;
    readable.lost = Some(lost);
    assert!(matches!(plan(&readable).step, Some(Step::Restore { .. })), "{readable:?}");
    facts.published_once = false;
    let Some(Step::Remember { genesis, lost: Some(_) }) = plan(&facts).step else { panic!("{facts:?}") };
    assert!(genesis.position(0) > Position(5000));
}

#[test]
fn no_group_starts_on_a_topic_that_holds_another_log() {
    let mut facts = recreated(Some(Found::Other { why: "the log of engine a/b".into() }));
    let refused = plan(&facts);
    assert_eq!((refused.step.clone(), refused.problems[0].cure), (None, Resolution::Person));
    for part in ["topic d", "a/b", "spec.publish.topic"] {
        assert!(refused.problems[0].message.contains(part), "{refused:?}");
    }
    facts.decisions.as_mut().unwrap().due = true;
    assert!(matches!(plan(&facts).step, Some(Step::Find { .. })), "the topic may have been deleted");
}
