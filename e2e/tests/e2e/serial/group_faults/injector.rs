//! Seeded random faults in everything that a group depends on: processes, pods, nodes, network links, disks
//! and brokers.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use decree_e2e::Namespace;
use decree_e2e::cluster::BROKERS;
use decree_e2e::faults::{Lost, With, node_of};
use decree_e2e::fixtures::agents::{Agent, is_serving};
use decree_e2e::util::random::SeededRng;
use decree_e2e::util::wait;
use decree_wire::pod::CONTAINER;
use serde_json::Value;

/// Pods per group.
pub(crate) const AGENTS: usize = 3;
/// Time allowed for a group to recover from any fault.
pub(crate) const RECOVERY: Duration = Duration::from_secs(300);
const LIMIT: Duration = Duration::from_secs(60);
/// Minimum and maximum duration of a pause or partition.
const SHORTEST_MS: u64 = 1000;
const LONGEST_MS: u64 = 10_000;
/// Maximum delay between faults.
const GAP_MS: u64 = 4000;
/// Free space on a disk before it is filled.
const ROOM_KIB: u64 = 24 << 10;

/// A fault target: a group, engine and Deployment that share one name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) name: &'static str,
    /// The application's container.
    pub(crate) container: &'static str,
}

impl Target {
    /// Waits until the group is healthy.
    pub(crate) fn recovered(self, namespace: &Namespace) -> Result<()> {
        namespace.wait_group(self.name, AGENTS, AGENTS, RECOVERY)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Sidecar,
    Leader,
    Application,
    Pod,
    PodWithoutGrace,
    NodeUnplugged,
    NodeSilent,
    NodeDeaf,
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
    Kind::NodeUnplugged,
    Kind::NodeSilent,
    Kind::NodeDeaf,
    Kind::LeaderStopped,
    Kind::DiskFull,
    Kind::Rollout,
];
/// Additional kinds for a group with Kafka ingest and publishing.
const OF_BROKERS: [Kind; 2] = [Kind::BrokerKilled, Kind::BrokerRestarted];
/// Kinds that can hit the member that ingests and publishes. They run first, along with the broker faults,
/// because a short run may finish ingesting before every kind has occurred.
const OF_MIRRORS: [Kind; 4] = [Kind::Leader, Kind::LeaderStopped, Kind::DiskFull, Kind::NodeUnplugged];

impl Kind {
    /// Whether the fault destroys a member's disk. No group survives losing a second disk before the first is
    /// replaced.
    fn takes_disks(self) -> bool {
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
            Self::NodeUnplugged => "node cut off",
            Self::NodeSilent => "node's outgoing traffic dropped",
            Self::NodeDeaf => "node's incoming traffic dropped",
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
    all: &'a [Target],
    dice: SeededRng,
    kinds: Vec<Kind>,
    left: Vec<Kind>,
    done: BTreeMap<Kind, usize>,
}

impl<'a> Injector<'a> {
    pub(crate) fn new(namespace: &'a Namespace, all: &'a [Target], dice: SeededRng) -> Self {
        Self { namespace, all, dice, kinds: KINDS.to_vec(), left: Vec::new(), done: BTreeMap::new() }
    }

    /// Adds broker faults and schedules them first.
    pub(crate) fn with_brokers(mut self) -> Self {
        self.kinds.extend(OF_BROKERS);
        self.left.extend(OF_BROKERS.iter().chain(&OF_MIRRORS));
        self
    }

    /// The number of kinds. After this many faults, each has occurred.
    pub(crate) fn kinds(&self) -> usize {
        self.kinds.len()
    }

    fn faults(&self) -> usize {
        self.done.values().sum()
    }

    /// The number of injected faults by kind.
    pub(crate) fn summary(&self) -> String {
        let each: Vec<String> = self.done.iter().map(|(kind, times)| format!("{times} x {kind}")).collect();
        format!("{} faults: {}", self.faults(), each.join(", "))
    }

    /// Injects faults while `goes_on` returns true for the count so far. `answers` waits until a target
    /// responds again, which is required before a fault that destroys a disk.
    pub(crate) fn run(
        &mut self,
        goes_on: impl Fn(usize) -> bool,
        answers: impl Fn(Target) -> Result<()>,
    ) -> Result<()> {
        let start = Instant::now();
        self.all.iter().try_for_each(|which| answers(*which))?;
        while goes_on(self.faults()) {
            let (kind, which) = (self.kind(), self.choose(self.all).context("find an application")?);
            if kind.takes_disks() {
                which.recovered(self.namespace).with_context(|| format!("before: {kind}"))?;
                answers(which)?;
            }
            let at = start.elapsed();
            let what = self.inject(kind, which).with_context(|| format!("{kind}, {}", which.name))?;
            println!("{:>6.1} s  {:<7} {kind}: {what}", at.as_secs_f64(), which.name);
            *self.done.entry(kind).or_default() += 1;
            std::thread::sleep(Duration::from_millis(self.dice.throw(GAP_MS)));
        }
        Ok(())
    }

    /// Picks one of the least frequent kinds so far.
    fn kind(&mut self) -> Kind {
        if self.left.is_empty() {
            let times = |kind: &Kind| self.done.get(kind).copied().unwrap_or_default();
            let fewest = self.kinds.iter().map(times).min();
            self.left = self.kinds.iter().copied().filter(|kind| Some(times(kind)) == fewest).collect();
        }
        let next = self.dice.throw(self.left.len() as u64);
        self.left.swap_remove(usize::try_from(next).unwrap_or(0))
    }

    fn choose<T: Copy>(&mut self, of: &[T]) -> Option<T> {
        of.get(usize::try_from(self.dice.throw(of.len() as u64)).ok()?).copied()
    }

    /// Injects one fault and returns a description of it.
    fn inject(&mut self, kind: Kind, which: Target) -> Result<String> {
        match kind {
            Kind::Sidecar => self.kill(which, CONTAINER),
            Kind::Application => self.kill(which, which.container),
            Kind::Leader => self.namespace.kill_leader(which.name, LIMIT),
            Kind::Pod | Kind::PodWithoutGrace => self.delete(which, kind == Kind::Pod),
            Kind::NodeUnplugged | Kind::NodeSilent | Kind::NodeDeaf => self.cut(kind, which),
            Kind::LeaderStopped => self.stop_leader(which),
            Kind::DiskFull => self.fill_disk(which),
            Kind::Rollout => {
                let deployment = format!("deployment/{}", which.name);
                self.namespace.kubectl(&["rollout", "restart", &deployment])?;
                Ok("started".to_owned())
            }
            Kind::BrokerKilled | Kind::BrokerRestarted => self.restart_broker(kind),
        }
    }

    /// Kills a container. If an earlier fault terminates the process first, picks another.
    fn kill(&mut self, which: Target, container: &str) -> Result<String> {
        wait::until("a process to kill", LIMIT, || {
            let pod = self.pod(which)?;
            self.namespace.cluster().container_process(&pod, container)?.kill()?;
            Ok(Some(Agent::of_pod(&pod)?.pod))
        })
    }

    fn delete(&mut self, which: Target, grace: bool) -> Result<String> {
        let pod = Agent::of_pod(&self.pod(which)?)?.pod;
        if grace {
            self.namespace.kubectl(&["delete", "pod", &pod, "--wait=false"])?;
        } else {
            self.namespace.kill_pod(&pod)?;
        }
        Ok(pod)
    }

    /// Partitions the leader's node or a random one, by taking its link down or dropping its traffic.
    fn cut(&mut self, kind: Kind, which: Target) -> Result<String> {
        let cluster = self.namespace.cluster();
        let pod = if self.dice.throw(2) == 0 {
            wait::until("a leader to cut off", LIMIT, || self.namespace.leading_pod(which.name).map(Some))?
        } else {
            self.pod(which)?
        };
        let (node, time) = (node_of(&pod)?, self.time());
        let with = if self.dice.throw(2) == 0 { With::OtherNodes } else { With::Everybody };
        let how = match kind {
            Kind::NodeSilent => Some(Lost::Outgoing),
            Kind::NodeDeaf => Some(Lost::Incoming),
            _ => (self.dice.throw(2) == 0).then_some(Lost::Both),
        };
        match how {
            Some(lost) => cluster.lose_traffic(node, lost, with)?,
            None => cluster.cut_node(node)?,
        }
        std::thread::sleep(time);
        cluster.heal_node(node)?;
        let with = if how.is_some() { format!("{with:?}") } else { "its link".to_owned() };
        Ok(format!("node{node} with {}, {with}, for {time:.1?}", Agent::of_pod(&pod)?.pod))
    }

    fn stop_leader(&mut self, which: Target) -> Result<String> {
        let time = self.time();
        let (pod, stopped) = wait::until("a leader to stop", LIMIT, || {
            let pod = self.namespace.leading_pod(which.name)?;
            let stopped = self.namespace.cluster().container_process(&pod, CONTAINER)?.stop()?;
            Ok(Some((Agent::of_pod(&pod)?.pod, stopped)))
        })?;
        std::thread::sleep(time);
        drop(stopped);
        Ok(format!("{pod}, for {time:.1?}"))
    }

    fn fill_disk(&mut self, which: Target) -> Result<String> {
        let time = self.time();
        let (pod, disk) = wait::until("a sidecar whose disk can be filled", LIMIT, || {
            let pod = self.pod(which)?;
            let disk = self.namespace.cluster().small_disk(&pod, CONTAINER, ROOM_KIB)?;
            Ok(Some((Agent::of_pod(&pod)?.pod, disk)))
        })?;
        // Let the sidecar restart on the new disk, so that it is running when the disk fills up.
        std::thread::sleep(Duration::from_secs(3));
        let taken = disk.fill()?;
        std::thread::sleep(time);
        disk.free()?;
        Ok(format!("{pod}, the last {} KiB for {time:.1?}", taken >> 10))
    }

    fn restart_broker(&mut self, kind: Kind) -> Result<String> {
        let (cluster, time) = (self.namespace.cluster(), self.time());
        let broker = 1 + usize::try_from(self.dice.throw(BROKERS as u64))?;
        match kind {
            Kind::BrokerKilled => cluster.kill_broker(broker)?,
            _ => cluster.stop_broker(broker)?,
        }
        std::thread::sleep(time);
        cluster.start_broker(broker)?;
        Ok(format!("broker {broker}, down for {time:.1?}"))
    }

    fn time(&mut self) -> Duration {
        Duration::from_millis(SHORTEST_MS + self.dice.throw(LONGEST_MS - SHORTEST_MS))
    }

    fn pod(&mut self, which: Target) -> Result<Value> {
        let mut pods = self.namespace.agent_pods(which.name)?;
        pods.retain(|pod| {
            pod["metadata"]["deletionTimestamp"].is_null() && pod["status"]["podIP"].is_string()
        });
        pods.sort_by_key(|pod| !is_serving(pod));
        let number = self.dice.throw(pods.len() as u64);
        pods.into_iter().nth(usize::try_from(number)?).context("find a pod")
    }
}
