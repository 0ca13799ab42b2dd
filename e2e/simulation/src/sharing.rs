//! The runs in which one agent's state becomes its class's: by a revision's origin, a shared first start or a resync.
//!
//! An application draws a secret when it migrates a state, and also at its start if the class shares that. The agents of
//! one activation must all have the same. A divergence gives every application but one other rules. The model follows
//! that one, so the administrator chooses it.

use std::collections::{BTreeMap, BTreeSet};

use decree_wire::heartbeat::Heartbeat;
use decree_wire::position::Position;
use decree_wire::resync::Resync;
use decree_wire::rollout::StateSharing;
use serde_json::Value;

use crate::application::Instance;
use crate::cluster::Cluster;
use crate::pod::Pod;
use crate::scenario::{CLASSES, ROLLING};
use crate::sharing_crashes::SharingStep;
use crate::world::{Attempt, World};

/// The probability of a divergence in a tick, unless there is one.
const DIVERGENCE_RATE: f64 = 0.06;

/// What the log and the applications have shown so far.
#[derive(Debug, Default)]
pub(crate) struct SharedStates {
    /// The secret of the first agent that was seen Ready in each activation.
    secrets: BTreeMap<u32, u64>,
    /// The active revision's own origin: its position, and the `Begin` entry of its handover.
    pub(crate) origin: Option<(Position, Position)>,
    /// The `Begin` entry of each completed resync.
    resyncs: Vec<Position>,
    /// The pods that have ever diverged. A sidecar keeps its pending events until it notices a restart.
    pub(crate) diverged: BTreeSet<String>,
    /// The position of the last entry.
    pub(crate) last: Position,
    /// How many crashes may still follow a step after the other faults have ended.
    pub(crate) late_crashes: u32,
    /// The steps since the last opportunity for a crash, each with the pod that provides the state.
    pub(crate) steps: Vec<(SharingStep, String)>,
}

/// How an application has diverged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Drift {
    /// Changes its rules.
    pub(crate) bits: u64,
    /// The log's last position at that time.
    since: Position,
}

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
pub(crate) fn check_secret(world: &mut World, pod: &Pod, instance: &Instance) {
    let Some(activation) = pod.sidecar.as_ref().and_then(|sidecar| sidecar.activation()) else { return };
    if *world.shared.secrets.entry(activation).or_insert(instance.secret) != instance.secret {
        world.fail(&format!("{} is Ready with another secret than activation {activation} has", pod.name()));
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

fn members(cluster: &Cluster) -> impl Iterator<Item = &Pod> {
    cluster.pods.iter().filter(|pod| pod.class() == ROLLING)
}

fn has_drifted(pod: &Pod) -> bool {
    pod.application.container.lock().running.as_ref().is_some_and(|instance| instance.drift.is_some())
}

/// Names a pod that has diverged, if any is left.
pub(crate) fn diverged(cluster: &Cluster) -> Option<&str> {
    members(cluster).find(|pod| has_drifted(pod)).map(Pod::name)
}

/// Injects divergences, and plays the administrator who repairs them. `is_releasing` says that a rollout is pending.
pub(crate) fn tick(cluster: &mut Cluster, is_releasing: bool) {
    if !cluster.world.lock().scenario.shares_state {
        return;
    }
    let drifted: Vec<_> =
        members(cluster).filter(|pod| has_drifted(pod)).map(|pod| pod.name().to_owned()).collect();
    cluster.world.lock().damaged_pods.retain(|pod| drifted.contains(pod));
    if drifted.is_empty() {
        if cluster.world.lock().injects(DIVERGENCE_RATE) {
            diverge(cluster);
        }
        if cluster.once_in(20) {
            withdraw_outdated(cluster);
        }
    } else if cluster.once_in(6) {
        repair(cluster, is_releasing);
    }
}

fn is_serving(pod: &Pod) -> bool {
    pod.sidecar
        .as_ref()
        .is_some_and(|sidecar| sidecar.serving_before().is_some() && sidecar.activation().is_some())
}

/// Removes a request whose state is gone, as `ResyncRefused` advises.
fn withdraw_outdated(cluster: &mut Cluster) {
    let last = last_request(cluster);
    if last.is_some_and(|last| {
        members(cluster).all(|pod| request(pod, last.with_release).as_ref() != Some(last))
    }) {
        configure(cluster).resync = None;
    }
}

fn last_request(cluster: &Cluster) -> Option<&Resync> {
    cluster.extensions.state_sharing.get(CLASSES[ROLLING])?.resync.as_ref()
}

/// The request that chooses `pod`, unless it has diverged or is not active.
fn request(pod: &Pod, with_release: bool) -> Option<Resync> {
    let sidecar = pod.sidecar.as_ref().filter(|_| !has_drifted(pod) && !pod.is_terminating())?;
    let mut request = Resync::default();
    request.pod = pod.name().into();
    request.uid = pod.name().into();
    request.instance = sidecar.instance_tag()?;
    request.activation = sidecar.activation()?;
    request.with_release = with_release;
    Some(request)
}

/// Makes all serving applications but one diverge.
pub(crate) fn diverge(cluster: &Cluster) {
    let mut serving: Vec<_> = members(cluster).filter(|pod| is_serving(pod)).collect();
    let mut world = cluster.world.lock();
    // Only a pod that is still there can be chosen.
    if serving.len() < 2
        || world.releases.attempts.values().any(|attempt| !attempt.has_ended && attempt.chosen.is_some())
    {
        return;
    }
    serving.remove(world.rng.usize(..serving.len()));
    for pod in serving {
        let Some(instance) = &mut pod.application.container.lock().running else { continue };
        tracing::info!(parent: &pod.span, "the application diverges");
        instance.drift = Some(Drift { bits: world.rng.u64(1..), since: world.shared.last });
        instance.is_excused = true;
        world.damaged_pods.insert(pod.name().into());
        world.shared.diverged.insert(pod.name().into());
    }
    world.damage[ROLLING].has_lost_state = true;
    world.count("divergences without a majority");
}

/// A pod cannot be chosen if it is blocked, or if its sidecar has restarted and lacks the pending events.
fn prevents_resync(heartbeat: &Heartbeat) -> bool {
    let failure = heartbeat.rollout.as_ref().and_then(|report| report.resync_failure.as_ref());
    let waits_for_events =
        |why: &str| why.contains("not emitted yet") || why.contains("still in step Saving");
    heartbeat.poisoned.is_some() || failure.is_some_and(|last| last.count > 2 && waits_for_events(&last.why))
}

/// Makes a request, unless the last one can still take effect.
fn repair(cluster: &mut Cluster, is_releasing: bool) {
    let mut heartbeats =
        members(cluster).filter_map(|pod| pod.heartbeat.as_ref()).map(|(heartbeat, _)| heartbeat);
    if heartbeats.any(prevents_resync) && !cluster.world.lock().has_faults {
        // The model cannot follow the choice of another pod.
        return cluster.replace_pods(has_drifted);
    }
    if let Some(last) = last_request(cluster)
        && (is_releasing || !last.with_release)
        && members(cluster).any(|pod| request(pod, last.with_release).as_ref() == Some(last))
    {
        return;
    }
    let with_release = is_releasing && !cluster.once_in(3);
    let new = members(cluster).filter(|pod| is_serving(pod)).find_map(|pod| request(pod, with_release));
    if let Some(new) = new {
        tracing::info!("the administrator requests the resync {new}");
        configure(cluster).resync = Some(new);
    }
}

/// The class's entry in the engine's Secret.
pub(crate) fn configure(cluster: &mut Cluster) -> &mut StateSharing {
    let sharing = cluster.extensions.state_sharing.entry(CLASSES[ROLLING].into()).or_default();
    sharing.first_start = cluster.world.lock().scenario.shares_first_start;
    sharing.timeout_ms = 30_000;
    sharing
}
