//! Makes applications fail a write that another pod acknowledges.

use decree_sidecar::log::NewEntry;
use decree_sidecar::simulation;
use decree_wire::command::Command;
use decree_wire::heartbeat::reason;

use crate::cluster::Cluster;
use crate::pod::Pod;
use crate::scenario::ROLLING;
use crate::{clients, divergence, log};

/// The pods that are to fail a write, one after the other: one of the serving pods, or all.
pub(crate) fn choose_victims(cluster: &Cluster) -> Vec<String> {
    let serving = cluster.members(ROLLING).filter(|pod| pod.is_serving());
    let mut names: Vec<String> = serving.map(|pod| pod.name().into()).collect();
    cluster.world.lock().rng.shuffle(&mut names);
    if !cluster.once_in(3) {
        names.truncate(1);
    }
    names
}

/// Proposes a command that fails in `victim`, with a client at another pod.
pub(crate) fn inject(cluster: &mut Cluster, victim: &str) {
    let find = |is_victim| {
        let is_wanted = |pod: &Pod| pod.class() == ROLLING && (pod.name() == victim) == is_victim;
        cluster.pods.iter().position(|pod| is_wanted(pod) && pod.is_serving())
    };
    let Some((failing, responding)) = find(true).zip(find(false)) else { return };
    let command = Command { id: Some(format!("fails in {victim}")), ..Command::default() };
    let position = log::append(&mut cluster.world.lock(), &NewEntry::Command(command));
    if let Some(instance) = &mut cluster.pods[failing].application.container.lock().running {
        instance.fails_at = Some(position);
    }
    clients::await_response(cluster, responding, position);
}

/// Notes which pods report their missing write.
pub(crate) fn tick(cluster: &Cluster) {
    for pod in cluster.members(ROLLING) {
        let mut world = cluster.world.lock();
        if pod.troubles().iter().any(|trouble| trouble.message.contains("succeeded in another pod")) {
            world.count("ticks after a snapshot was withheld before the report of a missing write");
        }
        let damage = &mut world.damage[ROLLING];
        if pod.reports(reason::WRITE_MISSING)
            && let Some(&id) = damage.held.get(pod.name())
        {
            damage.defects[id].reported_at.get_or_insert_with(simulation::now);
        }
    }
}

/// Strikes a pod that reports a missing write with a fault that must not let it speak again.
pub(crate) fn disturb(cluster: &mut Cluster) {
    let is_reporting = |pod: &Pod| pod.reports(reason::WRITE_MISSING) && pod.is_serving();
    let Some(index) = cluster.pods.iter().position(is_reporting) else { return };
    if cluster.members(ROLLING).all(|pod| pod.reports(reason::WRITE_MISSING)) {
        cluster.world.lock().count("classes in which every pod lacks a write");
    }
    let choice = cluster.world.lock().rng.u8(..5);
    match choice {
        0 => {
            cluster.world.lock().count("sidecar restarts with a missing write");
            cluster.kill_sidecar(index);
        }
        1 => {
            cluster.world.lock().count("damaged journals with a missing write");
            cluster.kill_sidecar(index);
            cluster.pods[index].damage_journal();
        }
        2 => divergence::isolate(cluster, index),
        _ => {}
    }
}
