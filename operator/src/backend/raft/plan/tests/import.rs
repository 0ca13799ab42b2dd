//! Tests of the first position of a group whose engine imports an export.

use decree_crds::DecisionEngine;
use decree_wire::group::{Genesis, MemberId};
use decree_wire::position::{Incarnation, Position};
use serde_json::{Value, json};

use super::{blank, facts, genesis};
use crate::backend::raft::facts::Facts;
use crate::backend::raft::plan::import::start_at_first_position;
use crate::backend::raft::plan::plan;
use crate::backend::raft::step::{Plan, Step};

fn planned(import: Value, facts: &Facts) -> Plan {
    let spec = serde_json::from_value(json!({"agents": [], "import": import})).unwrap();
    let mut engine = DecisionEngine::new("policy", spec);
    engine.metadata.namespace = Some("shop".into());
    start_at_first_position(&engine, facts, plan(facts))
}

/// A new group, and one with an unstarted genesis for position 0.
fn unstarted() -> [Facts; 2] {
    [None, Some(genesis("one"))].map(|genesis| Facts { genesis, ..facts(vec![blank(1)]) })
}

#[test]
fn a_group_waits_for_the_first_position_without_a_problem() {
    for facts in unstarted().into_iter().chain([facts(vec![])]) {
        let plan = planned(json!({}), &facts);
        assert_eq!((plan.step, plan.waiting, plan.problems), (None, None, vec![]));
        let (reason, message) = plan.no_quorum.unwrap();
        assert_eq!(reason, "ImportPending");
        assert!(message.ends_with("decree import policy -n shop -f FILE"), "{message}");
    }
}

#[test]
fn the_first_epoch_starts_at_the_first_position() {
    let expected = Genesis { base: Position(700), ..genesis("fresh") };
    for mut facts in unstarted() {
        assert_eq!(planned(Value::Null, &facts), plan(&facts), "without an import");
        let step = planned(json!({"firstPosition": 700}), &facts).step;
        assert_eq!(step, Some(Step::Remember { genesis: expected.clone(), lost: None }));
        facts.genesis = Some(expected.clone());
        assert!(matches!(planned(json!({"firstPosition": 700}), &facts).step, Some(Step::Initialize { .. })));
    }
}

#[test]
fn a_recreated_group_resumes_only_a_log_that_starts_at_the_first_position() {
    let with_log = |base| {
        let first = Genesis { base: Position(base), ..genesis("one") };
        let log = Some((&first.incarnation, 50));
        let recovered = first.child(Incarnation("two".into()), MemberId(1), log, Position(0));
        let mut facts = facts(vec![blank(1)]);
        facts.member(1).genesis = Some(recovered);
        planned(json!({"firstPosition": 700}), &facts)
    };
    assert!(matches!(with_log(700).step, Some(Step::Resume { .. })));
    let refused = with_log(0);
    assert_eq!((refused.step, refused.problems[0].reason), (None, "ImportConflict"));
}
