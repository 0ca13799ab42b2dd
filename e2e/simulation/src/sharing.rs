//! Follows and checks how one agent's state becomes its class's: by a revision's origin, a first start or a resync.
//!
//! An application draws a secret when it migrates a state, and also at its start if the class shares that. The agents of
//! one activation must all have the same.

use std::time::Duration;

use decree_sidecar::simulation;
use decree_wire::position::Position;
use serde_json::Value;

use crate::instance::Instance;
use crate::scenario::{ClassId, ROLLING};
use crate::shared_states::SharingStep;
use crate::world::{Attempt, World};

/// A pod that has served for this long has had the time to reply to a resync.
const REPLY_TIME: Duration = Duration::from_secs(8);

/// Takes a note of the handover that began at `begin`.
pub(crate) fn observe(world: &mut World, begin: Position, kind: &str, fields: &Value) {
    let Some(attempt) = world.releases.attempts.get(&begin).cloned() else { return };
    let step = match (kind, &attempt.chosen) {
        ("begin", Some(_)) => SharingStep::ResyncBegin,
        ("stopped", Some(_)) => SharingStep::ResyncStopped,
        ("abort", Some(_)) => SharingStep::ResyncAbort,
        ("activate", Some(_)) => SharingStep::ResyncActivate,
        ("begin", None) if is_first_start(world) => SharingStep::FirstBegin,
        ("activate", None) if attempt.stores_origin => SharingStep::OriginActivate,
        _ => return,
    };
    if step == SharingStep::ResyncBegin && is_lone_resync(world, &attempt) {
        world.shared.lone_resyncs.insert(begin);
    }
    if kind == "activate" {
        activate(world, begin, &attempt, fields["origin"].as_u64().map(Position));
    }
    world.shared.steps.push((step, attempt.chosen.unwrap_or(attempt.agent)));
}

fn is_lone_resync(world: &World, attempt: &Attempt) -> bool {
    let mut others = world.shared.serving_since.iter().filter(|(pod, _)| **pod != attempt.agent);
    attempt.chosen.as_ref() == Some(&attempt.agent)
        && others.all(|(_, since)| simulation::now() < *since + REPLY_TIME)
}

/// Whether the class still waits for the snapshot of its first pod.
pub(crate) fn is_first_start(world: &World) -> bool {
    world.scenario.shares_first_start && world.shared.origin.is_none() && world.shared.resyncs.is_empty()
}

fn activate(world: &mut World, begin: Position, attempt: &Attempt, origin: Option<Position>) {
    world.count(match (&attempt.chosen, attempt.to) {
        (Some(_), Some(_)) => "resyncs with a release",
        (Some(_), None) if world.scenario.hands_over(ROLLING) => "resyncs in a class with handovers",
        (Some(_), None) => "resyncs in a class without handovers",
        (None, _) if is_first_start(world) => "shared first starts",
        (None, _) if attempt.is_replay() => "origins before a replay",
        (None, _) => "origins of a handover",
    });
    world.shared.origin = origin.filter(|_| attempt.stores_origin).map(|origin| (origin, begin));
    if attempt.chosen.is_some() {
        complete_resync(world, begin, attempt);
    }
    // Only one pod has migrated the state, so no other could have contradicted it.
    let origin = world.shared.exports.iter().rfind(|export| export.pod == attempt.agent);
    if attempt.stores_origin
        && attempt.to.is_some()
        && let Some(id) = origin.and_then(|export| export.defect)
    {
        world.damage[ROLLING].defects[id].is_adopted = true;
    }
}

/// A resync counts only once another pod has loaded and checked its snapshot, if another is running.
fn complete_resync(world: &mut World, begin: Position, attempt: &Attempt) {
    let Some(id) = world.shared.exports.iter().rposition(|export| export.resync == Some(begin)) else {
        return world.fail(&format!("the resync at {begin} completed without a snapshot"));
    };
    let export = world.shared.exports[id].clone();
    let needs_check = world.scenario.classes[ROLLING].has_state_check && attempt.to.is_none();
    let mut others = export.loaded_by.iter().filter(|pod| **pod != export.pod);
    let is_proven =
        export.flaw.is_none() && others.any(|pod| !needs_check || export.checked_by.contains(pod));
    if !is_proven && !world.shared.lone_resyncs.contains(&begin) {
        world.fail(&format!("the resync at {begin} completed before another pod had restored {export:?}"));
    }
    world.shared.resyncs.insert(begin, id);
    if let Some(defect) = export.defect {
        world.count("resyncs from a pod with a wrong state");
        world.damage[ROLLING].defects[defect].is_adopted = true;
    }
}

/// No Ready application has restored the snapshot of an unfinished resync, or a wrong state that its class has not adopted.
pub(crate) fn check_source(world: &mut World, pod: &str, class: ClassId, instance: &Instance) {
    let Some(export) = instance.imported.map(|id| &world.shared.exports[id]) else { return };
    if let Some(begin) = export.resync
        && !world.shared.resyncs.contains_key(&begin)
    {
        world.fail(&format!(
            "{pod} is Ready with the snapshot of the resync at {begin}, which has not completed"
        ));
    } else if export.defect.is_some_and(|id| !world.damage[class].defects[id].is_adopted) {
        world.fail(&format!("{pod} is Ready with the wrong state of {}", export.pod));
    }
}

/// Every Ready agent of an activation has the same secret.
pub(crate) fn check_secret(world: &mut World, pod: &str, activation: u32, secret: u64) {
    if *world.shared.secrets.entry(activation).or_insert(secret) != secret {
        world.fail(&format!("{pod} is Ready with another secret than activation {activation} has"));
    }
}

/// The first completed resync that the application's state does not descend from.
pub(crate) fn missed_resync(world: &World, instance: &Instance) -> Option<Position> {
    let is_kept = |begin| world.shared.lone_resyncs.contains(begin) && instance.saved_for.contains(begin);
    let mut resyncs = world.shared.resyncs.iter().filter(|(begin, _)| !is_kept(*begin));
    resyncs.find(|(_, export)| instance.imported < Some(**export)).map(|(begin, _)| *begin)
}

/// No application applies a command after a resync with its earlier state, not even the chosen one.
pub(crate) fn check_delivery(world: &mut World, pod: &str, instance: &Instance, position: Position) {
    if let Some(begin) = missed_resync(world, instance)
        && begin < position
    {
        world.fail(&format!(
            "{pod} applied position {position} with its state from before the resync at {begin}"
        ));
    }
}
