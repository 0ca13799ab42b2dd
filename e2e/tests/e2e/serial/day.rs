//! A day of production in half an hour, from what `decree init` writes.
//!
//! The engine has 500 MiB of state, keys, a recorded model and a webhook. Steady clients write through a tenfold spike,
//! a node's drain, the kill of the log's leader, a pod that is cut off from that leader, a release with a migration, its
//! undo, turns that users stop, and the deletion of all pods. Some writes are streamed turns, and some are uploads of 1 MB.
//! The test repairs nothing in the engine. It prints the clients' timeline, and asserts nothing about it.
//!
//! For a short trial, set `DECREE_STATE_MIB=20 DECREE_CALM_SECONDS=10`.

mod application;
mod chats;
mod clients;
mod engine;
mod invariants;
mod services;
mod stops;
mod timeline;

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use decree_e2e::Namespace;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::fixtures::guides::Backend;
use decree_e2e::fixtures::manifests::ENGINE_LABEL;
use decree_wire::pod::CONTAINER;

use super::{brokers, repair};
use clients::Clients;
use engine::{ENGINE, PODS, TIMEOUT};
use services::Services;
use timeline::{SPIKE, Timeline};

const WORKLOAD: &str = "statefulset/payments";
/// Writes a second, outside the spike.
const STEADY_RATE: u32 = 10;

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn every_write_is_applied_once_on_raft() -> Result<()> {
    repair::in_namespace("day-raft", |namespace| run(namespace, Backend::Raft))
}

#[test]
#[ignore = "needs a cluster: cargo verify"]
fn every_write_is_applied_once_on_kafka() -> Result<()> {
    repair::in_namespace("day-kafka", |namespace| run(namespace, Backend::Kafka))
}

fn setting(variable: &str, default: u64) -> Result<u64> {
    let Ok(text) = std::env::var(variable) else { return Ok(default) };
    text.parse().with_context(|| format!("read {variable}"))
}

fn run(namespace: &Namespace, backend: Backend) -> Result<()> {
    let mebibytes = setting(application::SIZE_VARIABLE, 500)?;
    let calm = Duration::from_secs(setting("DECREE_CALM_SECONDS", 180)?);
    let services = Services::start()?;
    engine::install(namespace, backend, mebibytes, &services.url)?;

    let clients = Clients::new(namespace, STEADY_RATE)?;
    let mut day = Day {
        namespace,
        backend,
        calm,
        clients: &clients,
        services: &services,
        timeline: Timeline::default(),
    };
    let result = clients.during(|| day.run());
    let writes = clients.writes();
    println!("{backend:?}, {mebibytes} MiB, {STEADY_RATE} writes a second\n{}", day.timeline.report(&writes));
    result?;
    invariants::check(namespace, mebibytes, &writes, &services)
}

struct Day<'a> {
    namespace: &'a Namespace,
    backend: Backend,
    /// The time between two incidents.
    calm: Duration,
    clients: &'a Clients,
    services: &'a Services,
    timeline: Timeline,
}

impl Day<'_> {
    fn run(&mut self) -> Result<()> {
        let release = format!("{}=2", application::RELEASE_VARIABLE);
        self.rest();
        self.incident(SPIKE, Self::spike)?;
        self.incident("Node drained", Self::drain)?;
        self.incident("Leader killed", Self::kill_leader)?;
        self.incident("Pod cut off from the leader", Self::cut_off)?;
        self.incident("Release with a migration", |day| day.roll_out(&["set", "env", WORKLOAD, &release]))?;
        self.incident("Release undone", |day| day.roll_out(&["rollout", "undo", WORKLOAD]))?;
        self.incident("Turns stopped", |day| stops::stop_turns(day.clients, &day.services.received.chats))?;
        self.incident("All pods deleted", Self::delete_pods)
    }

    fn rest(&mut self) {
        self.timeline.begin("Calm");
        sleep(self.calm);
    }

    /// An incident lasts until all pods are ready, and the clients have no backlog.
    fn incident(&mut self, name: &'static str, cause: impl FnOnce(&Self) -> Result<()>) -> Result<()> {
        println!("{name}");
        self.timeline.begin(name);
        cause(self).context(name)?;
        engine::wait_ready(self.namespace, self.backend).context(name)?;
        self.clients.wait_for_backlog().context(name)?;
        self.rest();
        Ok(())
    }

    fn spike(&self) -> Result<()> {
        self.clients.set_rate(10 * STEADY_RATE);
        sleep(self.calm / 3);
        self.clients.set_rate(STEADY_RATE);
        self.clients.wait_for_backlog()
    }

    fn drain(&self) -> Result<()> {
        // The S3 server simulates a service outside the cluster, and would lose its objects.
        let servers = self.namespace.list_json("pods", "server=s3")?;
        let pods = self.namespace.agent_pods(ENGINE)?;
        let mut nodes = pods.iter().filter_map(|pod| pod["spec"]["nodeName"].as_str());
        let node = nodes.find(|node| servers.iter().all(|server| server["spec"]["nodeName"] != *node));
        let node = node.context("find a node with an agent")?;
        let cluster = self.namespace.cluster();
        cluster.kubectl(&["drain", node, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=9m"])?;
        engine::wait_ready(self.namespace, self.backend)?;
        let pods = self.namespace.agent_pods(ENGINE)?;
        ensure!(pods.iter().all(|pod| pod["spec"]["nodeName"] != node), "an agent is still on {node}");
        cluster.kubectl(&["uncordon", node]).map(drop)
    }

    fn kill_leader(&self) -> Result<()> {
        let cluster = self.namespace.cluster();
        match self.backend {
            Backend::Raft => {
                let pod = self
                    .namespace
                    .wait("a leader", TIMEOUT, || self.namespace.leader_pod(ENGINE).map(Some))?;
                cluster.container_process(&pod, CONTAINER)?.kill()?;
                self.namespace.wait_restarted(&pod, CONTAINER, TIMEOUT)
            }
            Backend::Kafka => {
                let broker = brokers::leader(cluster, &self.namespace.log_topic(ENGINE))?;
                cluster.kill_broker(broker)?;
                // Writes must resume without it.
                self.clients.wait_for_backlog()?;
                cluster.start_broker(broker)
            }
        }
    }

    /// On Raft, the pod must leave the Service. On Kafka it stays, and its clients wait until the link is back.
    fn cut_off(&self) -> Result<()> {
        let cluster = self.namespace.cluster();
        let leader = match self.backend {
            Backend::Raft => Agent::of_pod(&self.namespace.leader_pod(ENGINE)?)?.address,
            Backend::Kafka => {
                let broker = brokers::leader(cluster, &self.namespace.log_topic(ENGINE))?;
                let listeners = cluster.kafka_bootstrap();
                let listener =
                    listeners.split(',').nth(broker - 1).and_then(|listener| listener.split_once(':'));
                listener.context("find the broker")?.0.to_owned()
            }
        };
        let agents = self.namespace.wait_agents(ENGINE, PODS, TIMEOUT)?;
        let agent = agents.iter().find(|agent| agent.address != leader).context("find a follower")?;
        let sidecar = cluster.container_process(&self.namespace.get_json("pod", &agent.pod)?, CONTAINER)?;
        sidecar.drop_traffic_with(&leader)?;
        if self.backend == Backend::Raft {
            self.namespace.wait("the pod to become unready", TIMEOUT, || {
                let unready = agent.status()?["unready"].to_string();
                ensure!(unready.contains("CutOffFromLeader"), "{unready}");
                Ok(Some(()))
            })?;
        }
        sleep(self.calm / 9);
        sidecar.restore_traffic()
    }

    fn delete_pods(&self) -> Result<()> {
        let selector = format!("{ENGINE_LABEL}={ENGINE}");
        self.namespace.kubectl(&["delete", "pods", "--selector", &selector, "--timeout=9m"]).map(drop)
    }

    fn roll_out(&self, change: &[&str]) -> Result<()> {
        self.namespace.kubectl(change)?;
        self.namespace.kubectl(&["rollout", "status", WORKLOAD, "--timeout=9m"]).map(drop)
    }
}
