//! Crashes the parties of a resync, a first start or an origin right after one of its steps, before any other task runs.

use crate::cluster::Cluster;
use crate::scenario::ROLLING;
use crate::shared_states::SharingStep;
use crate::world::World;

/// The probability that a party crashes at a step.
const CRASH_RATE: f64 = 0.12;
/// The same at a last step, which few runs reach, until that party has crashed there once.
const LAST_STEP_RATE: f64 = 0.3;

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
            let Some(victim) = victim.filter(|_| is_due(&mut cluster.world.lock(), step, name)) else {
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

fn is_due(world: &mut World, step: SharingStep, name: &str) -> bool {
    let is_last =
        matches!(step, SharingStep::ResyncActivate | SharingStep::ResyncAbort | SharingStep::OriginActivate);
    if is_last && !world.report.counts.contains_key(name) {
        world.rng.f64() < LAST_STEP_RATE
    } else {
        world.injects_late(CRASH_RATE)
    }
}
