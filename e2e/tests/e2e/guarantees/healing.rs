//! An engine reports an unreachable Kafka or a misconfigured topic, and recovers once that is fixed.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::fixtures::agents::{message_of, status_of};
use decree_e2e::fixtures::manifests;
use serde_json::json;

const ENGINE: &str = "ledger";
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_unreachable_kafka_is_reported_until_the_address_is_fixed() -> Result<()> {
    TestCluster::of_test()?.in_namespace("unreachable", |namespace| {
        let valid = manifests::recorder_engine(namespace.cluster(), ENGINE);
        let mut invalid = valid.clone();
        // A broker's host with a closed port.
        invalid["spec"]["kafka"]["bootstrapServers"] = json!(["10.77.0.11:9999"]);
        namespace.apply(&invalid.to_string())?;
        let condition = namespace.wait_engine_reason(ENGINE, "KafkaUnreachable", TIMEOUT)?;
        println!("{condition}");
        ensure!(message_of(&condition).contains("10.77.0.11:9999"), "the servers are not named: {condition}");
        let engine = namespace.get_json("decisionengine", ENGINE)?;
        ensure!(status_of(&engine, "Ready") == Some("False"), "{}", engine["status"]);

        namespace.apply(&valid.to_string())?;
        let engine = namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        ensure!(engine["status"]["topic"]["created"] == true, "{}", engine["status"]);
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_topic_with_two_partitions_is_reported_until_it_is_deleted() -> Result<()> {
    TestCluster::of_test()?.in_namespace("conflict", |namespace| {
        let topic = namespace.log_topic(ENGINE);
        let topics = |arguments: &[&str]| {
            namespace.cluster().kafka_tool("kafka-topics", &[arguments, &["--topic", &topic]].concat(), None)
        };
        topics(&["--create", "--partitions", "2", "--replication-factor", "3"])?;
        namespace.apply(&manifests::recorder_engine(namespace.cluster(), ENGINE).to_string())?;
        let condition = namespace.wait_engine_reason(ENGINE, "TopicConflict", TIMEOUT)?;
        println!("{condition}");
        ensure!(message_of(&condition).contains("partition"), "partitions are not named: {condition}");

        topics(&["--delete"])?;
        namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
        let described = topics(&["--describe"])?;
        ensure!(described.contains("PartitionCount: 1"), "{described}");
        for setting in ["min.insync.replicas=2", "retention.ms=-1", "message.timestamp.type=LogAppendTime"] {
            ensure!(described.contains(setting), "{setting} is not in {described}");
        }
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn changed_topic_settings_are_reverted() -> Result<()> {
    TestCluster::of_test()?.in_namespace("drift", |namespace| {
        namespace.start_recorder_engine(ENGINE, TIMEOUT)?;
        let topic = namespace.log_topic(ENGINE);
        let configs = |arguments: &[&str]| {
            let entity = ["--entity-type", "topics", "--entity-name", topic.as_str()];
            namespace.cluster().kafka_tool("kafka-configs", &[arguments, &entity].concat(), None)
        };
        configs(&["--alter", "--add-config", "retention.ms=60000"])?;
        // Nothing triggers a reconcile. The operator's periodic check must find the drift.
        namespace.wait("retention.ms=-1", Duration::from_secs(120), || {
            let described = configs(&["--describe"])?;
            ensure!(described.contains("retention.ms=-1"), "{described}");
            Ok(Some(()))
        })
    })
}
