//! The faults that strike between two steps. Crashes at an effect and failed deliveries are injected where they occur.

use std::time::Duration;

use decree_sidecar::simulation::{self, RecordedUpstreams};

use crate::cluster::Cluster;
use crate::damage::DamagedFile;
use crate::divergence;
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
        stop_sidecars(cluster, index);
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
            world.injects(rate).then(|| world.rng.u8(..19))
        };
        match fault {
            None => {}
            Some(0..2) => {
                tracing::info!(parent: &cluster.pods[index].span, "the sidecar is killed");
                cluster.kill_sidecar(index);
            }
            Some(2..4) => cluster.kill_application(index),
            Some(4..6) => cluster.replace_pod(index),
            Some(6..8) => divergence::lose_state(cluster, index),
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
            Some(16..18) => break_state_check(cluster, index),
            Some(_) => {
                self.is_log_down = true;
                cluster.world.lock().log.set_unavailable(true);
            }
        }
    }
}

/// Sometimes lets the sidecar at `index` reach the end of its grace period. It cuts its calls, and exits a moment later.
fn stop_sidecars(cluster: &mut Cluster, index: usize) {
    if !cluster.world.lock().scenario.has_streams {
        return;
    }
    let now = simulation::now();
    let pod = &mut cluster.pods[index];
    if pod.sidecar.is_some() && pod.exits_at.is_none() && cluster.world.lock().injects(0.02) {
        tracing::info!(parent: &pod.span, "the sidecar stops");
        cluster.world.lock().count("sidecars that cut their calls");
        pod.application.upstreams.lock().iter().for_each(RecordedUpstreams::close);
        pod.exits_at = Some(now + Duration::from_secs(2));
    }
    for index in 0..cluster.pods.len() {
        if cluster.pods[index].exits_at.take_if(|exit| *exit <= now).is_some() {
            cluster.kill_sidecar(index);
        }
    }
}

/// Makes the state check fail for a while, in one pod or in its whole class.
fn break_state_check(cluster: &Cluster, index: usize) {
    let victim = &cluster.pods[index];
    let is_everywhere = cluster.once_in(3);
    let end = simulation::now() + Duration::from_secs(cluster.world.lock().rng.u64(2..20));
    for pod in cluster.members(victim.class()).filter(|pod| is_everywhere || pod.name() == victim.name()) {
        tracing::info!(parent: &pod.span, "the state check fails until {end:?}");
        pod.application.container.lock().check_outage_end = end;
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
    // After a crash, a manifest can be stored again with other parts.
    let versions = world.snapshots.iter().filter(|other| {
        snapshot.is_some_and(|snapshot| other.class == snapshot.class && other.position == snapshot.position)
            && other.objects.contains(&name)
    });
    let files = versions.flat_map(|snapshot| &snapshot.objects);
    let backup = files.filter_map(|file| Some((file.clone(), world.objects.get(file)?.clone()))).collect();
    let Some(content) = world.objects.get_mut(&name) else { return };
    tracing::info!(name, "a snapshot file is damaged");
    let mut bytes = content.to_vec();
    bytes[content.len() / 2] ^= 1;
    *content = bytes.into();
    world.damage[class].file = Some(DamagedFile { name, backup, is_needed: false });
    world.has_lost_data = true;
    world.count("snapshot files damaged");
}
