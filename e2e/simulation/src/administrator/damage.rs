//! The remedies for wrong states and damaged snapshots. Each waits until Decree has reported the problem.

use std::time::Duration;

use decree_sidecar::simulation;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;

use super::{ACCEPT_REPLAY, Administrator, Engine, advised};
use crate::cluster::Cluster;
use crate::instance::Instance;
use crate::pod::Pod;
use crate::scenario::{CLASSES, ClassId, ROLLING};
use crate::{liveness, resyncs};

/// How long a class gets to settle before the next remedy for `Diverged`.
const PATIENCE: Duration = Duration::from_secs(30);

/// Whether the engine has the condition `Diverged` because of `class`, or reports `WriteMissing`, which has the same
/// remedies.
fn has_diverged(engine: &Engine<'_>, class: ClassId) -> bool {
    let reasons = [reason::DISPUTED, reason::STATE_CHANGED, reason::NOT_DETERMINISTIC, reason::WRITE_MISSING];
    let is_active = |pod: &&Pod| pod.heartbeat.as_ref().is_some_and(|(heartbeat, _)| heartbeat.is_active());
    let mut active = engine.cluster.members(class).filter(is_active);
    engine.operator.planner.agents_differ(CLASSES[class])
        || active.any(|pod| reasons.iter().any(|reason| pod.reports(reason)))
}

impl Administrator {
    pub(super) fn remedy_damage(&mut self, engine: &mut Engine<'_>) {
        for class in 0..CLASSES.len() {
            self.remedy_damaged_file(engine.cluster, class);
            self.remedy_failed_check(engine.cluster, class);
            if has_diverged(engine, class) {
                self.remedy_divergence(engine, class);
            } else {
                self.diverged_since[class] = None;
            }
        }
    }

    /// `Diverged` advises a resync or deleting each wrong pod, and then a reset of the digests.
    fn remedy_divergence(&mut self, engine: &mut Engine<'_>, class: ClassId) {
        let is_releasing =
            engine.workload.as_ref().is_some_and(|workload| workload.is_releasing(engine.cluster));
        let cluster = &mut *engine.cluster;
        let is_wrong = |pod: &Pod| pod.class() == class && pod.defect().is_some();
        if cluster.pods.iter().any(is_wrong) {
            self.diverged_since[class] = None;
            let can_resync = class == ROLLING && cluster.world.lock().scenario.shares_state;
            if !(can_resync && resyncs::request(cluster, is_releasing)) {
                self.record(cluster, "remedies by deleting a diverged pod", Position(0));
                cluster.replace_pods(is_wrong);
            }
            return;
        }
        if simulation::now() < *self.diverged_since[class].get_or_insert_with(simulation::now) + PATIENCE {
            return;
        }
        self.diverged_since[class] = None;
        if have_different_states(cluster, class) {
            self.record(cluster, "remedies by deleting the pods after a wrong snapshot", Position(0));
            cluster.replace_pods(|pod| pod.class() == class);
        } else if let Some(remedy) = liveness::needs_reset(cluster, class) {
            self.record(cluster, remedy, Position(0));
            engine.operator.reset_digests(&mut cluster.world.lock(), class);
        }
    }

    /// `HistoryMismatch` advises accepting the difference, if only a wrong snapshot is left, or if the calls differ among
    /// pods. If the application has lost its state during the replay, the pod is deleted instead.
    fn remedy_failed_check(&mut self, cluster: &mut Cluster, class: ClassId) {
        let active = cluster.world.lock().models[class].active();
        let is_halted = |pod: &Pod| {
            pod.class() == class && pod.revision() == active && pod.reports(reason::HISTORY_MISMATCH)
        };
        cluster.replace_pods(|pod| is_halted(pod) && pod.defect().is_some());
        let troubles = cluster.pods.iter().filter(|pod| is_halted(pod)).flat_map(Pod::troubles);
        let Some(position) = troubles.filter_map(|trouble| advised(&trouble.message, ACCEPT_REPLAY)).max()
        else {
            return;
        };
        if cluster.document.accept_replay >= Some(position) {
            return;
        }
        if cluster.world.lock().damage[class].has_adopted_defect() {
            self.record(cluster, "remedies by accepting a wrong snapshot", Position(0));
        } else if cluster.world.lock().scenario.has_differing_calls {
            self.record(cluster, "remedies by accepting calls that differ among pods", Position(0));
        } else {
            return;
        }
        cluster.accept_replay(position);
    }

    /// `SnapshotDamaged` advises checking the storage. A class without another snapshot needs the bucket's backup.
    fn remedy_damaged_file(&mut self, cluster: &Cluster, class: ClassId) {
        if !cluster.members(class).any(|pod| pod.reports(reason::SNAPSHOT_DAMAGED)) {
            return;
        }
        let Some(file) = cluster.world.lock().damage[class].file.take_if(|file| file.is_needed) else {
            return;
        };
        self.record(cluster, "remedies by a backup of the only snapshot", Position(0));
        let mut world = cluster.world.lock();
        world.objects.remove(&format!("{}.damaged", file.name));
        world.objects.extend(file.backup);
    }
}

/// Whether only some of the serving pods have restored a wrong snapshot.
fn have_different_states(cluster: &Cluster, class: ClassId) -> bool {
    let serving = cluster.members(class).filter(|pod| pod.is_serving());
    let mut defects =
        serving.map(|pod| pod.application.container.lock().running.as_ref().and_then(Instance::last_defect));
    let first = defects.next();
    defects.any(|defect| Some(defect) != first)
}
