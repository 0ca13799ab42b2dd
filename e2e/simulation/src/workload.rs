//! The Deployment of the class that gets new revisions, and the administrator who changes it.

use decree_wire::heartbeat::{Heartbeat, reason};

use crate::cluster::Cluster;
use crate::handover_crashes::is_focus;
use crate::model::Revision;
use crate::pod::Pod;
use crate::scenario::{ROLLING, Rollouts};
use crate::world::HandoverStep;

/// What happens to the pods of the other revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Strategy {
    /// The active ones stay until they have handed over.
    Rolling,
    /// They shut down while the new ones start, as after an undo that counts retired pods as available.
    Overlapping,
    /// They shut down before the new ones start.
    Recreate,
    /// They vanish without a shutdown.
    Abrupt,
}

#[derive(Debug)]
pub(crate) struct Workload {
    settings: Rollouts,
    replicas: usize,
    wanted: Revision,
    previous: Revision,
    strategy: Strategy,
    /// The revision to roll out again once the active one is back.
    postponed: Option<Revision>,
}

fn pods(cluster: &Cluster) -> impl Iterator<Item = &Pod> {
    cluster.members(ROLLING)
}

fn heartbeats(cluster: &Cluster, revision: Revision) -> impl Iterator<Item = &Heartbeat> {
    let of_revision = pods(cluster).filter(move |pod| pod.revision() == revision);
    of_revision.filter_map(|pod| pod.heartbeat.as_ref()).map(|(heartbeat, _)| heartbeat)
}

fn active(cluster: &Cluster) -> Revision {
    cluster.world.lock().models[ROLLING].active()
}

impl Workload {
    /// `None` in a run without rollouts.
    pub(crate) fn new(cluster: &mut Cluster) -> Option<Self> {
        let settings = cluster.world.lock().scenario.rollouts?;
        let workload = Self {
            settings,
            replicas: pods(cluster).count(),
            wanted: Revision::default(),
            previous: Revision::default(),
            strategy: Strategy::Rolling,
            postponed: None,
        };
        workload.write_secret(cluster);
        Some(workload)
    }

    pub(crate) fn tick(&mut self, cluster: &mut Cluster) {
        let (is_claimed, has_faults) = {
            let world = cluster.world.lock();
            (world.releases.is_claimed, world.has_faults)
        };
        self.repair(cluster);
        if has_faults && is_claimed && self.postponed.is_none() {
            self.change(cluster);
        }
        if cluster.once_in(2) {
            self.write_secret(cluster);
        }
        self.scale_down(cluster);
        self.scale_up(cluster);
    }

    pub(crate) fn wanted(&self) -> Revision {
        self.wanted
    }

    /// Whether a handover to another revision is wanted.
    pub(crate) fn is_releasing(&self, cluster: &Cluster) -> bool {
        self.wanted != active(cluster) && !cluster.world.lock().scenario.are_handovers_off
    }

    /// Rolls out a revision that decides like the active one, and returns it.
    pub(crate) fn release_fix(&mut self, cluster: &Cluster) -> Revision {
        let number = cluster.world.lock().releases.revisions.len();
        let revision = Revision { number, is_broken: false, ..active(cluster) };
        cluster.world.lock().releases.revisions.push(revision);
        self.postponed = None;
        self.want(revision, Strategy::Rolling);
        revision
    }

    /// Lets a fix take over without a handover. It replays the commands of the active revision.
    pub(crate) fn replay_fix(&mut self, cluster: &mut Cluster) {
        let revision = self.release_fix(cluster);
        while let Some(index) = cluster.pods.iter().position(|pod| pod.class() == ROLLING) {
            cluster.remove_pod(index);
        }
        let mut world = cluster.world.lock();
        let first = world.models[ROLLING].active_from();
        world.models[ROLLING].activate(first, revision);
        for (_, (owner, _)) in world.releases.acknowledged.range_mut(first..) {
            *owner = revision;
        }
    }

    /// Brings the active revision back, and rolls the wanted one out again once that is ready.
    pub(crate) fn bring_back(&mut self, cluster: &Cluster) {
        cluster.world.lock().count("differing replays refused");
        self.postponed = Some(self.wanted);
        self.want(active(cluster), Strategy::Rolling);
    }

    pub(crate) fn release_gradually(&mut self, cluster: &Cluster) {
        self.want(self.release(cluster), Strategy::Rolling);
    }

    /// Replaces all pods with a new revision's at once.
    pub(crate) fn release_abruptly(&mut self, cluster: &Cluster) {
        self.want(self.release(cluster), Strategy::Abrupt);
    }

    pub(crate) fn is_finished(&self, cluster: &Cluster) -> bool {
        let world = cluster.world.lock();
        let is_claimed = world.releases.is_claimed;
        let are_handovers_on = !world.scenario.are_handovers_off;
        drop(world);
        self.postponed.is_none() && self.is_rolled_out(cluster) && are_handovers_on && is_claimed
    }

    fn is_rolled_out(&self, cluster: &Cluster) -> bool {
        self.wanted == active(cluster)
            && pods(cluster).count() == self.replicas
            && pods(cluster).all(|pod| pod.revision() == self.wanted && !pod.is_terminating())
    }

    fn want(&mut self, revision: Revision, strategy: Strategy) {
        tracing::info!(?strategy, "the administrator rolls out {revision:?}");
        self.previous = self.wanted;
        self.wanted = revision;
        self.strategy = strategy;
    }

    /// Undoes the release of a broken revision, and while the faults last, one whose replay differs.
    fn repair(&mut self, cluster: &Cluster) {
        let active = active(cluster);
        let wanted = self.wanted;
        let reports = |reason: &str| {
            heartbeats(cluster, wanted)
                .flat_map(|heartbeat| &heartbeat.troubles)
                .any(|trouble| trouble.reason == reason)
        };
        if wanted == active {
            let is_back = heartbeats(cluster, active).any(|heartbeat| heartbeat.ready);
            if let Some(revision) = self.postponed.take_if(|_| is_back) {
                self.want(revision, Strategy::Rolling);
            }
        } else if reports(reason::HISTORY_MISMATCH) && cluster.world.lock().has_faults {
            self.bring_back(cluster);
        } else if wanted.is_broken && reports(reason::HANDOVER_FAILED) && cluster.once_in(4) {
            self.want(active, Strategy::Rolling);
        }
    }

    /// Sometimes releases a revision, rolls back, or undoes the rollout in progress.
    fn change(&mut self, cluster: &Cluster) {
        let needs_fix = heartbeats(cluster, self.wanted)
            .filter_map(|heartbeat| heartbeat.poisoned)
            .any(|at| cluster.world.lock().releases.bugs.get(&at) == Some(&self.wanted));
        if needs_fix {
            self.want(self.release(cluster), Strategy::Rolling);
        } else if !self.is_rolled_out(cluster) {
            if cluster.once_in(80) {
                let is_handed_over = self.wanted == active(cluster);
                let what =
                    if is_handed_over { "undos after the handover" } else { "undos before the handover" };
                cluster.world.lock().count(what);
                self.want(
                    self.previous,
                    if cluster.once_in(2) { Strategy::Overlapping } else { Strategy::Rolling },
                );
            }
        } else if cluster.once_in(5) {
            let rolls_back = self.previous != self.wanted && cluster.once_in(3);
            let revision = if rolls_back { self.previous } else { self.release(cluster) };
            let strategy = match cluster.world.lock().rng.u8(..16) {
                0 => Strategy::Overlapping,
                1 => Strategy::Recreate,
                2 | 3 => Strategy::Abrupt,
                _ => Strategy::Rolling,
            };
            self.want(revision, strategy);
        }
    }

    fn release(&self, cluster: &Cluster) -> Revision {
        let is_broken = if is_focus(self.settings, HandoverStep::Abort) {
            !cluster.once_in(4)
        } else {
            cluster.once_in(12)
        };
        let keeps_rules = cluster.once_in(3);
        let mut world = cluster.world.lock();
        let rules = if keeps_rules { self.wanted.rules } else { world.rng.u64(..) };
        let number = world.releases.revisions.len();
        let revision = Revision { number, format: number, rules, is_broken };
        world.releases.revisions.push(revision);
        revision
    }

    /// The operator's part.
    fn write_secret(&self, cluster: &mut Cluster) {
        let rollout = &mut cluster.rollout;
        let wanted = Some(self.wanted.number.to_string());
        if rollout.wanted != wanted {
            rollout.wanted = wanted;
            rollout.timeout_ms = self.settings.timeout_ms;
            rollout.generation += 1;
            rollout.stores_origin = cluster.world.lock().scenario.shares_state;
        }
    }

    fn scale_down(&self, cluster: &mut Cluster) {
        for index in (0..cluster.pods.len()).rev() {
            let pod = &cluster.pods[index];
            let is_old = pod.class() == ROLLING && pod.revision() != self.wanted && !pod.is_terminating();
            if pod.has_terminated() || is_old && self.strategy == Strategy::Abrupt {
                cluster.remove_pod(index);
            } else if is_old
                && (self.strategy != Strategy::Rolling
                    || pod.revision() != active(cluster) && cluster.once_in(4))
            {
                cluster.terminate_pod(index);
            }
        }
    }

    fn scale_up(&self, cluster: &mut Cluster) {
        let live = pods(cluster).filter(|pod| !pod.is_terminating()).count();
        let updated =
            pods(cluster).filter(|pod| !pod.is_terminating() && pod.revision() == self.wanted).count();
        let must_wait = self.strategy == Strategy::Recreate && pods(cluster).any(Pod::is_terminating);
        if updated < self.replicas && live < self.replicas + self.settings.max_surge && !must_wait {
            cluster.add_pod(ROLLING, self.wanted);
        }
    }
}
