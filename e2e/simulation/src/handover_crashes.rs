//! Crashes the parties of a handover right after one of its steps, before any other task runs.
//!
//! Few handovers would reach their last step if every step were dangerous, so each run concentrates on one.

use crate::cluster::Cluster;
use crate::operator::Operator;
use crate::pod::Pod;
use crate::scenario::{ROLLING, Rollouts};
use crate::world::{HandoverStep, TakenStep};

/// The probability that a party crashes at the run's own step, and at any other.
const FOCUSED_RATE: f64 = 0.5;
const BACKGROUND_RATE: f64 = 0.01;

#[derive(Clone, Copy, Debug)]
enum Party {
    OldSidecar,
    OldApplication,
    NewSidecar,
    NewApplication,
    Operator,
}

/// An application comes before its sidecar, whose crash may take the whole pod.
const PARTIES: [Party; 5] =
    [Party::OldApplication, Party::OldSidecar, Party::NewApplication, Party::NewSidecar, Party::Operator];

macro_rules! names {
    ($($step:literal),*) => {
        [$([
            concat!("crashes at ", $step, " of an old application"),
            concat!("crashes at ", $step, " of an old sidecar"),
            concat!("crashes at ", $step, " of a new application"),
            concat!("crashes at ", $step, " of a new sidecar"),
            concat!("crashes at ", $step, " of the operator"),
        ]),*]
    };
}

/// The names under which the crashes in handovers are counted, by step and party.
pub const HANDOVER_CRASHES: [[&str; 5]; 7] =
    names!("RollCall", "Begin", "Stopped", "Saved", "Load", "Activate", "Abort");

/// Whether the run concentrates on `step`.
pub(crate) fn is_focus(rollouts: Rollouts, step: HandoverStep) -> bool {
    rollouts.focus % HANDOVER_CRASHES.len() == step as usize
}

/// Injects the crashes for the steps that were taken since the last call.
pub(crate) fn inject(cluster: &mut Cluster, operator: &mut Operator) {
    let Some(rollouts) = cluster.world.lock().scenario.rollouts else { return };
    let steps = std::mem::take(&mut cluster.world.lock().releases.steps);
    let certain = rollouts.focus / HANDOVER_CRASHES.len() % PARTIES.len();
    for taken in steps {
        for (index, party) in PARTIES.into_iter().enumerate() {
            let name = HANDOVER_CRASHES[taken.step as usize][index];
            let is_first = !cluster.world.lock().report.counts.contains_key(name);
            let rate = match is_focus(rollouts, taken.step) {
                true if index == certain && is_first => 1.0,
                true => FOCUSED_RATE,
                false => BACKGROUND_RATE,
            };
            let is_due = cluster.world.lock().injects(rate);
            if is_due && crash(cluster, operator, party, &taken).is_some() {
                tracing::info!("{name}");
                cluster.world.lock().count(name);
            }
        }
    }
}

/// Returns `None` if that party is not running.
fn crash(cluster: &mut Cluster, operator: &mut Operator, party: Party, taken: &TakenStep) -> Option<()> {
    let is_involved = |pod: &Pod| taken.pods.iter().any(|name| name == pod.name());
    let is_new = matches!(party, Party::NewSidecar | Party::NewApplication);
    let candidates = cluster.pods.iter().enumerate().filter(|(_, pod)| {
        let is_party = if pod.revision() == taken.from { !is_new } else { is_new && is_involved(pod) };
        pod.class() == ROLLING && is_party && pod.sidecar.is_some()
    });
    let victim = candidates.max_by_key(|(_, pod)| is_involved(pod)).map(|(index, _)| index);
    match party {
        Party::Operator => operator.planner.restart(),
        Party::OldApplication | Party::NewApplication => {
            let index =
                victim.filter(|index| cluster.pods[*index].application.container.lock().running.is_some())?;
            cluster.kill_application(index);
        }
        Party::OldSidecar | Party::NewSidecar if cluster.once_in(3) => cluster.replace_pod(victim?),
        Party::OldSidecar | Party::NewSidecar => cluster.kill_sidecar(victim?),
    }
    Some(())
}
