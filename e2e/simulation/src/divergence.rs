//! Makes a class diverge, and plays the administrator who resyncs it.
//!
//! A divergence gives every application but one other rules. The model follows that one, so the administrator chooses it.

use decree_wire::heartbeat::Heartbeat;
use decree_wire::resync::Resync;
use decree_wire::rollout::StateSharing;

use crate::cluster::Cluster;
use crate::pod::Pod;
use crate::scenario::{CLASSES, ROLLING};
use crate::shared_states::Drift;

/// The probability of a divergence in a tick, unless there is one.
const DIVERGENCE_RATE: f64 = 0.06;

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
    let is_unfit =
        |pod: &Pod| pod.heartbeat.as_ref().is_some_and(|(heartbeat, _)| prevents_resync(heartbeat));
    if members(cluster).any(is_unfit) && !cluster.world.lock().has_faults {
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
