//! Upgrades an installation from the previous release and rolls it back, and opens the stored data of every release.

mod code;
mod defaults;
mod generator;
mod handovers;
mod levels;
mod rolling;
mod stored_data;
mod subscriptions;
mod voters;

use std::time::Duration;

use anyhow::{Result, ensure};
use decree_e2e::fixtures::agents::{Agent, status_of};
use decree_e2e::install::{self, NAMESPACE, RELEASE};
use decree_e2e::parts::Release;
use decree_e2e::parts::progress::Progress;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::CONTAINER;

const TIMEOUT: Duration = Duration::from_secs(300);
/// The short names of the sidecar images of the installed release and of this checkout.
const OLD: &str = "released-sidecar";
const NEW: &str = "sidecar";
const PIN: &str = "decree.dev/max-protocol-level";

/// Runs `test` with the previous release installed.
fn with_previous_release(test: impl FnOnce(&TestCluster) -> Result<()>) -> Result<()> {
    let cluster = TestCluster::of_test()?;
    let result = replace_operator(&cluster, Release::PREVIOUS).and_then(|()| test(&cluster));
    // The remaining tests need this checkout's operator, however far the upgrade got.
    result.and(upgrade_operator(&cluster))
}

/// The upgrade's first step, which keeps a rollback open.
fn pin(namespace: &Namespace, engine: &str) -> Result<()> {
    let annotation = format!("{PIN}={}", Release::PREVIOUS.level);
    namespace.kubectl(&["annotate", "decisionengine", engine, &annotation]).map(drop)
}

/// Helm returns while an old operator pod may still inject its own sidecar, so this also waits for that pod to exit.
fn upgrade_operator(cluster: &TestCluster) -> Result<()> {
    install::helm(cluster, &Progress::new())?;
    install::wait_for_rollout(cluster)
}

fn roll_back_operator(cluster: &TestCluster) -> Result<()> {
    install::released(cluster, Release::PREVIOUS, &Progress::new())?;
    install::wait_for_rollout(cluster)
}

/// Installs any release, without running it beside the current operator.
fn replace_operator(cluster: &TestCluster, release: Release) -> Result<()> {
    stop_operator(cluster)?;
    install::released(cluster, release, &Progress::new())
}

/// Stops the operator at once, until the next installation. Deleting the Lease spares its successor the wait.
fn stop_operator(cluster: &TestCluster) -> Result<()> {
    let delete = |arguments: &[&str]| {
        cluster.kubectl(&[&["--namespace", NAMESPACE, "delete", "--ignore-not-found"], arguments].concat())
    };
    let operator = "--selector=app.kubernetes.io/component=operator";
    delete(&["deployment", RELEASE])?;
    delete(&["replicasets", operator])?;
    delete(&["pods", operator, "--grace-period=1"])?;
    delete(&["lease", RELEASE]).map(drop)
}

/// Replaces only the sidecar, so that it continues from the journal and any Raft store that the release wrote.
fn upgrade_in_place(namespace: &Namespace, agent: &Agent) -> Result<()> {
    let member = agent.status()?["group"]["member"].take();
    let image = namespace.cluster().image(NEW);
    namespace.kubectl(&["set", "image", &format!("pod/{}", agent.pod), &format!("{CONTAINER}={image}")])?;
    let status = namespace.wait("the new sidecar", TIMEOUT, || {
        let container = namespace.get_json("pod", &agent.pod)?["status"]["initContainerStatuses"][0].clone();
        ensure!(container["image"] == image && container["state"]["running"].is_object(), "{container}");
        let status = agent.status()?;
        ensure!(status["ready"] == true, "{status}");
        Ok(Some(status))
    })?;
    ensure!(status["group"]["member"] == member && status["replica"]["tally"]["rebuilds"] == 0, "{status}");
    Ok(())
}

/// Waits for three ready agents, `upgraded` of which have this checkout's sidecar. The others have the release's.
fn wait_upgraded(namespace: &Namespace, engine: &str, upgraded: usize) -> Result<Vec<Agent>> {
    namespace.wait(&format!("{upgraded} upgraded sidecars in engine {engine}"), TIMEOUT, || {
        let agents = namespace.wait_agents(engine, 3, TIMEOUT)?;
        let pods = namespace.agent_pods(engine)?;
        let count = |name| {
            let image = namespace.cluster().image(name);
            pods.iter().filter(|pod| pod["spec"]["initContainers"][0]["image"] == image).count()
        };
        ensure!([count(NEW), count(OLD)] == [upgraded, 3 - upgraded], "{} are upgraded", count(NEW));
        Ok(Some(agents))
    })
}

/// Waits until the engine's status reports this protocol level for the log.
fn wait_log_level(namespace: &Namespace, engine: &str, level: u32) -> Result<()> {
    namespace.wait(&format!("level {level} in engine {engine}"), TIMEOUT, || {
        let status = namespace.get_json("decisionengine", engine)?["status"].take();
        let settings = &status[if status["log"].is_object() { "log" } else { "topic" }]["settings"];
        ensure!(settings["level"] == level, "{status}");
        Ok(Some(()))
    })
}

/// Whether the engine's topic, or the Raft store of `agent`, has been trimmed.
fn is_trimmed(namespace: &Namespace, engine: &str, agent: &Agent) -> Result<bool> {
    let in_topic = namespace.get_json("decisionengine", engine)?["status"]["topic"]["trimmed"].as_u64();
    let in_store = agent.status()?["group"]["first"].as_u64();
    Ok(in_topic.max(in_store) > Some(0))
}

/// Fails if the copies differ, or one has rejected a snapshot.
fn ensure_no_alarm(namespace: &Namespace, engine: &str) -> Result<()> {
    let object = namespace.get_json("decisionengine", engine)?;
    for condition in ["Diverged", "SnapshotRejected"] {
        ensure!(status_of(&object, condition).is_none(), "{}", object["status"]);
    }
    Ok(())
}
