//! Snapshots in Azure Blob Storage replace the start of a Kafka log.

use anyhow::{Context, Result, ensure};
use decree_e2e::TestCluster;
use decree_e2e::fixtures::guides::Backend;

use super::fixture::{Application, ENGINE, Engine, TIMEOUT};

#[test]
#[ignore = "needs a cluster and Node: cargo verify --full"]
fn an_engine_on_kafka_restores_from_azurite_after_all_its_pods_are_deleted() -> Result<()> {
    TestCluster::of_test()?.in_namespace("azure", |namespace| {
        let mut manifest = Application::Counter.engine(namespace, Backend::Kafka)?;
        let snapshots = manifest["spec"]["snapshots"].as_object_mut().context("find the snapshots")?;
        snapshots.remove("s3");
        snapshots.insert("azure".into(), namespace.start_azurite()?);
        namespace.apply_on(manifest, Backend::Kafka)?;
        let mut engine = Engine::start_agents(namespace, Application::Counter, Backend::Kafka)?;
        engine.write_snapshots(3)?;
        engine.write(7)?;
        engine.wait_trimmed()?;

        for replicas in [0, 3] {
            namespace.scale(&format!("deployment/{ENGINE}"), replicas)?;
            namespace.wait("the new number of pods", TIMEOUT, || {
                Ok((namespace.agent_pods(ENGINE)?.len() == replicas).then_some(()))
            })?;
        }
        let agents = engine.agents()?;
        for agent in &agents {
            ensure!(agent.status()?["snapshots"]["restored"].is_number(), "{} replayed the log", agent.pod);
        }
        engine.repeat_first_command(&agents[0])?;
        engine.write(3)?;
        engine.ensure_nothing_lost()?;
        super::ensure_reported(namespace)
    })
}
