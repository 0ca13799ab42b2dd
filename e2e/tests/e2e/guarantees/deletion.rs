//! Deleting an engine keeps or deletes its topic according to `deletionPolicy`, and never blocks namespace
//! deletion.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::fixtures::manifests;
use decree_e2e::util::wait;
use decree_e2e::{Namespace, TestCluster};
use serde_json::{Value, json};

const ENGINE: &str = "ledger";
const TIMEOUT: Duration = Duration::from_secs(60);
/// The operator stops trying to delete the topics after two minutes and removes the finalizer.
const FINALIZER_TIMEOUT: Duration = Duration::from_secs(200);
/// A broker's host with a closed port.
const UNREACHABLE_BROKER: &str = "10.77.0.11:9999";

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_retain_policy_keeps_the_topic_and_a_recreated_engine_reuses_it() -> Result<()> {
    TestCluster::of_test()?.in_namespace("retain", |namespace| {
        let engine = manifests::recorder_engine(namespace.cluster(), ENGINE).to_string();
        namespace.apply(&engine)?;
        let first = namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        ensure!(first["metadata"]["finalizers"].is_null(), "{}", first["metadata"]);
        namespace.kubectl(&["delete", "decisionengine", ENGINE, "--timeout=60s"])?;
        ensure!(topic_exists(namespace)?, "the topic was deleted with its engine");
        namespace.apply(&engine)?;
        let second = namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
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
        println!("{}", namespace.wait_event(ENGINE, "existed before this engine", TIMEOUT)?["message"]);
        ensure!(topic_exists(namespace)?, "an engine deleted a topic that it had not created");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn the_delete_policy_deletes_the_topic_that_the_engine_created() -> Result<()> {
    TestCluster::of_test()?.in_namespace("delete", |namespace| {
        namespace.apply(&engine(namespace.cluster(), "Delete").to_string())?;
        let found = namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        ensure!(found["metadata"]["finalizers"] == json!(["decree.dev/topics"]), "{}", found["metadata"]);
        // The finalizer follows the policy in both directions.
        namespace.apply(&engine(namespace.cluster(), "Retain").to_string())?;
        namespace.wait("no finalizer", TIMEOUT, || {
            let found = namespace.get_json("decisionengine", ENGINE)?;
            Ok(found["metadata"]["finalizers"].is_null().then_some(()))
        })?;
        change_policy_to_delete(namespace)?;
        namespace.kubectl(&["delete", "decisionengine", ENGINE, "--timeout=60s"])?;
        namespace.wait("the topic to be deleted", TIMEOUT, || Ok((!topic_exists(namespace)?).then_some(())))
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_namespace_terminates_while_kafka_is_unreachable() -> Result<()> {
    let cluster = TestCluster::of_test()?;
    let name = cluster.in_namespace("kafka-down", |namespace| {
        namespace.apply(&engine(&cluster, "Delete").to_string())?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        let patch = json!({"spec": {"kafka": {"bootstrapServers": [UNREACHABLE_BROKER]}}}).to_string();
        namespace.patch_engine(ENGINE, &patch)?;
        namespace.wait_engine_reason(ENGINE, "KafkaUnreachable", TIMEOUT)?;
        cluster.kubectl(&["delete", "namespace", namespace.name(), "--wait=false"])?;
        println!("{}", namespace.wait_engine_reason(ENGINE, "Deleting", TIMEOUT)?);
        Ok(namespace.name().to_owned())
    })?;
    wait::until(format!("namespace {name} to terminate"), FINALIZER_TIMEOUT, || {
        Ok((!cluster.has_namespace(&name)?).then_some(()))
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_paused_engine_is_not_reconciled_and_has_the_paused_condition() -> Result<()> {
    TestCluster::of_test()?.in_namespace("paused", |namespace| {
        namespace.start_recorder_engine(ENGINE, TIMEOUT)?;
        namespace.kubectl(&["annotate", "decisionengine", ENGINE, "decree.dev/paused=true"])?;
        let paused = namespace.wait_engine(ENGINE, "Paused", "True", TIMEOUT)?;
        ensure!(
            decree_e2e::fixtures::agents::status_of(&paused, "Ready") == Some("True"),
            "{}",
            paused["status"]
        );
        namespace.kubectl(&["delete", "secret", &format!("decree-{ENGINE}")])?;
        let patch = r#"{"spec":{"failureDetection":{"suspectAfter":5}}}"#;
        namespace.patch_engine(ENGINE, patch)?;
        std::thread::sleep(Duration::from_secs(5));
        let secrets = namespace.list_json("secret", "app.kubernetes.io/managed-by=decree")?;
        let names: Vec<_> = secrets.iter().filter_map(|secret| secret["metadata"]["name"].as_str()).collect();
        ensure!(names == [format!("decree-{ENGINE}.api")], "the paused engine was reconciled: {names:?}");
        namespace.kubectl(&["annotate", "decisionengine", ENGINE, "decree.dev/paused-"])?;
        namespace.wait("the Secret to be recreated", TIMEOUT, || {
            namespace.get_json("secret", &format!("decree-{ENGINE}")).map(Some)
        })?;
        namespace.wait("the Paused condition to clear", TIMEOUT, || {
            let engine = namespace.get_json("decisionengine", ENGINE)?;
            Ok(decree_e2e::fixtures::agents::status_of(&engine, "Paused").is_none().then_some(()))
        })
    })
}

fn change_policy_to_delete(namespace: &Namespace) -> Result<()> {
    namespace.apply(&engine(namespace.cluster(), "Delete").to_string())?;
    namespace.wait("the finalizer", TIMEOUT, || {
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
