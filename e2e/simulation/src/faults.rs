//! The faults that strike between two steps. Crashes at an effect and failed deliveries are injected where they occur.

use std::time::Duration;

use decree_sidecar::simulation;

use crate::cluster::Cluster;
use crate::operator::Operator;
use crate::scenario::CLASSES;

#[derive(Debug, Default)]
pub(crate) struct Faults {
    is_log_down: bool,
    pub(crate) are_events_down: bool,
}

impl Faults {
    pub(crate) fn tick(&mut self, cluster: &mut Cluster, operator: &mut Operator) {
        let index = cluster.random_pod();
        let ends_outages = cluster.once_in(8);
        let fault = {
            let mut world = cluster.world.lock();
            if ends_outages || !world.has_faults {
                self.are_events_down = false;
                world.is_bucket_down = false;
                if std::mem::take(&mut self.is_log_down) {
                    world.log.set_unavailable(false);
                }
            }
            let rate = world.scenario.fault_rate;
            world.injects(rate).then(|| world.rng.u8(..17))
        };
        match fault {
            None => {}
            Some(0..2) => {
                tracing::info!(parent: &cluster.pods[index].span, "the sidecar is killed");
                cluster.kill_sidecar(index);
            }
            Some(2..4) => cluster.kill_application(index),
            Some(4..6) => cluster.replace_pod(index),
            // An agent that votes alone cannot notice a loss of state, and the events must match the model exactly.
            Some(6..8) if cluster.world.lock().scenario.has_subscriptions() => cluster.kill_sidecar(index),
            Some(6..8) if cluster.world.lock().scenario.shares_state => cluster.kill_application(index),
            Some(6..8) => lose_state(cluster, index),
            Some(8) => damage_snapshot(cluster, index),
            Some(9) => {
                for index in 0..cluster.pods.len() {
                    cluster.replace_pod(index);
                }
            }
            Some(10) => {
                for index in 0..cluster.pods.len() {
                    cluster.kill_sidecar(index);
                }
            }
            Some(11) => operator.planner.restart(),
            Some(12) => cluster.world.lock().is_bucket_down = true,
            Some(13) => self.are_events_down = true,
            Some(14..16) => {
                let mut world = cluster.world.lock();
                world.upstream_outage_end = simulation::now() + Duration::from_secs(world.rng.u64(2..30));
            }
            Some(_) => {
                self.is_log_down = true;
                cluster.world.lock().log.set_unavailable(true);
            }
        }
    }
}

/// Empties an application without a restart that the sidecar could see, as when a pre-fork server replaces a worker.
/// It happens once to a class, because a damaged majority cannot be told from a correct one.
fn lose_state(cluster: &Cluster, index: usize) {
    let mut world = cluster.world.lock();
    let pod = &cluster.pods[index];
    if let Some(instance) = &mut pod.application.container.lock().running
        && !std::mem::replace(&mut world.damage[pod.class()].has_lost_state, true)
    {
        tracing::info!(parent: &pod.span, "the application silently loses its state");
        instance.state = Vec::new();
        instance.is_excused = true;
        world.damaged_pods.insert(pod.name().into());
        world.count("silent losses of state");
    }
}

/// Changes a byte in one file of the pod's class. It happens once to a class, which is what its snapshots tolerate.
fn damage_snapshot(cluster: &Cluster, index: usize) {
    let world = &mut *cluster.world.lock();
    let class = cluster.pods[index].class();
    let snapshot = world
        .snapshots
        .iter()
        .rev()
        .filter(|snapshot| snapshot.class == CLASSES[class])
        .nth(world.rng.usize(..2));
    let Some(name) = snapshot.and_then(|snapshot| world.rng.choice(&snapshot.objects)).cloned() else {
        return;
    };
    if world.damage[class].file.is_some() {
        return;
    }
    let Some(content) = world.objects.get_mut(&name) else { return };
    tracing::info!(name, "a snapshot file is damaged");
    let mut bytes = content.to_vec();
    bytes[content.len() / 2] ^= 1;
    *content = bytes.into();
    world.damage[class].file = Some(name);
    world.has_lost_data = true;
    world.count("snapshot files damaged");
}
