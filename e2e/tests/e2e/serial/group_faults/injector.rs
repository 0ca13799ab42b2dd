//! Seeded random faults in everything that a group depends on: processes, pods, nodes, network links, disks
//! and brokers.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use decree_e2e::Namespace;
use decree_e2e::cluster::BROKERS;
use decree_e2e::faults::{Direction, Peers, node_of};
use decree_e2e::fixtures::agents::{Agent, is_serving};
use decree_e2e::test_run::short_or_long;
use decree_e2e::util::random::SeededRng;
use decree_e2e::util::wait;
use decree_wire::pod::CONTAINER;
use serde_json::Value;

/// Pods per group.
pub(crate) const AGENTS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Minimum and maximum duration of a pause or partition.
const SHORTEST_MS: u64 = 1000;
const LONGEST_MS: u64 = 10_000;
/// Maximum delay between faults.
const GAP_MS: u64 = 4000;
/// Free space on a disk before it is filled.
const FREE_KIB: u64 = 24 << 10;

/// Time allowed for a group to recover from any fault. Without snapshots, each pod of a rollout replays the whole log,
/// and a long run's log is ten times as long.
pub(crate) fn recovery_timeout() -> Duration {
    Duration::from_secs(short_or_long(300, 900))
}

/// A fault target: a group, engine and Deployment that share one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) name: &'static str,
    /// The application's container.
    pub(crate) container: &'static str,
}

impl Target {
    /// Waits until the group is healthy.
    pub(crate) fn wait_recovered(self, namespace: &Namespace) -> Result<()> {
        namespace.wait_group(self.name, AGENTS, AGENTS, recovery_timeout())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Sidecar,
    Leader,
    Application,
    Pod,
    PodWithoutGrace,
    NodeDisconnected,
    NodeEgressDropped,
    NodeIngressDropped,
    LeaderStopped,
    DiskFull,
    Rollout,
    BrokerKilled,
    BrokerRestarted,
}

/// Every kind is injected once before any repeats.
const KINDS: [Kind; 11] = [
    Kind::Sidecar,
    Kind::Leader,
    Kind::Application,
    Kind::Pod,
    Kind::PodWithoutGrace,
    Kind::NodeDisconnected,
    Kind::NodeEgressDropped,
    Kind::NodeIngressDropped,
    Kind::LeaderStopped,
    Kind::DiskFull,
    Kind::Rollout,
];
/// Additional kinds for a group with Kafka ingest and publishing.
const BROKER_KINDS: [Kind; 2] = [Kind::BrokerKilled, Kind::BrokerRestarted];
/// Kinds that can hit the member that ingests and publishes. They run first, along with the broker faults,
/// because a short run may finish ingesting before every kind has occurred.
const PIPELINE_KINDS: [Kind; 4] = [Kind::Leader, Kind::LeaderStopped, Kind::DiskFull, Kind::NodeDisconnected];

impl Kind {
    /// Whether the fault destroys a member's disk. No group survives losing a second disk before the first is
    /// replaced.
    fn destroys_disk(self) -> bool {
        matches!(self, Self::Pod | Self::PodWithoutGrace | Self::Rollout)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sidecar => "sidecar killed",
            Self::Leader => "leader's sidecar killed",
            Self::Application => "application killed",
            Self::Pod => "pod deleted",
            Self::PodWithoutGrace => "pod deleted without grace",
            Self::NodeDisconnected => "node cut off",
            Self::NodeEgressDropped => "node's outgoing traffic dropped",
            Self::NodeIngressDropped => "node's incoming traffic dropped",
            Self::LeaderStopped => "leader's sidecar suspended",
            Self::DiskFull => "sidecar's disk full",
            Self::Rollout => "all pods restarted one after the other",
            Self::BrokerKilled => "broker killed",
            Self::BrokerRestarted => "broker restarted",
        })
    }
}

/// Injects faults one at a time.
#[derive(Debug)]
pub(crate) struct Injector<'a> {
    namespace: &'a Namespace,
    targets: &'a [Target],
    rng: SeededRng,
    kinds: Vec<Kind>,
    pending: Vec<Kind>,
    counts: BTreeMap<Kind, usize>,
}

impl<'a> Injector<'a> {
    pub(crate) fn new(namespace: &'a Namespace, targets: &'a [Target], rng: SeededRng) -> Self {
        Self { namespace, targets, rng, kinds: KINDS.to_vec(), pending: Vec::new(), counts: BTreeMap::new() }
    }

    /// Adds broker faults and schedules them first.
    pub(crate) fn with_brokers(mut self) -> Self {
        self.kinds.extend(BROKER_KINDS);
        self.pending.extend(BROKER_KINDS.iter().chain(&PIPELINE_KINDS));
        self
    }

    /// The number of kinds. After this many faults, each has occurred.
    pub(crate) fn kinds(&self) -> usize {
        self.kinds.len()
    }

    fn faults(&self) -> usize {
        self.counts.values().sum()
    }

    /// The number of injected faults by kind.
    pub(crate) fn summary(&self) -> String {
        let each: Vec<String> = self.counts.iter().map(|(kind, times)| format!("{times} x {kind}")).collect();
        format!("{} faults: {}", self.faults(), each.join(", "))
    }

    /// Injects faults while `should_continue` returns true for the count so far. `wait_responses` waits until a target
    /// responds again, which is required before a fault that destroys a disk.
    pub(crate) fn run(
        &mut self,
        should_continue: impl Fn(usize) -> bool,
        wait_responses: impl Fn(Target) -> Result<()>,
    ) -> Result<()> {
        let start = Instant::now();
        self.targets.iter().try_for_each(|target| wait_responses(*target))?;
        while should_continue(self.faults()) {
            let kind = self.kind();
            let target = self.choose(self.targets).context("find an application")?;
            if kind.destroys_disk() {
                target.wait_recovered(self.namespace).with_context(|| format!("before: {kind}"))?;
                wait_responses(target)?;
            }
            let at = start.elapsed();
            let what = self.inject(kind, target).with_context(|| format!("{kind}, {}", target.name))?;
            println!("{:>6.1} s  {:<7} {kind}: {what}", at.as_secs_f64(), target.name);
            *self.counts.entry(kind).or_default() += 1;
            std::thread::sleep(Duration::from_millis(self.rng.below(GAP_MS)));
        }
        Ok(())
    }

    /// Picks one of the least frequent kinds so far.
    fn kind(&mut self) -> Kind {
        if self.pending.is_empty() {
            let times = |kind: &Kind| self.counts.get(kind).copied().unwrap_or_default();
            let fewest = self.kinds.iter().map(times).min();
            self.pending = self.kinds.iter().copied().filter(|kind| Some(times(kind)) == fewest).collect();
        }
        let next = self.rng.below(self.pending.len() as u64);
        self.pending.swap_remove(usize::try_from(next).unwrap_or(0))
    }

    fn choose<T: Copy>(&mut self, choices: &[T]) -> Option<T> {
        choices.get(usize::try_from(self.rng.below(choices.len() as u64)).ok()?).copied()
    }

    /// Injects one fault and returns a description of it.
    fn inject(&mut self, kind: Kind, target: Target) -> Result<String> {
        match kind {
            Kind::Sidecar => self.kill(target, CONTAINER),
            Kind::Application => self.kill(target, target.container),
            Kind::Leader => self.namespace.kill_leader(target.name, TIMEOUT),
            Kind::Pod | Kind::PodWithoutGrace => self.delete(target, kind == Kind::Pod),
            Kind::NodeDisconnected | Kind::NodeEgressDropped | Kind::NodeIngressDropped => {
                self.cut(kind, target)
            }
            Kind::LeaderStopped => self.stop_leader(target),
            Kind::DiskFull => self.fill_disk(target),
            Kind::Rollout => {
                let deployment = format!("deployment/{}", target.name);
                self.namespace.restart(&deployment)?;
                Ok("started".to_owned())
            }
            Kind::BrokerKilled | Kind::BrokerRestarted => self.restart_broker(kind),
        }
    }

    /// Kills a container. If an earlier fault terminates the process first, picks another.
    fn kill(&mut self, target: Target, container: &str) -> Result<String> {
        wait::until("a process to kill", TIMEOUT, || {
            let pod = self.pod(target)?;
            self.namespace.cluster().container_process(&pod, container)?.kill()?;
            Ok(Some(Agent::of_pod(&pod)?.pod))
        })
    }

    fn delete(&mut self, target: Target, grace: bool) -> Result<String> {
        let pod = Agent::of_pod(&self.pod(target)?)?.pod;
        if grace {
            self.namespace.kubectl(&["delete", "pod", &pod, "--wait=false"])?;
        } else {
            self.namespace.kill_pod(&pod)?;
        }
        Ok(pod)
    }

    /// Partitions the leader's node or a random one, by taking its link down or dropping its traffic.
    fn cut(&mut self, kind: Kind, target: Target) -> Result<String> {
        let cluster = self.namespace.cluster();
        let pod = if self.rng.below(2) == 0 {
            wait::until("a leader to cut off", TIMEOUT, || self.namespace.leader_pod(target.name).map(Some))?
        } else {
            self.pod(target)?
        };
        let node = node_of(&pod)?;
        let time = self.time();
        let peers = if self.rng.below(2) == 0 { Peers::OtherNodes } else { Peers::All };
        let dropped = match kind {
            Kind::NodeEgressDropped => Some(Direction::Outgoing),
            Kind::NodeIngressDropped => Some(Direction::Incoming),
            _ => (self.rng.below(2) == 0).then_some(Direction::Both),
        };
        match dropped {
            Some(direction) => cluster.drop_traffic(node, direction, peers)?,
            None => cluster.cut_node(node)?,
        }
        std::thread::sleep(time);
        cluster.heal_node(node)?;
        let peers = if dropped.is_some() { format!("{peers:?}") } else { "its link".to_owned() };
        Ok(format!("node{node} with {}, {peers}, for {time:.1?}", Agent::of_pod(&pod)?.pod))
    }

    fn stop_leader(&mut self, target: Target) -> Result<String> {
        let time = self.time();
        let (pod, stopped) = wait::until("a leader to stop", TIMEOUT, || {
            let pod = self.namespace.leader_pod(target.name)?;
            let stopped = self.namespace.cluster().container_process(&pod, CONTAINER)?.stop()?;
            Ok(Some((Agent::of_pod(&pod)?.pod, stopped)))
        })?;
        std::thread::sleep(time);
        drop(stopped);
        Ok(format!("{pod}, for {time:.1?}"))
    }

    fn fill_disk(&mut self, target: Target) -> Result<String> {
        let time = self.time();
        let (pod, disk) = wait::until("a sidecar whose disk can be filled", TIMEOUT, || {
            let pod = self.pod(target)?;
            let disk = self.namespace.cluster().small_disk(&pod, CONTAINER, FREE_KIB)?;
            Ok(Some((Agent::of_pod(&pod)?.pod, disk)))
        })?;
        // Let the sidecar restart on the new disk, so that it is running when the disk fills up.
        std::thread::sleep(Duration::from_secs(3));
        let bytes = disk.fill()?;
        std::thread::sleep(time);
        disk.free()?;
        Ok(format!("{pod}, the last {} KiB for {time:.1?}", bytes >> 10))
    }

    fn restart_broker(&mut self, kind: Kind) -> Result<String> {
        let cluster = self.namespace.cluster();
        let time = self.time();
        let broker = 1 + usize::try_from(self.rng.below(BROKERS as u64))?;
        match kind {
            Kind::BrokerKilled => cluster.kill_broker(broker)?,
            _ => cluster.stop_broker(broker)?,
        }
        std::thread::sleep(time);
        cluster.start_broker(broker)?;
        Ok(format!("broker {broker}, down for {time:.1?}"))
    }

    fn time(&mut self) -> Duration {
        Duration::from_millis(SHORTEST_MS + self.rng.below(LONGEST_MS - SHORTEST_MS))
    }

    fn pod(&mut self, target: Target) -> Result<Value> {
        let mut pods = self.namespace.agent_pods(target.name)?;
        pods.retain(|pod| {
            pod["metadata"]["deletionTimestamp"].is_null() && pod["status"]["podIP"].is_string()
        });
        pods.sort_by_key(|pod| !is_serving(pod));
        let number = self.rng.below(pods.len() as u64);
        pods.into_iter().nth(usize::try_from(number)?).context("find a pod")
    }
}
