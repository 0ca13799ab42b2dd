//! An importing group does not ingest the proposals of the engine that it replaces.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::manifests;
use serde_json::json;

const TIMEOUT: Duration = Duration::from_secs(180);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_importing_group_refuses_the_old_proposals_topic_and_accepts_a_new_one() -> Result<()> {
    TestCluster::of_test()?.in_namespace("import-ingest", |namespace| {
        let cli = Cli::new(namespace)?;
        let cluster = namespace.cluster();
        let [old, new] = ["old", "new"].map(|name| format!("{}.{name}", namespace.name()));
        let ingest = |engine: &str, topic: &str| {
            let mut group = manifests::group(engine, 1);
            group["spec"]["ingest"] = json!({"topic": topic});
            namespace.apply(&group.to_string())
        };
        let produce = |topic: &str, value: &str| {
            cluster.kafka_tool("kafka-console-producer", &["--topic", topic], Some(value))
        };
        ingest("source", &old)?;
        namespace.apply(&manifests::kafka_pipeline_engine(cluster, "source").to_string())?;
        namespace.apply(&manifests::recorders("source", 1, &[]).to_string())?;
        let source = namespace.wait_agents("source", 1, TIMEOUT)?.remove(0);
        produce(&old, "1\n")?;
        source.wait_recorded(1, TIMEOUT)?;
        cli.script("decree export source -n shop -o before.decree")?;
        // The restore is meant to undo this command.
        produce(&old, "2\n")?;

        ingest("restored", &old)?;
        let mut engine = manifests::kafka_pipeline_engine(cluster, "restored");
        engine["spec"]["import"] = json!({});
        namespace.apply(&engine.to_string())?;
        namespace.apply(&manifests::recorders("restored", 1, &[]).to_string())?;
        namespace.wait_sidecars("restored", 1, TIMEOUT)?;
        cli.script("decree import restored -n shop -f before.decree")?;
        let group = namespace.wait_group_condition("restored", "IngestStalled", TIMEOUT)?;
        ensure!(group.to_string().contains("older than this engine"), "{}", group["status"]);
        let restored = namespace.wait_agents("restored", 1, TIMEOUT)?.remove(0);
        let recorded = restored.recorded()?;
        ensure!(recorded.len() == 1, "{recorded:?}");

        cluster.kafka_tool(
            "kafka-topics",
            &["--create", "--partitions=1", "--replication-factor=3", "--topic", &new],
            None,
        )?;
        ingest("restored", &new)?;
        produce(&new, "3\n")?;
        let recorded = restored.wait_recorded(2, TIMEOUT)?;
        ensure!(recorded.len() == 2, "{recorded:?}");
        Ok(())
    })
}
