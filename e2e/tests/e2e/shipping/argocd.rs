//! Runs the Argo CD health checks under Lua 5.1, against statuses like those that the operator writes.

use std::process::Command;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::tools;

/// A condition's type, status and reason.
type Condition = (&'static str, bool, &'static str);

const ENGINE: &str = "DecisionEngine";
const GROUP: &str = "ConsensusGroup";
const PROVISIONED: Condition = ("Ready", true, "Provisioned");
const BOUND: Condition = ("Ready", true, "Bound");

#[test]
#[ignore = "needs Lua 5.1: cargo verify"]
fn a_sync_wave_waits_until_the_operator_has_applied_the_spec() -> Result<()> {
    for (kind, ready) in [(ENGINE, PROVISIONED), (GROUP, BOUND)] {
        expect(kind, &object(&[ready]), "Healthy", ready.2)?;
        expect(kind, &json!({"metadata": {"generation": 1}}), "Progressing", "Waiting for the operator")?;
        expect(kind, &object(&[]), "Progressing", "Waiting for the operator")?;
        expect(
            kind,
            &object(&problem("Reconciling", "ApplyFailed")),
            "Progressing",
            "ApplyFailed: About ApplyFailed.",
        )?;

        let invalid = object(&problem("Stalled", "InvalidSpec"));
        expect(kind, &invalid, "Degraded", "InvalidSpec: About InvalidSpec.")?;
        // Neither the success nor the failure of the previous spec counts for a new one.
        expect(kind, &edited(object(&[ready])), "Progressing", "Waiting for the operator")?;
        expect(kind, &edited(invalid), "Progressing", "Waiting for the operator")?;
        expect(kind, &edited(object(&[ready, flag("Paused")])), "Suspended", "Paused")?;
    }
    let provisioning = object(&[PROVISIONED, ("Reconciling", true, "Provisioning")]);
    expect(ENGINE, &provisioning, "Progressing", "Provisioning")?;
    expect(ENGINE, &object(&problem("Reconciling", "GroupMissing")), "Progressing", "GroupMissing")
}

#[test]
#[ignore = "needs Lua 5.1: cargo verify"]
fn a_sync_wave_does_not_wait_for_resources_of_a_later_wave() -> Result<()> {
    // The first sync: the group has no engine, and then neither has pods.
    expect(GROUP, &object(&problem("Reconciling", "NotNamed")), "Healthy", "NotNamed")?;
    let empty = object(&[BOUND, ("Quorum", false, "NoMembers"), ("Reconciling", true, "Changing")]);
    expect(GROUP, &empty, "Healthy", "NoMembers")?;
    expect(ENGINE, &with_pods(0, object(&[PROVISIONED])), "Healthy", "Provisioned")?;

    // A new image of the workload may be the fix.
    let halted = with_pods(3, object(&[flag("AgentHalted"), flag("Paced"), flag("Diverged"), PROVISIONED]));
    expect(ENGINE, &halted, "Healthy", "warnings: AgentHalted, Diverged")?;

    // The workload was scaled to zero, and the group recovers once it is scaled up again.
    expect(GROUP, &object(&problem("Reconciling", "QuorumLost")), "Healthy", "QuorumLost")?;
    let lost = object(&[&problem("Reconciling", "GroupNotReady")[..], &[flag("QuorumLost")]].concat());
    expect(ENGINE, &with_pods(0, lost.clone()), "Healthy", "QuorumLost")?;
    expect(ENGINE, &with_pods(3, lost), "Progressing", "GroupNotReady")?;
    let other = object(&problem("Reconciling", "GroupNotReady"));
    expect(ENGINE, &with_pods(0, other), "Progressing", "GroupNotReady")?;
    // No sync can approve a loss.
    expect(GROUP, &object(&problem("Stalled", "QuorumLost")), "Degraded", "QuorumLost")
}

fn flag(name: &'static str) -> Condition {
    (name, true, name)
}

/// The conditions of an object that is not ready. `summary` is `Reconciling` or `Stalled`.
fn problem(summary: &'static str, reason: &'static str) -> [Condition; 3] {
    [("Ready", false, reason), (summary, true, reason), flag(reason)]
}

fn object(conditions: &[Condition]) -> Value {
    let condition = |(kind, status, reason): &Condition| {
        let status = if *status { "True" } else { "False" };
        json!({"type": kind, "status": status, "reason": reason, "message": format!("About {reason}.")})
    };
    let conditions: Vec<Value> = conditions.iter().map(condition).collect();
    json!({"metadata": {"generation": 1}, "status": {"observedGeneration": 1, "conditions": conditions}})
}

fn edited(mut object: Value) -> Value {
    object["metadata"]["generation"] = json!(2);
    object
}

fn with_pods(total: u32, mut engine: Value) -> Value {
    engine["status"]["agents"] = json!({"total": total});
    engine
}

/// Runs the check for `kind`, and expects the given health with a message that contains `message`.
fn expect(kind: &str, object: &Value, health: &str, message: &str) -> Result<()> {
    let map: Value = serde_yaml::from_str(&tools::read("charts/decree/files/argocd-health.yaml")?)?;
    let key = format!("resource.customizations.health.decree.dev_{kind}");
    let script = map["data"][&key].as_str().context(key)?;
    // Like Argo CD, offer no string library, not even as methods of strings.
    let program = format!(
        "local check = assert(loadstring([==[{script}]==]))
         debug.setmetatable('', nil)
         local result = setfenv(check, {{obj = {}, ipairs = ipairs, pairs = pairs, table = table}})()
         io.write(result.status, ' ', result.message)",
        lua(object)
    );
    let result = tools::run(Command::new("lua5.1").args(["-e", &program]))?;
    assert!(
        result.starts_with(&format!("{health} ")) && result.contains(message),
        "{kind} {object}: expected {health} with {message:?}, got {result:?}"
    );
    Ok(())
}

/// A Lua literal for a value whose strings are printable ASCII.
fn lua(value: &Value) -> String {
    let table = |fields: Vec<String>| format!("{{{}}}", fields.join(", "));
    match value {
        Value::Array(items) => table(items.iter().map(lua).collect()),
        Value::Object(fields) => {
            table(fields.iter().map(|(key, value)| format!("[{key:?}] = {}", lua(value))).collect())
        }
        scalar => scalar.to_string(),
    }
}
