//! Invalid manifests are rejected on apply, with a message that names the field and the fix.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const ENGINE: &str = "policy";

/// A test case: its name, a change that breaks a valid manifest, and fragments that the error must contain.
type Fault = (&'static str, fn(&mut Value), &'static [&'static str]);

const ENGINE_FAULTS: [Fault; 24] = [
    (
        "both replicate and apply",
        |e| class(e)["apply"] = json!({"path": "/x"}),
        &["spec.agents[0]", "exactly one of replicate and apply"],
    ),
    (
        "neither replicate nor apply",
        |e| drop(class(e).as_object_mut().and_then(|c| c.remove("replicate"))),
        &["spec.agents[0]", "exactly one of replicate and apply"],
    ),
    (
        "a port that the sidecar uses",
        |e| class(e)["app"]["port"] = json!(7072),
        &["spec.agents[0].app.port", "Run the application on a different port"],
    ),
    (
        "a port out of range",
        |e| class(e)["app"]["port"] = json!(70000),
        &["spec.agents[0].app.port", "65535"],
    ),
    (
        "a health path without a slash",
        |e| class(e)["app"]["health"]["path"] = json!("health"),
        &["app.health.path", "must begin with /"],
    ),
    (
        "a duration in words",
        |e| class(e)["app"]["overdueAfter"] = json!("soon"),
        &["app.overdueAfter", "for example 30s"],
    ),
    (
        "two methods in one entry",
        |e| class(e)["replicate"]["rules"][0]["methods"] = json!(["PUT, POST"]),
        &["rules[0].methods", "^[A-Za-z]"],
    ),
    (
        "a regular expression as a prefix",
        |e| class(e)["replicate"]["rules"][0]["pathPrefix"] = json!("/(a|b)/.*"),
        &["rules[0].pathPrefix", "one rule for each alternative"],
    ),
    (
        "an authorization endpoint without an address",
        |e| class(e)["replicate"]["authorize"] = json!({}),
        &["replicate.authorize", "exactly one of authorize.jwt, authorize.path and authorize.url"],
    ),
    (
        "a prefix with a query",
        |e| class(e)["replicate"]["rules"][0]["pathPrefix"] = json!("/v1?x"),
        &["rules[0].pathPrefix", "must not contain ? or #"],
    ),
    ("no rules", |e| class(e)["replicate"]["rules"] = json!([]), &["replicate.rules", "at least 1"]),
    (
        "an unknown read mode",
        |e| class(e)["replicate"]["reads"] = json!("Sometimes"),
        &["replicate.reads", "Barrier"],
    ),
    (
        "a Service port out of range",
        |e| class(e)["replicate"]["service"]["port"] = json!(0),
        &["replicate.service.port"],
    ),
    (
        "a server with a scheme",
        |e| kafka(e)["bootstrapServers"] = json!(["kafka://a:9092"]),
        &["spec.kafka.bootstrapServers", "host:port without a scheme"],
    ),
    (
        "servers in one string",
        |e| kafka(e)["bootstrapServers"] = json!("a:9092,b:9092"),
        &["spec.kafka.bootstrapServers", "a list with one host:port per entry"],
    ),
    (
        "no servers",
        |e| kafka(e)["bootstrapServers"] = json!([]),
        &["spec.kafka.bootstrapServers", "at least 1"],
    ),
    (
        "a topic setting that Decree manages",
        |e| kafka(e)["topic"] = json!({"config": {"retention.ms": "1"}}),
        &["spec.kafka.topic.config", "Remove them from topic.config"],
    ),
    (
        "no backend",
        |e| drop(e["spec"].as_object_mut().and_then(|s| s.remove("kafka"))),
        &["spec", "one of kafka and consensusGroup is required"],
    ),
    (
        "two backends",
        |e| {
            e["spec"]["consensusGroup"] = json!({"name": "policy"});
            kafka(e)["topic"] = json!({"name": "log"});
        },
        &["spec", "kafka.topic cannot be combined with consensusGroup"],
    ),
    ("no agents", |e| e["spec"]["agents"] = json!([]), &["spec.agents", "at least 1"]),
    (
        "one class twice",
        |e| e["spec"]["agents"] = json!([class(e).clone(), class(e).clone()]),
        &["spec.agents[1]", "Duplicate"],
    ),
    (
        "one Service for two classes",
        |e| {
            let mut other = class(e).clone();
            other["class"] = json!("other");
            e["spec"]["agents"] = json!([class(e).clone(), other]);
        },
        &["spec", "its own Service name"],
    ),
    (
        "a heartbeat that is too fast",
        |e| e["spec"]["failureDetection"] = json!({"heartbeat": "1ms"}),
        &["spec.failureDetection.heartbeat", "from 100ms to 1m"],
    ),
    (
        "an unknown field",
        |e| e["spec"]["consensusGruop"] = json!({}),
        &["unknown field", "spec.consensusGruop"],
    ),
];

const POD_FAULTS: [Fault; 5] = [
    (
        "an unknown engine",
        |p| p["metadata"]["labels"]["decree.dev/engine"] = json!("polices"),
        &["polices", ENGINE, "two-classes"],
    ),
    (
        "no class where there are two",
        |p| p["metadata"]["labels"]["decree.dev/engine"] = json!("two-classes"),
        &["decree.dev/class", "several classes: one, two"],
    ),
    ("the host's network", |p| p["spec"]["hostNetwork"] = json!(true), &["hostNetwork"]),
    (
        "a port that the sidecar uses",
        |p| p["spec"]["containers"][0]["ports"] = json!([{"containerPort": 7071}]),
        &["7071"],
    ),
    (
        "a container named decree",
        |p| p["spec"]["containers"][0]["name"] = json!("decree"),
        &["already has a container named \"decree\""],
    ),
];

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_invalid_engine_is_refused() -> Result<()> {
    TestCluster::of_test()?.in_namespace("refusals", |namespace| {
        let good = manifests::opa_engine(namespace.cluster(), ENGINE);
        refuse_each(namespace, &good, &ENGINE_FAULTS)?;
        let mut long = good.clone();
        long["metadata"]["name"] = json!("a".repeat(41));
        refuse(namespace, &long, "a name that is too long", &["metadata.name", "at most 40 characters"])?;

        namespace.apply(&good.to_string())?;
        let changes: [Fault; 3] = [
            (
                "another topic",
                |e| kafka(e)["topic"] = json!({"name": "other"}),
                &["kafka.topic.name", "Create a new DecisionEngine"],
            ),
            (
                "another class",
                |e| class(e)["class"] = json!("other"),
                &[
                    "agent classes cannot be removed or renamed",
                    "an added class requires startAt: Now",
                    "Create a new DecisionEngine",
                ],
            ),
            (
                "an added group",
                |e| e["spec"]["consensusGroup"] = json!({"name": "one"}),
                &["consensusGroup cannot be added, removed or changed", "Create a new DecisionEngine"],
            ),
        ];
        refuse_each(namespace, &good, &changes)?;

        let mut grouped = manifests::opa_engine(namespace.cluster(), "grouped");
        grouped["spec"]["consensusGroup"] = json!({"name": "one"});
        namespace.apply(&grouped.to_string())?;
        let changes: [Fault; 2] = [
            (
                "a removed group",
                |e| drop(e["spec"].as_object_mut().and_then(|s| s.remove("consensusGroup"))),
                &["consensusGroup cannot be added, removed or changed", "Create a new DecisionEngine"],
            ),
            (
                "another group",
                |e| e["spec"]["consensusGroup"]["name"] = json!("other"),
                &["consensusGroup cannot be added, removed or changed", "Create a new DecisionEngine"],
            ),
        ];
        refuse_each(namespace, &grouped, &changes)
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_pod_that_cannot_be_an_agent_is_refused() -> Result<()> {
    TestCluster::of_test()?.in_namespace("pods", |namespace| {
        let engine = manifests::recorder_engine(namespace.cluster(), ENGINE);
        let mut two = manifests::recorder_engine(namespace.cluster(), "two-classes");
        let mut classes = [class(&mut two).clone(), class(&mut two).clone()];
        classes[0]["class"] = json!("one");
        classes[1]["class"] = json!("two");
        two["spec"]["agents"] = json!(classes);
        namespace.apply(&engine.to_string())?;
        namespace.apply(&two.to_string())?;
        let pod = manifests::recorder_pod(ENGINE);
        namespace.wait("the webhook to know the engine", Duration::from_secs(30), || {
            namespace
                .cluster()
                .kubectl_with_input(
                    &["--namespace", namespace.name(), "apply", "--dry-run=server", "-f", "-"],
                    &pod.to_string(),
                )
                .map(Some)
        })?;
        // The webhook's engine cache lags slightly behind the API server.
        namespace.wait("a refusal that names both engines", Duration::from_secs(60), || {
            refuse_each(namespace, &pod, &POD_FAULTS[..1]).map(Some)
        })?;
        refuse_each(namespace, &pod, &POD_FAULTS[1..])
    })
}

fn refuse_each(namespace: &Namespace, good: &Value, faults: &[Fault]) -> Result<()> {
    for (fault, invalidate, words) in faults {
        let mut bad = good.clone();
        invalidate(&mut bad);
        refuse(namespace, &bad, fault, words)?;
    }
    println!("{} invalid manifests were rejected with advice", faults.len());
    Ok(())
}

fn refuse(namespace: &Namespace, manifest: &Value, fault: &str, words: &[&str]) -> Result<()> {
    let refusal = namespace.apply_expect_refused(&manifest.to_string())?;
    for word in words {
        ensure!(refusal.contains(word), "{fault}: {word:?} is not in the refusal: {refusal}");
    }
    println!("{fault}: {}", refusal.lines().last().unwrap_or_default());
    Ok(())
}

fn class(engine: &mut Value) -> &mut Value {
    &mut engine["spec"]["agents"][0]
}

fn kafka(engine: &mut Value) -> &mut Value {
    &mut engine["spec"]["kafka"]
}
