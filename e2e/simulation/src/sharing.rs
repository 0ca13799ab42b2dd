//! Follows and checks how one agent's state becomes its class's: by a revision's origin, a first start or a resync.
//!
//! An application draws a secret when it migrates a state, and also at its start if the class shares that. The agents of
//! one activation must all have the same.

use decree_wire::position::Position;
use serde_json::Value;

use crate::scenario::ROLLING;
use crate::shared_states::{Drift, SharingStep};
use crate::world::{Attempt, World};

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
    if kind == "activate" {
        activate(world, begin, &attempt, fields["origin"].as_u64().map(Position));
    }
    world.shared.steps.push((step, attempt.chosen.unwrap_or(attempt.agent)));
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
        world.shared.resyncs.push(begin);
    }
}

/// Every Ready agent of an activation has the same secret.
pub(crate) fn check_secret(world: &mut World, pod: &str, activation: u32, secret: u64) {
    if *world.shared.secrets.entry(activation).or_insert(secret) != secret {
        world.fail(&format!("{pod} is Ready with another secret than activation {activation} has"));
    }
}

/// An application that differed from the chosen one applies no command after the resync.
pub(crate) fn check_delivery(world: &mut World, pod: &str, drift: Drift, position: Position) {
    if let Some(begin) = world.shared.resyncs.iter().find(|begin| (drift.since..position).contains(begin)) {
        world.fail(&format!(
            "{pod} applied position {position} with its state from before the resync at {begin}"
        ));
    }
}
