//! With default settings, no read lacks an acknowledged write while pods are killed and cut off, on every backend.

use std::time::Duration;

use anyhow::Result;
use decree_e2e::Namespace;
use decree_e2e::checkers::fresh::FreshReads;
use decree_e2e::cluster::pulsar::{ADMIN_URL, SERVICE_URL, Tuning};
use decree_e2e::faults::{Direction, Peers, node_of};
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::manifests;
use decree_wire::pod::CONTAINER;
use serde_json::{Value, json};

use super::{brokers, repair};

const ENGINE: &str = "tally";
const AGENTS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(180);
/// The writes that show progress.
const WRITES: usize = 10;
const PULSAR_HOST: &str = "10.77.0.1";

#[test]
#[ignore = "needs a cluster: cargo verify --full"]
fn no_read_is_stale_on_raft() -> Result<()> {
    repair::in_namespace("fresh-raft", |namespace| {
        let cluster = namespace.cluster();
        namespace.apply(&manifests::group(ENGINE, AGENTS).to_string())?;
        check(namespace, &manifests::grouped_counter_engine(cluster, ENGINE), |load, _| {
            // The old leader does not know that it has been replaced, and clients still reach the agents on its node.
            let node = node_of(&namespace.leader_pod(ENGINE)?)?;
            cluster.drop_traffic(node, Direction::Both, Peers::OtherNodes)?;
            load.wait_more(WRITES, TIMEOUT)?;
            cluster.heal_node(node)?;
            load.wait_more(WRITES, TIMEOUT)?;
            namespace.kill_leader(ENGINE, TIMEOUT).map(drop)
        })
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify --full"]
fn no_read_is_stale_on_kafka() -> Result<()> {
    repair::in_namespace("fresh-kafka", |namespace| {
        let cluster = namespace.cluster();
        check(namespace, &manifests::counter_engine(cluster, ENGINE), |load, _| {
            // The old leader keeps reporting its last high watermark to the agents, while the new one commits.
            let topic = namespace.log_topic(ENGINE);
            let leader = brokers::leader(cluster, &topic)?;
            cluster.isolate_broker(leader)?;
            load.wait_more(2 * WRITES, TIMEOUT)?;
            cluster.heal_broker(leader)?;
            load.wait_more(WRITES, TIMEOUT)?;
            cluster.kill_broker(brokers::leader(cluster, &topic)?)
        })
    })
}

#[test]
#[ignore = "needs a cluster: cargo verify --full"]
fn no_read_is_stale_on_pulsar() -> Result<()> {
    repair::in_namespace("fresh-pulsar", |namespace| {
        let cluster = namespace.cluster();
        cluster.start_pulsar(Tuning::Tests)?;
        let mut engine = manifests::counter_engine(cluster, ENGINE);
        engine["spec"].as_object_mut().map(|spec| spec.remove("kafka"));
        engine["spec"]["pulsar"] = json!({
            "serviceUrl": SERVICE_URL, "adminUrl": ADMIN_URL, "allowSingleCopy": true,
            "topic": format!("persistent://public/default/{}", namespace.name()),
        });
        let result = check(namespace, &engine, |load, agents| {
            let sidecar =
                cluster.container_process(&namespace.get_json("pod", &agents[2].pod)?, CONTAINER)?;
            sidecar.drop_traffic_with(PULSAR_HOST)?;
            load.wait_more(WRITES, TIMEOUT)?;
            sidecar.restore_traffic()?;
            cluster.kill_pulsar()?;
            cluster.start_pulsar(Tuning::Tests)
        });
        result.and(cluster.kill_pulsar())
    })
}

/// Kills a sidecar and an application, suspends a sidecar, and then injects the backend's own faults.
fn check(
    namespace: &Namespace,
    engine: &Value,
    backend_faults: impl FnOnce(&FreshReads, &[Agent]) -> Result<()>,
) -> Result<()> {
    namespace.apply(&engine.to_string())?;
    namespace.apply(&manifests::counters(ENGINE, AGENTS).to_string())?;
    let agents = namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
    let load = FreshReads::default();
    load.set_pods(agents.iter().map(Agent::replicated_base));
    // Some writes are slow enough for reads to pass them.
    let target = |number| format!("/increment?uneven-ms={}", if number % 3 == 0 { 300 } else { 20 });
    load.during(target, || {
        for (agent, container) in agents.iter().zip([CONTAINER, "counter"]) {
            load.wait_more(2 * WRITES, TIMEOUT)?;
            namespace.kill_container(&agent.pod, container, "SIGKILL")?;
        }
        let stopped = namespace.stop_container(&agents[2].pod, CONTAINER)?;
        load.wait_more(WRITES, TIMEOUT)?;
        drop(stopped);
        namespace.wait_agents(ENGINE, AGENTS, TIMEOUT)?;
        backend_faults(&load, &agents)?;
        load.wait_more(2 * WRITES, TIMEOUT)
    })
}
