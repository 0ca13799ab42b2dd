//! A flipped byte and an S3 outage lose nothing, and the engine's conditions report them.

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::agents::status_of;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::{Namespace, TestCluster};

use super::fixture::{Application, ENGINE, Engine, TIMEOUT};

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_damaged_snapshot_and_an_s3_outage_lose_nothing_with_raft() -> Result<()> {
    TestCluster::of_test()?.in_namespace("snapshot-faults", |namespace| survives(namespace, Backend::Raft))
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_damaged_snapshot_and_an_s3_outage_lose_nothing_with_kafka() -> Result<()> {
    TestCluster::of_test()?.in_namespace("snapshot-faults", |namespace| survives(namespace, Backend::Kafka))
}

fn survives(namespace: &Namespace, backend: Backend) -> Result<()> {
    let bucket = namespace.start_s3()?;
    let mut engine = Engine::start_ephemeral(namespace, Application::Counter, backend)?;
    let kept = engine.write_snapshots(3)?;
    engine.wait_trimmed()?;

    let directory = format!("{ENGINE}/counter");
    let newest = format!("{:020}-", kept[kept.len() - 1]);
    let state = bucket
        .list(&directory)?
        .into_iter()
        .find(|name| name.starts_with(&newest) && name.contains(".state-"));
    let state = state.context("find the newest snapshot's state")?;
    bucket.flip_byte(&format!("{directory}/{state}"))?;
    let restored = engine.replace_agent()?.status()?["snapshots"]["restored"].take();
    ensure!(restored == kept[kept.len() - 2], "restored {restored} of {kept:?}");
    let condition = namespace.wait_engine_reason(ENGINE, "SnapshotDamaged", TIMEOUT)?;
    ensure!(condition["message"].to_string().contains(&state), "{condition}");
    engine.ensure_nothing_lost()?;

    let outage = namespace.stop_container("s3", "s3")?;
    engine.write(60)?;
    println!("{}", namespace.wait_engine_reason(ENGINE, "SnapshotStoreUnavailable", TIMEOUT)?);
    // The log is trimmed, so a new pod can only wait.
    namespace.delete_pod(&engine.agents()?[0].pod)?;
    engine.write(10)?;
    drop(outage);
    engine.write_snapshots(3)?;
    namespace.wait("the end of both conditions", TIMEOUT, || {
        let object = namespace.get_json("decisionengine", ENGINE)?;
        let holds = |condition| status_of(&object, condition) == Some("True");
        ensure!(!holds("SnapshotStoreUnavailable") && !holds("SnapshotDamaged"), "{}", object["status"]);
        Ok(Some(()))
    })?;
    engine.ensure_nothing_lost()
}
