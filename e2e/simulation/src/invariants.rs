//! The checks that run after every step. Those on deliveries, responses and events are made where these occur.

use decree_sidecar::simulation::StoredSnapshot;
use decree_wire::position::Position;

use crate::pod::Pod;
use crate::scenario::{CLASSES, ROLLING, response};
use crate::world::World;
use crate::{disputes, liveness, sharing};

/// A Ready replica equals the model at its position. It may also hold later commands, each with its serial result.
///
/// An application with a defect has other results, but must have received the same commands.
pub(crate) fn check_replica(pod: &Pod) {
    let Some(sidecar) = &pod.sidecar else { return };
    let mut world = pod.application.process.world.lock();
    if world.damage[pod.class()].held.contains_key(pod.name()) {
        disputes::observe_progress(&mut world, pod.class(), pod.name(), sidecar.next_position());
    }
    let Some(next) = sidecar.serving_before() else { return };
    let container = pod.application.container.lock();
    let Some(instance) = container.running.as_ref() else { return };
    sharing::check_source(&mut world, pod.name(), pod.class(), instance);
    if world.scenario.shares_state
        && pod.class() == ROLLING
        && let Some(activation) = sidecar.activation()
    {
        sharing::check_secret(&mut world, pod.name(), activation, instance.secret);
    }
    let model = &world.models[pod.class()];
    let state = &instance.state;
    let expected = model.before(next);
    let is_serial = |(at, hash): &(Position, u64)| model.hash_at(*at) == Some(*hash);
    let is_correct = match instance.last_defect() {
        Some(_) => instance.applied.range(..next).eq(expected.iter().map(|(at, _)| at)),
        None => state.strip_prefix(expected).is_some_and(|later| later.iter().all(is_serial)),
    };
    if !is_correct {
        let positions =
            |state: &[(Position, u64)]| state.iter().map(|(position, _)| position.0).collect::<Vec<_>>();
        let state = positions(state);
        let expected = positions(expected);
        world.fail(&format!(
            "{} is Ready before position {next} with {state:?} instead of {expected:?}",
            pod.name()
        ));
    }
}

/// Only a difference is reported as one. A failed state check is none.
pub(crate) fn check_reports(pod: &Pod) {
    let mut world = pod.application.process.world.lock();
    // The log keeps the hashes of a wrong state after its repair.
    let may_have_wrong_hash = !world.damage[pod.class()].defects.is_empty();
    let is_reported =
        liveness::has_alarm(pod) || liveness::reports_replayed_state(pod) && !may_have_wrong_hash;
    if is_reported && !world.may_have_diverged(pod.class()) {
        world.fail(&format!(
            "all agents have the same state, but {} reports {:?}",
            pod.name(),
            pod.troubles()
        ));
    }
}

/// A replica that is Ready at the end of a run holds every decision that a client got, whatever the model says,
/// unless it has restored a wrong state that its class has adopted.
pub(crate) fn check_acknowledged(pod: &Pod) {
    let mut world = pod.application.process.world.lock();
    let container = pod.application.container.lock();
    if pod.class() != ROLLING
        || container.running.as_ref().is_some_and(|instance| instance.inherited.is_some())
    {
        return;
    }
    let state = container.running.as_ref().map(|instance| instance.state.as_slice()).unwrap_or_default();
    let class = &world.scenario.classes[ROLLING];
    let lost = world.releases.acknowledged.iter().find_map(|(position, (_, body))| {
        let is_kept = state.iter().any(|(at, hash)| at == position && response(class, *hash) == *body);
        (!is_kept).then_some(*position)
    });
    if let Some(position) = lost {
        world.fail(&format!("{} lacks the acknowledged decision at position {position}", pod.name()));
    }
}

/// Every class has the whole log, or an intact snapshot that the log continues and that includes no skipped command.
/// Neither may leave another revision's commands to replay.
pub(crate) fn check_rebuilds(world: &mut World) {
    if !std::mem::take(&mut world.has_lost_data) {
        return;
    }
    for (class, name) in CLASSES.iter().enumerate() {
        let active_from = world.models[class].active_from();
        let start = world.log_start.max(active_from);
        if start.0 == 0 {
            continue;
        }
        let skipped = world.models[class].skipped();
        let damaged = world.damage[class].file.as_ref();
        let is_usable = |snapshot: &&StoredSnapshot| {
            snapshot.class == *name
                && has_active_state(snapshot, world.shared.origin.filter(|_| class == ROLLING))
                && snapshot.position.next() >= start
                && skipped.iter().all(|at| *at > snapshot.position || snapshot.skipped.contains(at))
                && snapshot.objects.iter().all(|object| world.objects.contains_key(object))
        };
        let mut usable = world.snapshots.iter().filter(is_usable).peekable();
        let is_left_with_damage =
            usable.peek().is_some_and(|oldest| !skipped.is_empty() || oldest.position.next() == active_from);
        if usable.any(|snapshot| damaged.is_none_or(|file| !snapshot.objects.contains(&file.name))) {
            continue;
        }
        // Nobody can know that a file is damaged before it is read.
        match &mut world.damage[class].file {
            Some(file) if is_left_with_damage || file.is_needed => file.is_needed = true,
            _ => world.fail(&format!("class {name} cannot rebuild without the log before position {start}")),
        }
    }
}

/// At the position of a revision's own `origin`, only that snapshot has its state. No other origin has.
fn has_active_state(snapshot: &StoredSnapshot, origin: Option<(Position, Position)>) -> bool {
    let has_name = |part: &str| snapshot.objects.iter().any(|object| object.contains(part));
    match origin {
        Some((position, begin)) if position == snapshot.position => has_name(&format!(".origin-{begin}.")),
        _ => !has_name(".origin-"),
    }
}
