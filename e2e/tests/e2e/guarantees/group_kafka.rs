//! A group ingests proposals from Kafka and publishes decisions to it, driven by a plain Python client.
//! Nothing is lost or duplicated when one or all members are killed, or when the group is deleted and
//! recreated.

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::checkers::cloud_events::event_types;
use decree_e2e::util::threads::join;
use decree_e2e::workload::kafka_pipeline::KafkaPipeline;

const ENGINE: &str = "mirrored";
const AGENTS: usize = 3;
const GROUP_TIMEOUT: Duration = Duration::from_secs(180);
const PROPOSALS: usize = 400;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_python_client_proposes_and_reads_while_leaders_are_killed() -> Result<()> {
    TestCluster::of_test()?.in_namespace("group-kafka", |namespace| {
        let pipeline = KafkaPipeline::start(namespace, ENGINE, AGENTS, PROPOSALS)?;
        let durability = &pipeline.genesis()?["durability"];
        ensure!(durability == "Published", "a group on ephemeral disks started with durability {durability}");
        std::thread::scope(|scope| {
            let producer = scope.spawn(|| pipeline.propose());
            for _ in 0..2 {
                std::thread::sleep(Duration::from_secs(5));
                println!("killed the sidecar of {}", namespace.kill_leader(ENGINE, GROUP_TIMEOUT)?);
            }
            join(producer)?
        })?;
        pipeline.verify(&[])?;
        pipeline.recreate()?;
        let types =
            event_types(namespace.cluster(), &format!("decree.{}.{ENGINE}.decisions", namespace.name()))?;
        ensure!(types.contains("dev.decree.control.settings"), "{types:?}");
        pipeline.verify(&[])
    })
}

/// Every acknowledged command is on the decisions topic, so recovery needs no approval.
#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_group_that_loses_all_pods_recovers_automatically_from_its_decisions_topic() -> Result<()> {
    TestCluster::of_test()?.in_namespace("group-restored", |namespace| {
        let pipeline = KafkaPipeline::start(namespace, ENGINE, AGENTS, PROPOSALS)?;
        let acknowledged = pipeline.lose_all_pods(|_| Ok(()))?;
        pipeline.verify(&acknowledged)
    })
}
