//! Makes the user's NetworkPolicies admit the connections that agents and dedicated voters need.

use decree_crds::{DecisionEngine, labels};
use decree_wire::pod::port::REPLICATE;
use serde_json::{Value, json};

use super::engine::object;
use super::input::{Input, remove};
use crate::manifest::Object;
use crate::manifest::production::policy::{Direction, covers, restricts};
use crate::manifest::production::{self, Installation};
use crate::manifest::workload::{is_tcp, items, items_mut, pod_labels, selects_only};

/// Lets the application's clients reach the sidecar. A policy for only this workload is changed. For one that other
/// pods share, this returns the ingress rules to add.
pub(super) fn redirect(input: &mut Input, port: i64, notes: &mut Vec<String>) -> Vec<Value> {
    let workload = &input.workload;
    let mut additions = Vec::new();
    for policy in
        input.others.iter_mut().filter(|object| restricts(object, Direction::Ingress, pod_labels(workload)))
    {
        let label = policy.label();
        let is_own = selects_only(&policy.value["spec"]["podSelector"], workload);
        for rule in items_mut(policy.value.pointer_mut("/spec/ingress")) {
            if is_own && replace_port(rule, port) {
                notes.push(format!("{label} now admits clients to port {REPLICATE} instead of {port}."));
            }
            if covers(rule, "TCP", port, &[]) && !covers(rule, "TCP", REPLICATE.into(), &[]) {
                let mut addition = rule.clone();
                addition["ports"] = json!([{"port": REPLICATE, "protocol": "TCP"}]);
                additions.push(addition);
            }
        }
    }
    additions
}

fn replace_port(rule: &mut Value, port: i64) -> bool {
    let mut is_replaced = false;
    for entry in items_mut(rule.get_mut("ports")) {
        if is_tcp(entry) && entry["port"] == port && entry["endPort"].as_i64().is_none_or(|last| last == port)
        {
            entry["port"] = json!(REPLICATE);
            remove(entry, "", &["endPort"]);
            is_replaced = true;
        }
    }
    is_replaced
}

/// Returns the policies with `client_rules` and every other connection that the user's policies block: at most one for
/// the agents, and one for the dedicated voters. `related` may have the engine's group. Call this once the workload has
/// the engine's labels.
pub(super) fn complete(
    input: &Input,
    engine: &DecisionEngine,
    related: &[Object],
    installation: &Installation,
    client_rules: Vec<Value>,
    notes: &mut Vec<String>,
) -> Vec<Object> {
    let mut for_agents = empty_policy(input, "agents", labels::ENGINE);
    let mut for_voters = empty_policy(input, "voters", labels::VOTER);
    if !client_rules.is_empty() {
        notes.push(format!("{} admits the application's clients to port {REPLICATE}.", for_agents.label()));
    }
    for rule in client_rules {
        add_rule(&mut for_agents, Direction::Ingress, rule);
    }

    let mut objects: Vec<Object> =
        input.others.iter().chain(related).chain([&input.workload]).cloned().collect();
    if has_rules(&for_agents) {
        objects.push(for_agents.clone());
    }
    for gap in production::gaps(engine, &objects, installation).into_iter().filter(|gap| gap.can_be_added) {
        let policy = if gap.is_for_voters { &mut for_voters } else { &mut for_agents };
        let label = policy.label();
        notes.push(format!("{label} allows connections from {}{}.", gap.description, breadth(&gap.rule)));
        add_rule(policy, gap.direction, gap.rule);
    }
    [for_agents, for_voters].into_iter().filter(has_rules).collect()
}

/// A policy for the pods whose `label` names the engine. It gets only the directions that are already restricted for
/// them, because it would otherwise restrict those itself.
fn empty_policy(input: &Input, suffix: &str, label: &str) -> Object {
    let mut policy = object("networking.k8s.io/v1", "NetworkPolicy", &unused_name(input, suffix));
    policy.value["spec"] = json!({"podSelector": {"matchLabels": {(label): input.name}}, "policyTypes": []});
    policy
}

/// Says if a rule allows more than its connection.
fn breadth(rule: &Value) -> &'static str {
    if rule["from"] == json!([{"podSelector": {}}]) {
        ", but only within the namespace. Add your other clients"
    } else if rule["from"].is_null() && rule["to"].is_null() {
        ", and to every other address on that port. Narrow that if you can"
    } else {
        ""
    }
}

fn has_rules(policy: &Object) -> bool {
    !items(&policy.value["spec"]["policyTypes"]).is_empty()
}

fn add_rule(policy: &mut Object, direction: Direction, rule: Value) {
    let spec = &mut policy.value["spec"];
    for (field, item) in [("policyTypes", json!(format!("{direction:?}"))), (direction.field(), rule)] {
        let mut list = items(&spec[field]).to_vec();
        if !list.contains(&item) {
            list.push(item);
        }
        spec[field] = list.into();
    }
}

/// The manifests may have the policy of an earlier run.
fn unused_name(input: &Input, suffix: &str) -> String {
    let mut name = format!("{}-{suffix}", input.name);
    while input.others.iter().any(|object| object.kind() == "NetworkPolicy" && object.name() == name) {
        name.push_str("-2");
    }
    name
}
