//! Crashes the parties of a resync, a first start or an origin right after one of its steps, before any other task runs.

use crate::cluster::Cluster;
use crate::scenario::ROLLING;

/// The probability that a party crashes at a step.
const CRASH_RATE: f64 = 0.12;

macro_rules! names {
    ($($step:literal),*) => {
        [$([
            concat!("crashes at ", $step, " of the provider's application"),
            concat!("crashes at ", $step, " of the provider's sidecar"),
            concat!("crashes at ", $step, " of another application"),
            concat!("crashes at ", $step, " of another sidecar"),
        ]),*]
    };
}

/// The names under which these crashes are counted, by step and party.
pub const SHARING_CRASHES: [[&str; 4]; 8] = names!(
    "a resync's Begin",
    "a resync's Stopped",
    "a resync's snapshot",
    "a resync's Activate",
    "a resync's Abort",
    "a first start's Begin",
    "an origin's snapshot",
    "an origin's Activate"
);

/// Injects the crashes for the steps that were taken since the last call.
pub(crate) fn inject(cluster: &mut Cluster) {
    let steps = std::mem::take(&mut cluster.world.lock().shared.steps);
    for (step, provider) in steps {
        for (party, name) in SHARING_CRASHES[step as usize].into_iter().enumerate() {
            let is_provider = party < 2;
            let victim = cluster.pods.iter().position(|pod| {
                pod.class() == ROLLING && pod.sidecar.is_some() && (pod.name() == provider) == is_provider
            });
            let Some(victim) = victim.filter(|_| cluster.world.lock().injects_late(CRASH_RATE)) else {
                continue;
            };
            tracing::info!("{name}");
            cluster.world.lock().count(name);
            if party % 2 == 0 {
                cluster.kill_application(victim);
            } else if cluster.once_in(3) {
                cluster.replace_pod(victim);
            } else {
                cluster.kill_sidecar(victim);
            }
        }
    }
}
