//! Code that changes without a new revision, as with a mutable tag or a Secret that is edited in place.
//!
//! **A pod never serves after it has replayed a command with another response than two pods gave.** The original code must
//! then serve again, without any acceptance.

use std::time::Duration;

use decree_sidecar::log::NewEntry;
use decree_wire::command::Command;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;

use crate::cluster::Cluster;
use crate::log;
use crate::pod::Pod;
use crate::scenario::{CLASSES, ClassId, Level};
use crate::world::World;

const COMMANDS: u32 = 3;
/// Long enough for a history record, and for another agent's agreement with it.
pub(crate) const AGREEMENT_TIME: Duration = Duration::from_secs(8);
/// How long the edited pods run.
pub(crate) const REPLAY_TIME: Duration = Duration::from_secs(20);

/// A class whose pods have equal digests, in a log with the guarantee.
pub(crate) fn choose_class(cluster: &Cluster) -> Option<ClassId> {
    let mut world = cluster.world.lock();
    if world.scenario.level != Level::Newest || cluster.document.accept_replay.is_some() {
        return None;
    }
    let is_fit = |class: &ClassId| {
        world.scenario.classes[*class].agents > 1 && !world.damage[*class].has_adopted_defect()
    };
    let classes: Vec<ClassId> = (0..CLASSES.len()).filter(is_fit).collect();
    world.rng.choice(classes)
}

pub(crate) fn append_commands(world: &mut World) -> Vec<Position> {
    // These commands have new events.
    for feed in world.feeds.values_mut() {
        feed.is_settled = false;
    }
    let command = |number| Command { id: Some(format!("before the edit {number}")), ..Command::default() };
    (0..COMMANDS).map(|number| log::append(world, &NewEntry::Command(command(number)))).collect()
}

/// Replaces one pod of the class, or all of them, with edited ones.
pub(crate) fn edit(cluster: &mut Cluster, class: ClassId) {
    let count = if cluster.once_in(2) { 1 } else { usize::MAX };
    let members = (0..cluster.pods.len()).filter(|index| cluster.pods[*index].class() == class);
    let members: Vec<usize> = members.take(count).collect();
    for index in members {
        cluster.replace_pod(index);
        let pod = &cluster.pods[index];
        tracing::info!(parent: &pod.span, "the pod has edited code");
        // No two pods get the same edit, because the other checks rely on defects being unique.
        pod.application.container.lock().edit = cluster.world.lock().rng.u64(1..);
    }
}

fn is_edited(pod: &Pod) -> bool {
    pod.application.container.lock().edit != 0
}

/// `commands` are those to which every pod of the class has responded before the edit.
pub(crate) fn check(cluster: &Cluster, commands: &[Position]) {
    for pod in cluster.pods.iter().filter(|pod| is_edited(pod) && pod.is_serving()) {
        let Some(defect) = pod.defect() else { continue };
        let mut world = cluster.world.lock();
        let differs = |position: &&Position| {
            **position >= defect.wrong_from
                && world.scenario.classes[pod.class()].digest_covers_state_at(**position)
                && pod.has_instance(|instance| instance.applied.contains(*position))
        };
        if let Some(position) = commands.iter().find(differs) {
            world.fail(&format!(
                "{} serves, although its edited code replayed position {position}",
                pod.name()
            ));
        }
    }
}

pub(crate) fn undo(cluster: &mut Cluster) {
    if cluster.pods.iter().any(|pod| is_edited(pod) && pod.reports(reason::HISTORY_MISMATCH)) {
        cluster.world.lock().count("edits that halt a replay");
    }
    cluster.replace_pods(is_edited);
}
