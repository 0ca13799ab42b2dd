//! An agent that stops sending heartbeats is reported as suspect within seconds, and cleared when they
//! resume.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use decree_e2e::fixtures::manifests;
use decree_e2e::{Namespace, TestCluster};
use decree_wire::pod::CONTAINER;
use serde_json::Value;

const ENGINE: &str = "ledger";
/// Detection takes seconds, but starts over if the other agent's heartbeats also pause. The limit stays under
/// the minute after which the kubelet restarts a stopped sidecar.
const TIMEOUT: Duration = Duration::from_secs(45);

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn an_agent_is_suspect_until_its_heartbeats_resume() -> Result<()> {
    TestCluster::of_test()?.in_namespace("suspect", |namespace| {
        namespace.apply(&manifests::recorder_engine(namespace.cluster(), ENGINE).to_string())?;
        let agents = namespace.start_recorders(ENGINE, 2)?;
        wait_suspects(namespace, 0, Duration::from_secs(60))?;

        let silent = &agents[0].pod;
        let stopped = namespace.stop_container(silent, CONTAINER)?;
        let start = Instant::now();
        let status = wait_suspects(namespace, 1, TIMEOUT)?;
        println!("{silent} was suspect after {:?}", start.elapsed());
        ensure_pod_is_named(namespace, &status, silent)?;
        drop(stopped);
        wait_suspects(namespace, 0, TIMEOUT)?;
        namespace.wait_agents(ENGINE, 2, Duration::from_secs(60)).map(drop)
    })
}

fn wait_suspects(namespace: &Namespace, count: u64, timeout: Duration) -> Result<Value> {
    namespace.wait(&format!("{count} suspects"), timeout, || {
        let status = namespace.get_json("decisionengine", ENGINE)?["status"].clone();
        if status["agents"]["suspect"] == count && status["agents"]["total"] == 2 {
            return Ok(Some(status));
        }
        bail!("{status}")
    })
}

/// Checks that a condition or Event of the engine names the pod.
fn ensure_pod_is_named(namespace: &Namespace, status: &Value, pod: &str) -> Result<()> {
    if let Some(condition) =
        status["conditions"].as_array().into_iter().flatten().find(|each| each.to_string().contains(pod))
    {
        println!("{condition}");
        return Ok(());
    }
    let event = namespace.wait_event(ENGINE, pod, TIMEOUT)?;
    println!("{}: {}", event["reason"], event["message"]);
    Ok(())
}
