//! Deleting an engine keeps or deletes its topic according to `deletionPolicy`, and never blocks namespace
//! deletion.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::fixtures::manifests;
use decree_e2e::util::wait;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const ENGINE: &str = "ledger";
const LIMIT: Duration = Duration::from_secs(60);
/// The operator stops trying to delete the topics after two minutes and removes the finalizer.
const GIVEN_UP: Duration = Duration::from_secs(200);
/// A broker's host with a closed port.
const AWAY: &str = "10.77.0.11:9999";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn retain_keeps_the_topic_and_an_engine_of_that_name_goes_on_with_it() -> Result<()> {
    TestCluster::of_test()?.in_namespace("retain", |namespace| {
        let engine = manifests::recorder_engine(namespace.cluster(), ENGINE).to_string();
        namespace.apply(&engine)?;
        let first = namespace.wait_engine(ENGINE, "Ready", "True", LIMIT)?;
        ensure!(first["metadata"]["finalizers"].is_null(), "{}", first["metadata"]);
        namespace.kubectl(&["delete", "decisionengine", ENGINE, "--timeout=60s"])?;
        ensure!(topic_exists(namespace)?, "the topic was deleted with its engine");
        namespace.apply(&engine)?;
        let second = namespace.wait_engine(ENGINE, "Ready", "True", LIMIT)?;
        ensure!(
            first["status"]["topic"]["id"] == second["status"]["topic"]["id"],
            "the topic ID changed: {}, then {}",
            first["status"],
            second["status"]
        );
        ensure!(second["status"]["topic"]["created"] == false, "{}", second["status"]);
        // The second engine did not create the topic, so it keeps it even with `Delete` and reports why.
        change_policy_to_delete(namespace)?;
        namespace.kubectl(&["delete", "decisionengine", ENGINE, "--timeout=60s"])?;
        println!("{}", namespace.wait_event(ENGINE, "existed before this engine", LIMIT)?["message"]);
        ensure!(topic_exists(namespace)?, "an engine deleted a topic that it had not created");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn delete_takes_what_the_engine_made_with_it() -> Result<()> {
    TestCluster::of_test()?.in_namespace("delete", |namespace| {
        namespace.apply(&engine(namespace.cluster(), "Delete").to_string())?;
        let found = namespace.wait_engine(ENGINE, "Ready", "True", LIMIT)?;
        ensure!(found["metadata"]["finalizers"] == json!(["decree.dev/topics"]), "{}", found["metadata"]);
        // The finalizer follows the policy in both directions.
        namespace.apply(&engine(namespace.cluster(), "Retain").to_string())?;
        namespace.wait("no finalizer", LIMIT, || {
            let found = namespace.get_json("decisionengine", ENGINE)?;
            Ok(found["metadata"]["finalizers"].is_null().then_some(()))
        })?;
        change_policy_to_delete(namespace)?;
        namespace.kubectl(&["delete", "decisionengine", ENGINE, "--timeout=60s"])?;
        namespace.wait("the topic to be deleted", LIMIT, || Ok((!topic_exists(namespace)?).then_some(())))
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_namespace_terminates_though_kafka_is_away() -> Result<()> {
    let cluster = TestCluster::of_test()?;
    let name = cluster.in_namespace("kafka-down", |namespace| {
        namespace.apply(&engine(&cluster, "Delete").to_string())?;
        namespace.wait_engine(ENGINE, "Ready", "True", LIMIT)?;
        let patch = json!({"spec": {"kafka": {"bootstrapServers": [AWAY]}}}).to_string();
        namespace.kubectl(&["patch", "decisionengine", ENGINE, "--type=merge", "-p", &patch])?;
        namespace.wait_engine_reason(ENGINE, "KafkaUnreachable", LIMIT)?;
        cluster.kubectl(&["delete", "namespace", namespace.name(), "--wait=false"])?;
        println!("{}", namespace.wait_engine_reason(ENGINE, "Deleting", LIMIT)?);
        Ok(namespace.name().to_owned())
    })?;
    wait::until(format!("namespace {name} to terminate"), GIVEN_UP, || {
        Ok((!cluster.has_namespace(&name)?).then_some(()))
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_paused_engine_is_left_as_it_is_and_says_so() -> Result<()> {
    TestCluster::of_test()?.in_namespace("paused", |namespace| {
        namespace.apply(&manifests::recorder_engine(namespace.cluster(), ENGINE).to_string())?;
        namespace.wait_engine(ENGINE, "Ready", "True", LIMIT)?;
        namespace.kubectl(&["annotate", "decisionengine", ENGINE, "decree.dev/paused=true"])?;
        let paused = namespace.wait_engine(ENGINE, "Paused", "True", LIMIT)?;
        ensure!(
            decree_e2e::fixtures::agents::status_of(&paused, "Ready") == Some("True"),
            "{}",
            paused["status"]
        );
        namespace.kubectl(&["delete", "secret", &format!("decree-{ENGINE}")])?;
        let patch = r#"{"spec":{"failureDetection":{"suspectAfter":5}}}"#;
        namespace.kubectl(&["patch", "decisionengine", ENGINE, "--type=merge", "-p", patch])?;
        std::thread::sleep(Duration::from_secs(5));
        let secrets = namespace.list_json("secret", "app.kubernetes.io/managed-by=decree")?;
        ensure!(secrets.is_empty(), "the paused engine was reconciled");
        namespace.kubectl(&["annotate", "decisionengine", ENGINE, "decree.dev/paused-"])?;
        namespace.wait("the Secret to be recreated", LIMIT, || {
            namespace.get_json("secret", &format!("decree-{ENGINE}")).map(Some)
        })?;
        namespace.wait("the Paused condition to clear", LIMIT, || {
            let engine = namespace.get_json("decisionengine", ENGINE)?;
            Ok(decree_e2e::fixtures::agents::status_of(&engine, "Paused").is_none().then_some(()))
        })
    })
}

fn change_policy_to_delete(namespace: &Namespace) -> Result<()> {
    namespace.apply(&engine(namespace.cluster(), "Delete").to_string())?;
    namespace.wait("the finalizer", LIMIT, || {
        let found = namespace.get_json("decisionengine", ENGINE)?;
        Ok(found["metadata"]["finalizers"].is_array().then_some(()))
    })
}

fn engine(cluster: &TestCluster, policy: &str) -> Value {
    let mut engine = manifests::recorder_engine(cluster, ENGINE);
    engine["spec"]["kafka"]["deletionPolicy"] = json!(policy);
    engine
}

fn topic_exists(namespace: &Namespace) -> Result<bool> {
    let topic = namespace.log_topic(ENGINE);
    let topics = namespace.cluster().kafka_tool("kafka-topics", &["--list"], None)?;
    Ok(topics.lines().any(|line| line == topic))
}
