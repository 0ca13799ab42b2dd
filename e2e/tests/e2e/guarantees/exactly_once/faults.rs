//! Seeded random faults: killed application containers, killed sidecars and deleted pods.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result};
use decree_e2e::Namespace;
use decree_e2e::faults::ContainerProcess;
use decree_e2e::fixtures::agents::Agent;
use decree_e2e::util::random::SeededRng;
use decree_e2e::util::wait;
use decree_wire::pod::CONTAINER;
use serde_json::Value;

use super::application::Application;
use super::clients::Load;

const TIMEOUT: Duration = Duration::from_secs(300);
/// How long to wait for an in-flight delivery before a kill that should interrupt one.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum random delay between faults, in addition to waiting for the clients.
const GAP_MS: u64 = 2000;

/// The number of faults of each kind.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FaultCounts {
    pub(crate) containers: usize,
    pub(crate) sidecars: usize,
    pub(crate) pods: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Container,
    Sidecar,
    Pod,
}

/// An injected fault and its target.
#[derive(Debug, Clone)]
pub(crate) struct Fault {
    kind: Kind,
    pub(crate) pod: String,
    /// The kill interrupted a delivery, or the pod was deleted without a grace period.
    hard: bool,
}

/// Injects faults one at a time.
#[derive(Debug)]
pub(crate) struct Injector<'a> {
    pub(crate) namespace: &'a Namespace,
    pub(crate) engine: &'a str,
    pub(crate) application: Application,
    pub(crate) rng: SeededRng,
}

impl FaultCounts {
    pub(crate) fn faults(self) -> usize {
        self.containers + self.sidecars + self.pods
    }

    /// All faults in random order.
    fn shuffled(self, rng: &mut SeededRng) -> Vec<Kind> {
        let of = |kind, count| std::iter::repeat_n(kind, count);
        let mut remaining: Vec<Kind> = of(Kind::Container, self.containers)
            .chain(of(Kind::Sidecar, self.sidecars))
            .chain(of(Kind::Pod, self.pods))
            .collect();
        let mut shuffled = Vec::new();
        while !remaining.is_empty() {
            let next = usize::try_from(rng.below(remaining.len() as u64)).unwrap_or(0);
            shuffled.push(remaining.swap_remove(next));
        }
        shuffled
    }
}

impl Fault {
    /// Whether the fault deleted the pod.
    pub(crate) fn deleted_pod(&self) -> bool {
        self.kind == Kind::Pod
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match (self.kind, self.hard) {
            (Kind::Container, false) => "application killed",
            (Kind::Container, true) => "application killed in a delivery",
            (Kind::Sidecar, false) => "sidecar killed",
            (Kind::Sidecar, true) => "sidecar killed in a delivery",
            (Kind::Pod, false) => "pod deleted",
            (Kind::Pod, true) => "pod deleted without grace",
        };
        write!(f, "{what}: {}", self.pod)
    }
}

impl Injector<'_> {
    /// Spreads the faults over `posts`. Each is injected once a random part of its share of posts is
    /// acknowledged.
    pub(crate) fn run(
        &mut self,
        fault_counts: FaultCounts,
        load: &Load<'_>,
        posts: Range<usize>,
    ) -> Result<Vec<Fault>> {
        let kinds = fault_counts.shuffled(&mut self.rng);
        let mut faults = Vec::new();
        let share = posts.len() / (kinds.len() + 1);
        for (number, kind) in kinds.into_iter().enumerate() {
            load.release(posts.start + share * (number + 1));
            let part = usize::try_from(self.rng.below(share as u64 / 2 + 1)).unwrap_or(0);
            load.wait_acknowledged(posts.start + share * number + part)?;
            std::thread::sleep(Duration::from_millis(self.rng.below(GAP_MS)));
            let fault = self.inject(kind).with_context(|| format!("fault {number}"))?;
            println!("fault {number} of {}: {fault}", fault_counts.faults());
            faults.push(fault);
        }
        load.release(posts.end);
        Ok(faults)
    }

    fn inject(&mut self, kind: Kind) -> Result<Fault> {
        let hard = self.rng.below(2) == 0;
        if kind == Kind::Pod {
            let pods = self.pods()?;
            let pod = self.choose(&pods).context("find a pod to delete")?;
            let pod = Agent::of_pod(pod)?.pod;
            if hard {
                self.namespace.kill_pod(&pod)?;
            } else {
                self.namespace.kubectl(&["delete", "pod", &pod, "--wait=false"])?;
            }
            return Ok(Fault { kind, pod, hard });
        }
        let container = if kind == Kind::Sidecar { CONTAINER } else { self.application.container() };
        // An earlier fault may terminate the process first. In that case, pick another.
        wait::until("a process to kill", TIMEOUT, || {
            let (agent, process) = self.victim(container)?;
            let hard = hard && self.application.reports_delays() && self.wait_for_delivery(&agent);
            process.kill()?;
            Ok(Some(Fault { kind, pod: agent.pod, hard }))
        })
    }

    /// Picks an agent in which this container is running. The process is resolved up front, so that the
    /// signal arrives while an observed delivery is still in flight.
    fn victim(&mut self, container: &str) -> Result<(Agent, ContainerProcess)> {
        wait::until(format!("an agent whose {container} runs"), TIMEOUT, || {
            let pods = self.pods()?;
            let pod = self.choose(&pods).context("find a pod")?;
            let process = self.namespace.cluster().container_process(pod, container)?;
            Ok(Some((Agent::of_pod(pod)?, process)))
        })
    }

    fn pods(&self) -> Result<Vec<Value>> {
        let mut pods = self.namespace.agent_pods(self.engine)?;
        pods.retain(|pod| {
            pod["metadata"]["deletionTimestamp"].is_null() && pod["status"]["podIP"].is_string()
        });
        Ok(pods)
    }

    fn choose<'p>(&mut self, pods: &'p [Value]) -> Option<&'p Value> {
        pods.get(usize::try_from(self.rng.below(pods.len() as u64)).ok()?)
    }

    /// Returns whether an in-flight delivery was observed.
    fn wait_for_delivery(&self, agent: &Agent) -> bool {
        let is_delayed = || Ok((self.application.delayed_responses(&agent.address)? > 0).then_some(()));
        wait::until_every(Duration::from_millis(10), "a delayed response", DELIVERY_TIMEOUT, is_delayed)
            .is_ok()
    }
}
