//! Makes applications differ from their class, and then leaves a disputed one without its peers.

use std::time::Duration;

use decree_sidecar::simulation;

use crate::cluster::Cluster;
use crate::instance::Instance;
use crate::pod::Pod;
use crate::scenario::ROLLING;

/// The probability of a divergence without a majority in a tick, unless there is one.
const DIVERGENCE_RATE: f64 = 0.04;
/// The probability in a tick that the peers of a disputed pod go away.
const ISOLATION_RATE: f64 = 0.08;

pub(crate) fn tick(cluster: &mut Cluster) {
    let (diverges, loses_state, isolates) = {
        let mut world = cluster.world.lock();
        let loss_rate = world.scenario.state_loss_rate;
        let diverges = world.scenario.shares_state && world.injects(DIVERGENCE_RATE);
        (diverges, world.injects(loss_rate), world.injects(ISOLATION_RATE))
    };
    if diverges {
        diverge(cluster);
    }
    if loses_state {
        lose_state(cluster, cluster.random_pod());
    }
    if isolates && let Some(index) = cluster.pods.iter().position(is_disputed) {
        isolate(cluster, index);
    }
}

/// Empties an application without a restart that the sidecar could see, as when a pre-fork server replaces a worker.
/// It spares a class that has a damaged pod, because two that agree cannot be told from a correct majority.
pub(crate) fn lose_state(cluster: &Cluster, index: usize) {
    let pod = &cluster.pods[index];
    if cluster.members(pod.class()).any(|pod| pod.has_instance(Instance::is_damaged)) {
        return;
    }
    let mut world = cluster.world.lock();
    let Some(instance) = &mut pod.application.container.lock().running else { return };
    let Some((last, _)) = std::mem::take(&mut instance.state).pop() else { return };
    tracing::info!(parent: &pod.span, "the application silently loses its state");
    instance.defect = Some(world.damage[pod.class()].add_defect(pod.name(), last));
    world.count("silent losses of state");
    let scenario = &world.scenario;
    let features = [
        scenario.has_subscriptions(),
        scenario.hands_over(pod.class()),
        scenario.shares_state && pod.class() == ROLLING,
    ];
    let Some(size) = scenario.classes[pod.class()].agents.checked_sub(2) else { return };
    for (names, is_used) in STATE_LOSSES.into_iter().zip(features) {
        if is_used {
            world.count(names[size]);
        }
    }
}

/// The names under which losses of state are also counted, by feature and size of the class.
pub const STATE_LOSSES: [[&str; 2]; 3] = [
    ["losses of state among two with subscriptions", "losses of state among three with subscriptions"],
    ["losses of state among two with handovers", "losses of state among three with handovers"],
    ["losses of state among two with resyncs", "losses of state among three with resyncs"],
];

/// Gives all serving applications but one their own rules.
pub(crate) fn diverge(cluster: &Cluster) {
    let mut serving: Vec<_> = cluster.members(ROLLING).filter(|pod| pod.is_serving()).collect();
    if serving.len() < 2 || serving.iter().any(|pod| pod.has_instance(Instance::is_damaged)) {
        return;
    }
    let mut world = cluster.world.lock();
    serving.remove(world.rng.usize(..serving.len()));
    for pod in serving {
        let Some(instance) = &mut pod.application.container.lock().running else { continue };
        tracing::info!(parent: &pod.span, "the application diverges");
        instance.drift = world.rng.u64(1..);
    }
    world.count("divergences without a majority");
}

fn is_disputed(pod: &Pod) -> bool {
    pod.defect().is_some_and(|defect| !defect.could_speak_at(simulation::now()))
}

/// Restarts the other pods of a revision slowly, and sometimes the remaining pod's sidecar too.
pub(crate) fn isolate(cluster: &mut Cluster, index: usize) {
    let class = cluster.pods[index].class();
    let revision = cluster.pods[index].revision();
    let outage = Duration::from_secs(cluster.world.lock().rng.u64(3..25));
    cluster.world.lock().count("disputed pods left alone");
    for other in (0..cluster.pods.len()).filter(|other| *other != index) {
        let pod = &cluster.pods[other];
        if pod.class() != class || pod.revision() != revision || simulation::now() < pod.starts_at {
            continue;
        }
        if cluster.once_in(3) {
            cluster.kill_application(other);
        } else {
            cluster.replace_pod(other);
        }
        cluster.pods[other].starts_at = simulation::now() + outage;
    }
    if cluster.once_in(3) {
        tracing::info!(parent: &cluster.pods[index].span, "the sidecar is killed");
        cluster.world.lock().count("restarts of a disputed pod's sidecar");
        cluster.kill_sidecar(index);
    }
}
