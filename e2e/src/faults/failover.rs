//! Measures failover time: from the loss of a group's leader to the next response through another pod.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use decree_wire::pod::CONTAINER;
use parking_lot::Mutex;
use serde_json::Value;

use crate::client::{Client, Request};
use crate::faults::node_of;
use crate::fixtures::agents::Agent;
use crate::fixtures::namespace::Namespace;
use crate::util::threads::{join, stop_after};
use crate::util::wait;

/// Timeout after which a client retries with the same id.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const PACE: Duration = Duration::from_millis(5);
/// Responses to wait for before and after the fault.
const RESPONSES: usize = 20;
/// Deadline for the other pods to respond again after any fault.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Slightly more than the kubelet's maximum restart back-off.
const RESTART_TIMEOUT: Duration = Duration::from_secs(330);

/// The fault to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailoverFault {
    /// The leader's sidecar gets SIGKILL.
    Killed,
    /// The leader's node is disconnected.
    Disconnected,
    /// The leader's pod is deleted gracefully and transfers leadership.
    Deleted,
    /// A follower's pod is deleted. This is the baseline without a leadership transfer.
    FollowerDeleted,
}

/// The pod that was removed, and the resulting outage.
#[derive(Debug)]
pub struct Failover {
    pub pod: String,
    /// For a kill or disconnect, the time until a command sent after the fault completes. For a deletion, the
    /// longest gap between two responses.
    pub took: Duration,
}

/// Timings of completed commands.
type Timings = Mutex<Vec<Timing>>;

#[derive(Debug, Clone, Copy)]
struct Timing {
    started: Instant,
    ended: Instant,
}

impl Namespace {
    /// Injects a fault into the group of a counter engine and waits until the other pods respond. Fails if
    /// any command fails permanently. Before returning, reconnects the node or waits for the killed sidecar
    /// to restart.
    pub fn fail_over(&self, engine: &str, fault: FailoverFault) -> Result<Failover> {
        let mut target = wait::until("a leader", RECOVERY_TIMEOUT, || self.leader_pod(engine).map(Some))?;
        if fault == FailoverFault::FollowerDeleted {
            let leader = node_of(&target)?;
            let mut pods = self.agent_pods(engine)?;
            pods.retain(|pod| node_of(pod).is_ok_and(|node| node != leader));
            target = pods.pop().context("find an agent on another node than the leader's")?;
        }
        let pod = Agent::of_pod(&target)?.pod;
        let others = self.agents_on_other_nodes(engine, &target)?;
        let stop = AtomicBool::new(false);
        let timings = Timings::default();
        let (took, clients) = std::thread::scope(|scope| {
            let clients: Vec<_> =
                others.iter().map(|other| scope.spawn(|| send_commands(other, &stop, &timings))).collect();
            let took = stop_after(&stop, || self.inject_fault(engine, &target, fault, &timings));
            let clients: Result<Vec<()>> = clients.into_iter().map(|client| join(client)?).collect();
            (took, clients)
        });
        let failover = Failover { took: took?, pod };
        clients?;
        if fault == FailoverFault::Killed {
            self.wait_restarted(&target, CONTAINER, RESTART_TIMEOUT)?;
        }
        Ok(failover)
    }

    /// Agents on other nodes than `target`.
    fn agents_on_other_nodes(&self, engine: &str, target: &Value) -> Result<Vec<Agent>> {
        let node = node_of(target)?;
        let mut others = self.agent_pods(engine)?;
        others.retain(|pod| node_of(pod).is_ok_and(|other| other != node));
        let others = others.iter().map(Agent::of_pod).collect::<Result<Vec<_>>>()?;
        ensure!(!others.is_empty(), "all agents of {engine} are on node{node}");
        Ok(others)
    }

    fn inject_fault(
        &self,
        engine: &str,
        target: &Value,
        fault: FailoverFault,
        timings: &Timings,
    ) -> Result<Duration> {
        wait_responses(timings, Instant::now())?;
        let cluster = self.cluster();
        // The clock starts after the fault, because the old leader can still commit a command sent during it.
        match fault {
            FailoverFault::Killed => {
                cluster.container_process(target, CONTAINER)?.kill()?;
                let at = Instant::now();
                wait_responses(timings, at)?;
                first_since(timings, at)
            }
            FailoverFault::Disconnected => {
                let node = node_of(target)?;
                cluster.cut_node(node)?;
                let at = Instant::now();
                let responded = wait_responses(timings, at);
                cluster.heal_node(node)?;
                responded?;
                first_since(timings, at)
            }
            FailoverFault::Deleted => self.delete_and_measure(target, timings, |pod| {
                let now = Agent::of_pod(&self.leader_pod(engine)?)?.pod;
                ensure!(now != pod, "{now} is still the leader");
                Ok(Some(()))
            }),
            FailoverFault::FollowerDeleted => self.delete_and_measure(target, timings, |pod| {
                let pods = self.agent_pods(engine)?;
                ensure!(!pods.iter().any(|other| other["metadata"]["name"] == pod), "{pod} still exists");
                Ok(Some(()))
            }),
        }
    }

    /// Deletes a pod and returns the longest gap between responses until `is_complete` succeeds.
    fn delete_and_measure(
        &self,
        pod: &Value,
        timings: &Timings,
        is_complete: impl Fn(&str) -> Result<Option<()>>,
    ) -> Result<Duration> {
        let name = Agent::of_pod(pod)?.pod;
        let at = Instant::now();
        self.kubectl(&["delete", "pod", &name, "--wait=false"])?;
        wait::until("the pod deletion to take effect", RECOVERY_TIMEOUT, || is_complete(&name))?;
        wait_responses(timings, Instant::now())?;
        longest_pause(timings, at)
    }
}

/// Sends commands sequentially, retrying each until it completes.
fn send_commands(agent: &Agent, stop: &AtomicBool, timings: &Timings) -> Result<()> {
    static IDS: AtomicU64 = AtomicU64::new(0);
    let client = Client::with_timeout(agent.replicated_base(), ATTEMPT_TIMEOUT);
    while !stop.load(Ordering::SeqCst) {
        let token = format!("probe-{}", IDS.fetch_add(1, Ordering::SeqCst));
        let request = Request::post_token("/increment", &token);
        let started = Instant::now();
        let reply = client.send_with_retries(&request, RECOVERY_TIMEOUT).last;
        let reply = reply.with_context(|| format!("propose through {}", agent.pod))?;
        ensure!(reply.status == 200, "{} returned {reply:?}", agent.pod);
        let timing = Timing { started, ended: Instant::now() };
        timings.lock().push(timing);
        std::thread::sleep(PACE);
    }
    Ok(())
}

fn since(timings: &Timings, at: Instant) -> Vec<Timing> {
    let all = timings.lock();
    all.iter().filter(|timing| timing.started >= at).copied().collect()
}

fn wait_responses(timings: &Timings, at: Instant) -> Result<()> {
    wait::until(format!("{RESPONSES} responses through other pods"), RECOVERY_TIMEOUT, || {
        let received = since(timings, at).len();
        ensure!(received >= RESPONSES, "received {received}");
        Ok(Some(()))
    })
}

fn first_since(timings: &Timings, at: Instant) -> Result<Duration> {
    let first = since(timings, at).iter().map(|timing| timing.ended).min();
    first.map(|first| first - at).context("find a response")
}

/// The longest interval in which no client received a response.
fn longest_pause(timings: &Timings, at: Instant) -> Result<Duration> {
    let mut ends: Vec<Instant> = since(timings, at).iter().map(|timing| timing.ended).collect();
    ends.sort_unstable();
    ends.windows(2).map(|pair| pair[1] - pair[0]).max().context("find two responses")
}
