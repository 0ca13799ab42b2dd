//! `decree erase` on a cluster. The sidecar's own tests search the files and objects.

use anyhow::{Context, Result, ensure};
use decree_e2e::fixtures::cli::Cli;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::{Namespace, TestCluster};
use serde_json::json;

use super::fixture::{Application, ENGINE, Engine, TIMEOUT};
use super::total_loss::scale;

fn erase(namespace: &Namespace, engine: &mut Engine<'_>) -> Result<()> {
    let old = engine.write_snapshots(2)?.pop();
    let patch = json!({"spec": {"snapshots": {"eraseAfter": "720h", "trimLog": false}}}).to_string();
    namespace.kubectl(&["patch", "decisionengine", ENGINE, "--type=merge", "-p", &patch])?;
    let agents = engine.agents()?;
    for agent in &agents {
        namespace.wait("the time limit", TIMEOUT, || {
            Ok(agent.status()?["snapshots"]["erasure"].is_object().then_some(()))
        })?;
    }
    let cli = Cli::new(namespace)?;
    let erased = cli.json(&["erase", ENGINE, "--yes"])?.pop().context("read the result")?;
    ensure!(erased["erasedBefore"].is_string(), "{erased}");
    for agent in &agents {
        let kept = agent.status()?["snapshots"]["kept"].take();
        ensure!(kept[0].as_u64() > old, "{} keeps {kept}", agent.pod);
    }
    ensure!(cli.json(&["log", ENGINE])?.is_empty(), "the log still has commands");
    namespace.wait("the time in the status", TIMEOUT, || {
        let status = namespace.get_json("decisionengine", ENGINE)?["status"].take();
        Ok(status["snapshots"][0]["erasedBefore"].is_string().then_some(()))
    })?;
    engine.write(3)
}

fn erase_and_replace_a_pod(backend: Backend) -> Result<()> {
    TestCluster::of_test()?.in_namespace("erasure", |namespace| {
        namespace.start_s3()?;
        let mut engine = Engine::start(namespace, Application::Counter, backend)?;
        erase(namespace, &mut engine)?;
        engine.replace_agent()?;
        engine.ensure_nothing_lost()
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn dedicated_voters_erase_too() -> Result<()> {
    erase_and_replace_a_pod(Backend::Raft)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_erasure_trims_the_topic_with_kafka() -> Result<()> {
    erase_and_replace_a_pod(Backend::Kafka)
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_group_resumes_from_the_bucket_after_an_erasure() -> Result<()> {
    TestCluster::of_test()?.in_namespace("erasure-zero", |namespace| {
        namespace.start_s3()?;
        let mut engine = Engine::start_ephemeral(namespace, Application::Counter, Backend::Raft)?;
        erase(namespace, &mut engine)?;
        scale(namespace, 0)?;
        scale(namespace, 3)?;
        engine.ensure_nothing_lost()
    })
}
