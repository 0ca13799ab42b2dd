//! The administrator's requests for a resync. Any pod may be chosen, including one whose state is wrong.

use decree_sidecar::simulation;
use decree_wire::resync::{Resync, ResyncFailure};
use decree_wire::rollout::StateSharing;

use crate::cluster::Cluster;
use crate::instance::Instance;
use crate::pod::Pod;
use crate::scenario::{CLASSES, ROLLING};

/// While the faults last, requests resyncs without waiting for advice. `is_releasing` says that a rollout is pending.
pub(crate) fn tick(cluster: &mut Cluster, is_releasing: bool) {
    if !cluster.world.lock().scenario.shares_state {
        return;
    }
    note_serving_pods(cluster);
    let is_damaged = cluster.members(ROLLING).any(|pod| pod.has_instance(Instance::is_damaged));
    let has_faults = cluster.world.lock().has_faults;
    if has_faults && is_damaged && cluster.once_in(8) {
        request(cluster, is_releasing);
    } else if cluster.once_in(20) && last_request(cluster).is_some() && !is_pending(cluster, is_releasing) {
        // `ResyncRefused` advises this.
        configure(cluster).resync = None;
    }
}

fn note_serving_pods(cluster: &Cluster) {
    let serving = cluster.members(ROLLING).filter(|pod| pod.is_serving() && !pod.is_terminating());
    let names: Vec<_> = serving.map(Pod::name).collect();
    let since = &mut cluster.world.lock().shared.serving_since;
    since.retain(|pod, _| names.contains(&pod.as_str()));
    for name in names {
        since.entry(name.into()).or_insert_with(simulation::now);
    }
}

/// Makes a request, unless the last one can still take effect. Returns `false` if there is no pod to choose, or the last
/// one has refused.
pub(crate) fn request(cluster: &mut Cluster, is_releasing: bool) -> bool {
    if is_pending(cluster, is_releasing) {
        return true;
    }
    if let Some(aborts) = failure(cluster).map(|failure| failure.count) {
        cluster.world.lock().count(if aborts == 0 { "resyncs refused" } else { "resyncs aborted" });
        configure(cluster).resync = None;
        return aborts > 0;
    }
    let with_release = is_releasing && !cluster.once_in(3);
    let serving = cluster.members(ROLLING).filter(|pod| pod.is_serving());
    let candidates: Vec<_> = serving.filter_map(|pod| request_for(pod, with_release)).collect();
    let Some(chosen) = cluster.world.lock().rng.choice(candidates) else { return false };
    // A pod that has not seen the withdrawal would take this for the request that has failed.
    if !cluster.pods.iter().all(|pod| pod.name() != chosen.pod || pod.document == cluster.document) {
        return true;
    }
    tracing::info!("the administrator requests the resync {chosen}");
    configure(cluster).resync = Some(chosen);
    true
}

fn last_request(cluster: &Cluster) -> Option<&Resync> {
    cluster.document.state_sharing.get(CLASSES[ROLLING])?.resync.as_ref()
}

/// The pod that still has the state which the last request names.
fn chosen_pod(cluster: &Cluster) -> Option<&Pod> {
    let last = last_request(cluster)?;
    cluster.members(ROLLING).find(|pod| request_for(pod, last.with_release).as_ref() == Some(last))
}

fn is_pending(cluster: &Cluster, is_releasing: bool) -> bool {
    last_request(cluster).is_some_and(|last| is_releasing || !last.with_release)
        && chosen_pod(cluster).is_some()
        && failure(cluster).is_none()
}

/// Why the chosen pod makes no further attempt. Only a release repeats an aborted one.
fn failure(cluster: &Cluster) -> Option<&ResyncFailure> {
    let (heartbeat, _) = chosen_pod(cluster)?.heartbeat.as_ref()?;
    let failure = heartbeat.rollout.as_ref()?.resync_failure.as_ref()?;
    let is_final = failure.count == 0 || !failure.request.with_release;
    (is_final && Some(&failure.request) == last_request(cluster)).then_some(failure)
}

/// The request that chooses `pod`, unless it is not active.
fn request_for(pod: &Pod, with_release: bool) -> Option<Resync> {
    if pod.is_terminating() {
        return None;
    }
    let sidecar = pod.sidecar.as_ref()?;
    let request = Resync {
        pod: pod.name().into(),
        uid: pod.name().into(),
        instance: sidecar.instance_tag()?,
        activation: sidecar.activation()?,
        with_release,
    };
    Some(request)
}

/// The class's entry in the engine's Secret.
pub(crate) fn configure(cluster: &mut Cluster) -> &mut StateSharing {
    let sharing = cluster.document.state_sharing.entry(CLASSES[ROLLING].into()).or_default();
    sharing.first_start = cluster.world.lock().scenario.shares_first_start;
    sharing.timeout_ms = 30_000;
    sharing
}
