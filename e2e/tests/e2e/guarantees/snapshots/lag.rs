//! The operator restarts the one agent whose application hangs. `serial::brokers` shows that an outage restarts
//! none.

use anyhow::{Result, ensure};
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::{Namespace, TestCluster};
use serde_json::json;

use super::fixture::{Application, ENGINE, Engine, TIMEOUT};

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_hung_application_is_restarted_with_raft() -> Result<()> {
    TestCluster::of_test()?.in_namespace("lag", |namespace| is_restarted(namespace, Backend::Raft))
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn a_hung_application_is_restarted_with_kafka() -> Result<()> {
    TestCluster::of_test()?.in_namespace("lag", |namespace| is_restarted(namespace, Backend::Kafka))
}

fn is_restarted(namespace: &Namespace, backend: Backend) -> Result<()> {
    namespace.start_s3()?;
    let mut manifest = Application::Counter.engine(namespace, backend)?;
    manifest["spec"]["agents"][0]["app"]["overdueAfter"] = json!("5s");
    namespace.apply_on(manifest, backend)?;
    let mut engine = Engine::start_agents(namespace, Application::Counter, backend)?;
    engine.write_snapshots(1)?;
    let before = engine.agents()?;
    let hung = namespace.stop_container(&before[1].pod, "counter")?;
    engine.service = before[0].replicated();
    engine.write(5)?;
    let unready = namespace.wait_event(&before[1].pod, "half of its class keeps up", TIMEOUT)?;
    ensure!(unready["reason"] == "Lagging", "{unready}");
    let event = namespace.wait_event(&before[1].pod, "maxLag (5s) and is not shrinking", TIMEOUT)?;
    ensure!(event["reason"] == "RestartedForLag", "{event}");
    println!("{}", event["message"]);
    namespace.wait("the pod's deletion", TIMEOUT, || {
        Ok(namespace
            .agent_pods(ENGINE)?
            .iter()
            .all(|pod| pod["metadata"]["name"] != before[1].pod)
            .then_some(()))
    })?;
    drop(hung);
    let kept = engine.agents()?.into_iter().filter(|agent| before.iter().any(|old| old.pod == agent.pod));
    ensure!(kept.count() == 2, "a healthy pod was restarted too");
    engine.ensure_nothing_lost()
}
