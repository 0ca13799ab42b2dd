//! Planner tests for a group whose decisions topic already exists.

use decree_wire::member::{Found, Surveyed};

use super::*;
use crate::backend::raft::facts::DecisionsTopic;
use crate::model::conditions::Resolution;

/// A group that no pod knows, with this lookup result for its topic.
fn made(found: Option<Found>) -> Facts {
    let decisions = Some(DecisionsTopic { topic: "d".into(), due: found.is_none(), found, why: None });
    let facts = facts(vec![blank(8), blank(7)]);
    Facts { durability: Durability::Published, published_once: true, decisions, ..facts }
}

fn log(durability: Durability) -> Option<Found> {
    let genesis = Genesis { first: MemberId::NOBODY, durability, ..genesis("one") };
    Some(Found::Log { genesis, last: Position(5000) })
}

/// Applies the planned resume step to the facts, as the status write would.
fn resumed(facts: &mut Facts) {
    let plan = plan(facts);
    let Some(Step::Resume { genesis, last }) = plan.step else { panic!("{plan:?}") };
    (facts.genesis, facts.asked, facts.committed) = (Some(genesis), true, last);
}

#[test]
fn it_is_looked_whose_log_stands_there_before_another_one_begins() {
    let mut facts = made(None);
    let find = Some(Step::Find { pod: "opa-7".into(), topic: "d".into() });
    assert_eq!(plan(&facts).step, find);
    facts.decisions.as_mut().unwrap().why = Some("no broker answers".into());
    let (reason, message) = plan(&facts).no_quorum.unwrap();
    assert!(reason == "Beginning" && message.ends_with("no broker answers"), "{message}");
    assert!(matches!(plan(&made(Some(Found::Nothing))).step, Some(Step::Remember { .. })));
    let living = Facts { genesis: None, decisions: facts.decisions, ..group(&[1, 2, 3], &[]) };
    assert_eq!(plan(&living).step, resume(genesis("one")), "what pods hold is newer");
}

#[test]
fn a_group_goes_on_with_its_log_as_after_the_loss_of_all_pods() {
    let mut facts = made(log(Durability::Published));
    resumed(&mut facts);
    let plan_ = plan(&facts);
    let genesis = facts.genesis.clone().unwrap();
    assert_eq!(plan_.step, Some(Step::Survey { pod: "opa-7".into(), genesis: genesis.clone() }));
    assert_eq!((reasons(&plan_), plan_.problems[0].cure), (vec!["QuorumLost"], Resolution::Time));
    facts.surveyed = Some(Surveyed { last: Some(LogId { term: 2, index: 5000 }), whole: true });
    let Some(Step::Remember { genesis: next, lost: None }) = plan(&facts).step else { panic!("{facts:?}") };
    assert_eq!((next.first, next.parent().unwrap().fork), (MemberId(7), Some(Position(5000))));
    assert!(next.descends_from(&genesis.incarnation) && next.position(5001) > Position(5001));
}

#[test]
fn one_that_has_the_log_after_all_knows_more_than_the_topic() {
    let mut facts = made(log(Durability::Published));
    resumed(&mut facts);
    facts.member(8).genesis = Some(genesis("one"));
    assert_eq!(plan(&facts).step, resume(genesis("one")));
}

#[test]
fn where_the_topic_proves_nothing_a_person_decides_and_no_position_is_given_again() {
    let mut facts = made(log(Durability::Quorum));
    resumed(&mut facts);
    let asks = plan(&facts);
    assert_eq!((asks.step.clone(), asks.problems[0].cure), (None, Resolution::Person));
    assert!(asks.problems[0].message.contains("decree.dev/recover=one"), "{asks:?}");
    facts.recover = Some(Incarnation("one".into()));
    let mut read = facts.clone();
    assert!(matches!(plan(&read).step, Some(Step::Survey { .. })), "what is there is more than nothing");
    read.surveyed = Some(Surveyed { last: Some(LogId { term: 2, index: 4999 }), whole: true });
    let Some(Step::Remember { genesis, lost: Some(lost) }) = plan(&read).step else { panic!("{read:?}") };
    assert_eq!((genesis.parent().unwrap().fork, lost.from), (Some(Position(4999)), Position(5000)));
    assert_eq!(genesis.durability, Durability::Published, "from here on, as the spec has it");
    (read.genesis, read.asked, read.lost) = (Some(genesis), false, Some(lost));
    assert!(matches!(plan(&read).step, Some(Step::Restore { .. })), "{read:?}");
    facts.published_once = false;
    let Some(Step::Remember { genesis, lost: Some(_) }) = plan(&facts).step else { panic!("{facts:?}") };
    assert!(genesis.position(0) > Position(5000));
}

#[test]
fn nothing_begins_on_a_topic_of_another_log() {
    let mut facts = made(Some(Found::Other { why: "the log of engine a/b".into() }));
    let refused = plan(&facts);
    assert_eq!((refused.step.clone(), refused.problems[0].cure), (None, Resolution::Person));
    for part in ["topic d", "a/b", "spec.publish.topic"] {
        assert!(refused.problems[0].message.contains(part), "{refused:?}");
    }
    facts.decisions.as_mut().unwrap().due = true;
    assert!(matches!(plan(&facts).step, Some(Step::Find { .. })), "it may have been deleted");
}
