//! Checks that snapshots and events resume after the faults, and that no dispute outlasts its cause.
//!
//! The administrator still skips poison commands and deletes wrong pods, but does nothing about a class whose copies are
//! equal, except where [`needs_reset`] names a limit.

use decree_sidecar::log::NewEntry;
use decree_wire::command::Command;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;

use crate::cluster::Cluster;
use crate::instance::Instance;
use crate::log;
use crate::pod::Pod;
use crate::scenario::{CLASSES, ClassId};
use crate::world::World;

const COMMANDS_PER_TICK: u64 = 4;

/// Traffic that makes a snapshot due in every class.
#[derive(Debug, Default)]
pub(crate) struct Probe {
    /// The position of its first command.
    first: Option<Position>,
    commands: u64,
}

impl Probe {
    pub(crate) fn tick(&mut self, world: &mut World) {
        if self.commands > world.scenario.snapshot_every || self.class_without_snapshot(world).is_none() {
            return;
        }
        for _ in 0..COMMANDS_PER_TICK {
            self.commands += 1;
            let command = Command { id: Some(format!("probe {}", self.commands)), ..Command::default() };
            let position = log::append(world, &NewEntry::Command(command));
            self.first.get_or_insert(position);
        }
    }

    fn class_without_snapshot(&self, world: &World) -> Option<&'static str> {
        let is_new = |position| self.first.is_some_and(|first| position > first);
        CLASSES.into_iter().find(|class| {
            !world.snapshots.iter().any(|snapshot| snapshot.class == *class && is_new(snapshot.position))
        })
    }

    /// Describes what has not resumed. The run itself waits for the commands and their events.
    pub(crate) fn laggard(&self, cluster: &Cluster) -> Option<String> {
        if let Some(pod) = cluster.pods.iter().find(|pod| has_alarm(pod)) {
            return Some(format!("{} still reports {:?}", pod.name(), pod.troubles()));
        }
        let class = self.class_without_snapshot(&cluster.world.lock())?;
        let troubles: Vec<_> = cluster.pods.iter().map(|pod| (pod.name(), pod.troubles())).collect();
        Some(format!("class {class} has taken no snapshot: {troubles:?}"))
    }

    /// From now on, the past faults of a class without a damaged pod excuse no dispute.
    pub(crate) fn finish(self, cluster: &Cluster) {
        for class in 0..CLASSES.len() {
            if cluster.members(class).any(|pod| pod.has_instance(Instance::is_damaged)) {
                continue;
            }
            let mut world = cluster.world.lock();
            if world.may_have_diverged(class) {
                world.count("classes that take snapshots again after a divergence");
            }
            let damage = &mut world.damage[class];
            damage.repaired_defects = damage.defects.len();
            damage.repaired_at = self.first.unwrap_or_default();
        }
    }
}

pub(crate) fn has_alarm(pod: &Pod) -> bool {
    [reason::DISPUTED, reason::STATE_CHANGED, reason::WRITE_MISSING].iter().any(|reason| pod.reports(reason))
}

pub(crate) fn reports_replayed_state(pod: &Pod) -> bool {
    pod.troubles()
        .iter()
        .any(|trouble| trouble.reason == reason::NOT_DETERMINISTIC && is_about_state(&trouble.message))
}

fn is_about_state(message: &str) -> bool {
    message.contains("had another state")
}

/// The limit in docs/guarantees.md because of which a class with equal states needs a reset of the digests, if any.
pub(crate) fn needs_reset(cluster: &Cluster, class: ClassId) -> Option<&'static str> {
    let pods: Vec<_> = cluster.members(class).filter(|pod| pod.is_serving()).collect();
    let has_other_responses = |pod: &&Pod| {
        let mut reports = pod.troubles().iter().filter(|trouble| trouble.reason == reason::NOT_DETERMINISTIC);
        reports.any(|trouble| !is_about_state(&trouble.message))
    };
    let digest = |pod: &Pod| pod.sidecar.as_ref()?.replica().progress().borrow().digest.clone();
    let digests: Vec<_> = pods.iter().filter_map(|pod| digest(pod)).collect();
    let differ =
        digests.windows(2).any(|pair| pair[0].position == pair[1].position && pair[0].hash != pair[1].hash);
    if !pods.is_empty() && pods.iter().all(has_other_responses) {
        Some("remedies by a reset, because every pod's replay gave other responses")
    } else if !cluster.world.lock().may_have_diverged(class) {
        None
    } else if differ {
        Some("remedies by a reset, because the digests differ")
    } else {
        matches!(pods[..], [only] if only.reports(reason::DISPUTED))
            .then_some("remedies by a reset, because the only pod is disputed")
    }
}
