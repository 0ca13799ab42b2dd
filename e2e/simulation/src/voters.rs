//! The dedicated voters of a Raft group, which have no application and trim the log behind the snapshots.
//!
//! There is no Raft here, and all members share one log. Any voter can be the leader, so each one's bound trims that log.
//! Unlike the operator, a leader waits for no agent: one that is too slow must restore a snapshot.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::log::Log;
use decree_sidecar::simulation::{self, Voter};
use decree_wire::document::skips::{Skips, UnaffectedClasses};
use decree_wire::position::Position;
use tempfile::TempDir;
use tracing::Span;

use crate::cluster::Cluster;
use crate::pod::state_directory;
use crate::process::Process;
use crate::scheduler::Owner;
use crate::world::Shared;
use crate::{bucket, log};

const VOTERS: usize = 3;
/// The probability in a tick that a voter is killed.
const KILL_RATE: f64 = 0.02;
/// The probability in a tick that an agent's sidecar stops for a while, and the range of that time.
const OUTAGE_RATE: f64 = 0.02;
const OUTAGE_SECONDS: Range<u64> = 5..20;
const LONG_OUTAGE: Duration = Duration::from_secs(45);
/// About how many ticks a change of the Secret takes to reach a voter.
const SECRET_DELAY_TICKS: u32 = 20;

#[derive(Debug)]
pub(crate) struct Voters {
    /// Empty in a run in which the operator trims the log.
    pods: Vec<VoterPod>,
    /// The agents whose application has been empty while the log lacked its start, by name.
    restoring: BTreeSet<String>,
}

#[derive(Debug)]
struct VoterPod {
    process: Arc<Process>,
    running: Option<Voter>,
    /// The skips in the pod's copy of the Secret, and the classes that they do not concern.
    skips: Skips,
    unaffected: UnaffectedClasses,
    span: Span,
    directory: TempDir,
}

impl Voters {
    pub(crate) fn new(world: &Shared) -> Self {
        let count = if world.lock().scenario.has_voters { VOTERS } else { 0 };
        let pods = (0..count).map(|number| VoterPod::new(world, number)).collect();
        Self { pods, restoring: BTreeSet::new() }
    }

    pub(crate) async fn tick(&mut self, cluster: &mut Cluster) {
        if self.pods.is_empty() {
            return;
        }
        interrupt_agent(cluster);
        for index in 0..self.pods.len() {
            let is_killed = cluster.world.lock().injects(KILL_RATE);
            if is_killed {
                self.kill(cluster, index);
            }
            let pod = &mut self.pods[index];
            if cluster.once_in(SECRET_DELAY_TICKS) {
                pod.refresh_secret(cluster);
            }
            if pod.running.is_none() && cluster.once_in(4) {
                pod.start(cluster, index);
            }
            if cluster.once_in(3) {
                pod.trim(cluster).await;
            }
        }
        self.count_restores(cluster);
    }

    /// See [`Process::take_crash`].
    pub(crate) fn take_crash(&self, index: usize) -> bool {
        self.pods[index].process.take_crash()
    }

    pub(crate) fn kill(&mut self, cluster: &mut Cluster, index: usize) {
        cluster.scheduler.kill(Owner::Voter(index));
        let pod = &mut self.pods[index];
        if pod.running.take().is_some() {
            tracing::info!(parent: &pod.span, "the voter is killed");
            cluster.world.lock().count("voter crashes");
        }
    }

    /// Without the log's start, only a snapshot can make an empty application ready.
    fn count_restores(&mut self, cluster: &Cluster) {
        let is_trimmed = cluster.world.lock().log_start > Position(0);
        for pod in &cluster.pods {
            if is_trimmed && pod.has_instance(|instance| instance.applied.is_empty()) {
                self.restoring.insert(pod.name().to_owned());
            } else if pod.is_serving() && self.restoring.remove(pod.name()) {
                cluster.world.lock().count("restores behind a voter's trim");
            }
        }
    }
}

impl VoterPod {
    fn new(world: &Shared, number: usize) -> Self {
        Self {
            process: Arc::new(Process::new(world.clone())),
            running: None,
            skips: Skips::default(),
            unaffected: UnaffectedClasses::default(),
            span: tracing::info_span!("voter", number),
            directory: state_directory(),
        }
    }

    fn start(&mut self, cluster: &mut Cluster, index: usize) {
        tracing::info!(parent: &self.span, "the voter starts");
        let configuration = cluster.world.lock().scenario.voter_configuration();
        let log = cluster.world.lock().log.clone();
        let log = Arc::new(log::Connection { process: self.process.clone(), log });
        let bucket = Arc::new(bucket::Connection(self.process.clone()));
        let (voter, task) = Voter::start(configuration, log, bucket, self.directory.path());
        voter.set_skips(&self.skips, &self.unaffected);
        self.running = Some(voter);
        cluster.scheduler.spawn(Owner::Voter(index), self.span.clone(), Box::pin(async { Some(task.await) }));
    }

    fn refresh_secret(&mut self, cluster: &Cluster) {
        if self.skips.skipped != cluster.secret.skipped {
            tracing::info!(parent: &self.span, "the voter learns of {:?}", cluster.secret.skipped);
            cluster.world.lock().count("skips that a voter learns late");
        }
        self.skips.clone_from(&cluster.secret);
        self.unaffected.clone_from(&cluster.document.unaffected_by_skips);
        if let Some(voter) = &self.running {
            voter.set_skips(&self.skips, &self.unaffected);
        }
    }

    async fn trim(&self, cluster: &Cluster) {
        let Some(start) = self.running.as_ref().and_then(Voter::purge_bound) else { return };
        let previous_start = cluster.world.lock().log_start;
        let log = cluster.world.lock().log.clone();
        if start <= previous_start || log.trim(start).await.is_err() {
            return;
        }
        tracing::info!(parent: &self.span, %start, "the voter trimmed the log");
        let mut world = cluster.world.lock();
        world.count("trims by a voter");
        log::observe_trim(&mut world, start);
        for pod in &cluster.pods {
            let last_trimmed = world.models[pod.class()].before(start).last().map(|(position, _)| *position);
            let is_overtaken = pod.has_instance(|instance| {
                !instance.applied.is_empty() && instance.applied.last().copied() < last_trimmed
            });
            if is_overtaken {
                world.count("trims past a running application");
            }
        }
    }
}

/// Keeps a sidecar down for several snapshots of its peers, if any has peers. Returns when it starts again.
pub(crate) fn leave_agent_behind(cluster: &mut Cluster) -> Option<Duration> {
    let index = cluster.pods.iter().position(|pod| cluster.members(pod.class()).count() > 1)?;
    Some(stop_sidecar(cluster, index, LONG_OUTAGE))
}

/// Sometimes keeps a sidecar down while its application runs, so that a trim can overtake its journal.
fn interrupt_agent(cluster: &mut Cluster) {
    let is_due = cluster.world.lock().injects(OUTAGE_RATE);
    if !is_due {
        return;
    }
    let index = cluster.random_pod();
    let outage = Duration::from_secs(cluster.world.lock().rng.u64(OUTAGE_SECONDS));
    stop_sidecar(cluster, index, outage);
}

fn stop_sidecar(cluster: &mut Cluster, index: usize, outage: Duration) -> Duration {
    cluster.kill_sidecar(index);
    let pod = &mut cluster.pods[index];
    tracing::info!(parent: &pod.span, "the sidecar is down for {outage:?}");
    pod.starts_at = pod.starts_at.max(simulation::now() + outage);
    pod.starts_at
}
