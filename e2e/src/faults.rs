//! Fault injection and repair for containers, nodes, network links and brokers.

use std::fs;
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::Value;

use crate::cluster::{
    BROKERS, NODES, TestCluster, broker_address, broker_name, node_address, node_name, node_pod_range,
};
use crate::cluster::{kafka, network, node};
use crate::fixtures::namespace::Namespace;

pub mod disk;
pub mod failover;

/// Direction of the traffic to drop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// The node can send but not receive.
    Incoming,
    /// The node can receive but not send.
    Outgoing,
    Both,
}

/// The peers whose traffic with a node is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peers {
    /// Other nodes and their pods. The API server and clients still reach the node.
    OtherNodes,
    All,
}

impl TestCluster {
    /// Disconnects a node from the network. It keeps running.
    pub fn cut_node(&self, node: usize) -> Result<()> {
        network::set_link(self, &checked_node(self, node)?, false)
    }

    /// Silently drops part of a node's traffic. Connections are not reset.
    pub fn drop_traffic(&self, node: usize, direction: Direction, scope: Peers) -> Result<()> {
        let name = checked_node(self, node)?;
        let others = (1..=NODES).filter(|other| *other != node && scope == Peers::OtherNodes);
        let peers: Vec<String> =
            others.flat_map(|other| [node_address(other), node_pod_range(other)]).collect();
        let directions: &[bool] = match direction {
            Direction::Incoming => &[true],
            Direction::Outgoing => &[false],
            Direction::Both => &[true, false],
        };
        directions.iter().try_for_each(|incoming| network::drop_packets(self, &name, *incoming, &peers))
    }

    /// Removes all network faults from a node.
    pub fn heal_node(&self, node: usize) -> Result<()> {
        let name = checked_node(self, node)?;
        network::stop_dropping_packets(self, &name)?;
        network::set_link(self, &name, true)
    }

    /// Selects the kubelets' default restart back-off (ten seconds, doubling), or the one-second maximum that
    /// a new test cluster uses.
    pub fn set_default_back_off(&self, default: bool) -> Result<()> {
        let file = node::default_back_off(self);
        if default {
            fs::write(&file, "").with_context(|| format!("write {}", file.display()))?;
        } else if file.exists() {
            fs::remove_file(&file).with_context(|| format!("remove {}", file.display()))?;
        }
        (1..=NODES).try_for_each(|node| node::restart_kubelet(self, node))
    }

    /// Drops a broker's traffic with the other brokers. Its clients still reach it.
    pub fn isolate_broker(&self, broker: usize) -> Result<()> {
        let name = checked_broker(self, broker)?;
        let peers: Vec<_> = (1..=BROKERS).filter(|other| *other != broker).map(broker_address).collect();
        [true, false]
            .into_iter()
            .try_for_each(|incoming| network::drop_packets(self, &name, incoming, &peers))
    }

    pub fn heal_broker(&self, broker: usize) -> Result<()> {
        let name = checked_broker(self, broker)?;
        network::stop_dropping_packets(self, &name)?;
        network::set_link(self, &name, true)
    }

    /// Stops a broker gracefully and waits until it exits.
    pub fn stop_broker(&self, broker: usize) -> Result<()> {
        checked_broker(self, broker)?;
        kafka::stop(self, broker, Signal::TERM)
    }

    /// Kills a broker with SIGKILL.
    pub fn kill_broker(&self, broker: usize) -> Result<()> {
        checked_broker(self, broker)?;
        kafka::stop(self, broker, Signal::KILL)
    }

    /// Stops a broker and moves its plaintext listener to another port for its next start.
    pub fn move_broker(&self, broker: usize) -> Result<()> {
        checked_broker(self, broker)?;
        kafka::set_port(self, broker, kafka::MOVED_PORT)
    }

    /// Reverts [`Self::move_broker`], which also stops the broker. A broker that was not moved keeps running.
    pub fn restore_broker_port(&self, broker: usize) -> Result<()> {
        checked_broker(self, broker)?;
        kafka::set_port(self, broker, kafka::PLAINTEXT)
    }

    /// Starts a broker and waits until it has joined the cluster.
    pub fn start_broker(&self, broker: usize) -> Result<()> {
        checked_broker(self, broker)?;
        kafka::start(self, kafka::JitMode::ClientOnly, [broker])
    }

    /// Starts all stopped brokers together. After a full outage, a single broker cannot form a quorum.
    pub fn start_brokers(&self) -> Result<()> {
        self.ensure_local("start brokers")?;
        kafka::start(self, kafka::JitMode::ClientOnly, 1..=BROKERS)
    }

    /// Sends a signal to the first process of a container, native sidecars included: `SIGKILL`, `SIGSTOP`, ….
    pub fn kill_container(&self, namespace: &str, pod: &str, container: &str, signal: &str) -> Result<()> {
        self.ensure_local("kill a container's process")?;
        let (node, id) = locate(&self.get(namespace, "pod", pod)?, container)?;
        node::runtime_client(self, node)
            .args(["tasks", "kill", "--signal", signal, &id])
            .run(self)
            .with_context(|| format!("send {signal} to {container} of {pod}"))
    }

    /// Looks up the process of a running container, so that a test can signal it at a precise moment.
    pub fn container_process(&self, pod: &Value, container: &str) -> Result<ContainerProcess> {
        self.ensure_local("kill a container's process")?;
        let (node, id) = locate(pod, container)?;
        let file = node::container_pid(self, node, &id);
        let text = fs::read_to_string(&file).with_context(|| format!("read {}", file.display()))?;
        let pid = text.trim().parse().ok().and_then(Pid::from_raw);
        let pid = pid.with_context(|| format!("read a pid in {text:?}"))?;
        // The directory of an exited container may linger briefly.
        test_kill_process(pid).with_context(|| format!("find the process of {container}"))?;
        Ok(ContainerProcess(pid))
    }
}

/// A container's first process, identified by its host PID.
#[derive(Debug)]
pub struct ContainerProcess(Pid);

impl ContainerProcess {
    /// Sends SIGKILL directly. Going through containerd takes a large fraction of a second.
    pub fn kill(&self) -> Result<()> {
        kill_process(self.0, Signal::KILL).context("kill the process of a container")
    }

    /// Suspends the process with SIGSTOP until the guard is dropped.
    pub fn stop(&self) -> Result<Stopped> {
        kill_process(self.0, Signal::STOP).context("stop the process of a container")?;
        Ok(Stopped(self.0))
    }

    /// Runs `work` on a new thread in the pod's network namespace.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let path = self.network_namespace();
        let enter_and_work = || {
            let file = fs::File::open(&path).with_context(|| format!("open {}", path.display()))?;
            move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network))
                .with_context(|| format!("enter {}", path.display()))?;
            work()
        };
        std::thread::scope(|scope| scope.spawn(enter_and_work).join())
            .map_err(|_| anyhow!("a thread inside a pod panicked"))?
    }

    /// Silently drops the packets between the pod and one IP address, in both directions.
    pub fn drop_traffic_with(&self, address: &str) -> Result<()> {
        let namespace = self.network_namespace();
        network::iptables_in(&namespace, &["-A", "INPUT", "-s", address, "-j", "DROP"])?;
        network::iptables_in(&namespace, &["-A", "OUTPUT", "-d", address, "-j", "DROP"])
    }

    /// Reverts [`Self::drop_traffic_with`]. Nothing else uses the pod's filter table.
    pub fn restore_traffic(&self) -> Result<()> {
        network::iptables_in(&self.network_namespace(), &["-F"])
    }

    fn network_namespace(&self) -> PathBuf {
        format!("/proc/{}/ns/net", self.id()).into()
    }

    /// The host PID.
    pub fn id(&self) -> u32 {
        self.0.as_raw_nonzero().get().unsigned_abs()
    }
}

/// Guard for a suspended process. Resumes it on drop, even if the test fails, so that it can terminate
/// gracefully.
#[derive(Debug)]
pub struct Stopped(Pid);

impl Stopped {
    /// Whether the process has not been killed yet.
    pub fn exists(&self) -> bool {
        rustix::process::test_kill_process(self.0).is_ok()
    }
}

impl Drop for Stopped {
    fn drop(&mut self) {
        // The process may have been killed in the meantime.
        let _ = kill_process(self.0, Signal::CONT);
    }
}

/// The number of the node that a pod is on.
pub fn node_of(pod: &Value) -> Result<usize> {
    let name = &pod["metadata"]["name"];
    let node = &pod["spec"]["nodeName"];
    let node = node.as_str().with_context(|| format!("pod {name} is not scheduled"))?;
    (1..=NODES)
        .find(|number| node_name(*number) == node)
        .with_context(|| format!("node {node} is not part of this test cluster"))
}

/// The node that a pod is on, and the id of its started container.
fn locate(pod: &Value, container: &str) -> Result<(usize, String)> {
    let name = &pod["metadata"]["name"];
    let statuses = ["containerStatuses", "initContainerStatuses"]
        .into_iter()
        .filter_map(|kind| pod["status"][kind].as_array())
        .flatten();
    let id = statuses
        .filter(|status| status["name"] == container)
        .find_map(|status| status["containerID"].as_str()?.strip_prefix("containerd://"))
        .with_context(|| format!("pod {name} has no started container {container}"))?;
    Ok((node_of(pod)?, id.to_owned()))
}

impl Namespace {
    /// [`TestCluster::kill_container`] in this namespace.
    pub fn kill_container(&self, pod: &str, container: &str, signal: &str) -> Result<()> {
        self.cluster().kill_container(self.name(), pod, container, signal)
    }

    /// Suspends a container's first process until the guard is dropped.
    pub fn stop_container(&self, pod: &str, container: &str) -> Result<Stopped> {
        self.cluster().container_process(&self.get_json("pod", pod)?, container)?.stop()
    }

    /// Waits until Kubernetes reports a new container in place of the one in `pod`. Until then it may still
    /// report the killed container as ready.
    pub fn wait_restarted(&self, pod: &Value, container: &str, timeout: Duration) -> Result<()> {
        let name = pod["metadata"]["name"].as_str().context("find a pod's name")?;
        let (_, killed) = locate(pod, container)?;
        self.wait(&format!("{container} in {name} to restart"), timeout, || {
            let (_, now) = locate(&self.get_json("pod", name)?, container)?;
            Ok((now != killed).then_some(()))
        })
    }
}

fn checked_node(cluster: &TestCluster, node: usize) -> Result<String> {
    cluster.ensure_local("inject node faults")?;
    ensure!((1..=NODES).contains(&node), "there is no node {node}, only 1 to {NODES}");
    Ok(node_name(node))
}

fn checked_broker(cluster: &TestCluster, broker: usize) -> Result<String> {
    cluster.ensure_local("inject broker faults")?;
    ensure!((1..=BROKERS).contains(&broker), "there is no broker {broker}, only 1 to {BROKERS}");
    Ok(broker_name(broker))
}
