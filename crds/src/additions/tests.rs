//! Reads and writes resources that have additions.

use serde_json::{Value, from_value, json};

use super::merge;
use crate::DecisionEngine;

fn stored() -> Value {
    json!({
        "metadata": {"name": "shop"},
        "spec": {"agents": [
            {"class": "audit", "app": {"port": 80}, "replicate": null},
            {"class": "web", "app": {"port": 80, "volumeCheck": {}}, "replicate": {"rules": [], "readYourWrites": false}},
        ]},
        "status": {"head": 9, "haltedAt": 7},
    })
}

#[test]
fn a_program_that_knows_only_the_released_fields_keeps_the_additions() {
    let mut engine: DecisionEngine = from_value(stored()).unwrap();
    assert_eq!(from_value::<DecisionEngine>(json!(engine)).unwrap(), engine);
    engine.spec.agents.reverse();
    let written =
        json!(DecisionEngine { metadata: engine.metadata, spec: engine.spec, status: engine.status });
    assert_eq!(written["kind"], "DecisionEngine");
    assert_eq!(written["metadata"], json!({"name": "shop"}));
    assert_eq!(written["status"], json!({"conditions": [], "head": 9, "haltedAt": 7}));
    let agents = &written["spec"]["agents"];
    assert_eq!(agents[0]["app"]["volumeCheck"], json!({}));
    assert_eq!(agents[0]["replicate"]["readYourWrites"], false);
    assert_eq!(agents[1].get("replicate"), None);
}

#[test]
fn an_annotation_cannot_set_additions() {
    let engine: DecisionEngine = from_value(stored()).unwrap();
    let spec = json!({"agents": [{"class": "web", "app": {"port": 80}}]});
    let copy: DecisionEngine = from_value(json!({"metadata": engine.metadata, "spec": spec})).unwrap();
    assert_eq!(copy, DecisionEngine::new("shop", from_value(spec).unwrap()));
}

#[test]
fn an_added_field_of_the_wrong_type_is_an_error() {
    let mut stored = stored();
    stored["spec"]["agents"][1]["replicate"]["readYourWrites"] = json!("yes");
    assert!(from_value::<DecisionEngine>(stored).unwrap_err().to_string().contains("expected a boolean"));
}

#[test]
fn list_items_are_matched_by_key_or_else_by_index() {
    let mut released = json!([{"class": "b"}, {"class": "a", "rules": [{"old": 1}, {"old": 2}]}]);
    merge(&mut released, json!([{"class": "a", "rules": [{}, {"new": 3}]}, {"class": "gone", "new": 4}]));
    assert_eq!(
        released,
        json!([{"class": "b"}, {"class": "a", "rules": [{"old": 1}, {"old": 2, "new": 3}]}])
    );
}
