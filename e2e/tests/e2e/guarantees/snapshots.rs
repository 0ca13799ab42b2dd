//! Each kind of snapshot restores the same state as a full replay, on both backends, from a real S3 server.

mod added_class;
mod azure;
mod erasure;
mod faults;
mod fixture;
mod kept_copy;
mod lag;
mod total_loss;

use anyhow::{Result, ensure};
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::{Namespace, TestCluster};

use fixture::{Application, ENGINE, Engine, TIMEOUT};

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_command_snapshot_restores_the_replayed_state_with_raft() -> Result<()> {
    restores(Application::OpaInMemory, Backend::Raft)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_command_snapshot_restores_the_replayed_state_with_kafka() -> Result<()> {
    restores(Application::OpaInMemory, Backend::Kafka)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_volume_snapshot_restores_the_replayed_state_with_raft() -> Result<()> {
    restores(Application::OpaOnDisk, Backend::Raft)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_volume_snapshot_restores_the_replayed_state_with_kafka() -> Result<()> {
    restores(Application::OpaOnDisk, Backend::Kafka)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_http_snapshot_restores_the_replayed_state_with_raft() -> Result<()> {
    restores(Application::Counter, Backend::Raft)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_http_snapshot_restores_the_replayed_state_with_kafka() -> Result<()> {
    restores(Application::Counter, Backend::Kafka)
}

fn restores(application: Application, backend: Backend) -> Result<()> {
    TestCluster::of_test()?.in_namespace("snapshots", |namespace| {
        namespace.start_s3()?;
        let mut engine = Engine::start(namespace, application, backend)?;
        engine.write_snapshots(3)?;
        engine.write(7)?;
        engine.wait_trimmed()?;
        // The first pods have applied every command themselves.
        let replayed = engine.state(&engine.agents()?[0])?;
        let restored = engine.replace_agent()?;
        ensure!(engine.state(&restored)? == replayed, "{} differs from {replayed}", restored.pod);
        engine.repeat_first_command(&restored)?;
        ensure!(engine.ensure_agreement()? == replayed, "the repeated command was applied");
        ensure_reported(namespace)
    })
}

fn ensure_reported(namespace: &Namespace) -> Result<()> {
    let engine = namespace.wait_engine(ENGINE, "Ready", "True", TIMEOUT)?;
    let snapshot = &engine["status"]["snapshots"][0];
    ensure!(
        snapshot["position"].as_u64() > Some(0) && snapshot["bytes"].as_u64() > Some(0),
        "{}",
        engine["status"]
    );
    ensure!(
        snapshot["time"].is_string() && engine["status"]["digests"] != "diverged",
        "{}",
        engine["status"]
    );
    Ok(())
}
