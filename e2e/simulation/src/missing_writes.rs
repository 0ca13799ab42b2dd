//! Checks that no pod that lacks a write speaks for its class.

use std::time::Duration;

use decree_sidecar::simulation::StoredSnapshot;

use crate::damage::Defect;
use crate::scenario::{ClassId, class_named};
use crate::world::World;

/// The failed write whose outcome the sidecar in `pod` holds, unless a resync has chosen that state.
fn failed_write<'a>(world: &'a World, class: ClassId, pod: &str) -> Option<&'a Defect> {
    let damage = &world.damage[class];
    let defect = &damage.defects[*damage.held.get(pod)?];
    (defect.is_failed_write && !defect.is_adopted).then_some(defect)
}

/// No snapshot lacks the write, even if it was taken before the report.
pub(crate) fn check_snapshot(world: &mut World, snapshot: &StoredSnapshot) {
    let StoredSnapshot { agent, position, .. } = snapshot;
    let Some(class) = class_named(&snapshot.class) else { return };
    if failed_write(world, class, agent).is_some_and(|defect| defect.wrong_from <= *position) {
        world.fail(&format!("{agent} stored the snapshot at position {position}, although it lacks a write"));
    }
}

/// Checks the events that `pod` has decided to send at `time`.
pub(crate) fn check_events(world: &mut World, class: ClassId, pod: &str, time: Duration) {
    if failed_write(world, class, pod).and_then(|defect| defect.reported_at).is_some_and(|at| at < time) {
        world.fail(&format!("{pod} sent an event, although it reports a missing write"));
    }
}
