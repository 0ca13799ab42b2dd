//! Clients that propose commands, retry or cancel some of them, and check the responses.

use decree_sidecar::log::NewEntry;
use decree_sidecar::replica::Resolution;
use decree_sidecar::simulation::{self, Sidecar};
use decree_wire::command::{Command, Identity, engine_source};
use decree_wire::position::Position;
use tokio::time::sleep;

use crate::application::{KILL, REJECT};
use crate::cluster::Cluster;
use crate::model::KEY_ATTRIBUTE;
use crate::scenario::{CLASSES, Level, ROLLING, Scenario, response};
use crate::scheduler::Owner;
use crate::world::World;
use crate::{cancellations, handovers, log, subscriptions, turns};

#[derive(Debug, Default)]
pub(crate) struct Clients {
    proposed: Vec<Command>,
}

impl Clients {
    pub(crate) fn tick(&mut self, cluster: &mut Cluster) {
        let burst = if cluster.once_in(8) { 6 } else { usize::from(!cluster.once_in(3)) };
        for _ in 0..burst {
            let has_reads = cluster.world.lock().scenario.has_reads;
            let proposer = has_reads.then(|| cluster.random_pod());
            let position = self.propose(cluster, proposer);
            if let Some(proposer) = proposer {
                acknowledge(cluster, proposer, position);
            }
            let is_cancelable = {
                let world = cluster.world.lock();
                world.scenario.has_cancellations && turns::is_turn(&world, position)
            };
            if is_cancelable
                && cluster.once_in(3)
                && let Some(id) = self.proposed.last().and_then(|command| command.id.clone())
            {
                cancel(cluster, id);
            }
            let chosen = cluster.random_pod();
            for index in 0..cluster.pods.len() {
                // Every revision gets the chance to acknowledge the command.
                let hands_over = cluster.world.lock().scenario.hands_over(cluster.pods[index].class());
                if hands_over || index == chosen {
                    await_response(cluster, index, position);
                }
            }
        }
    }

    fn propose(&mut self, cluster: &Cluster, proposer: Option<usize>) -> Position {
        let mut world = cluster.world.lock();
        // A retry may come so late that the window has forgotten its ID.
        let age = world.rng.usize(1..80);
        let is_retry = age <= 12 && age <= self.proposed.len();
        let retry = is_retry.then(|| self.proposed[self.proposed.len() - age].clone());
        let mut command = retry.unwrap_or_else(|| {
            let rate = world.scenario.poison_rate;
            let mut payload = String::new();
            if world.injects(rate) {
                world.count("poison commands");
                // A command that one class applies soon has an event, and can then no longer be skipped.
                let choice = if world.scenario.has_subscriptions() && world.rng.bool() {
                    0
                } else {
                    world.rng.usize(..3)
                };
                let classes = [&CLASSES[..], &CLASSES[..1], &CLASSES[1..]][choice].join(" ");
                payload = format!("{} {classes}", if world.rng.bool() { KILL } else { REJECT });
            }
            let key = if let Some(keys) = world.scenario.keys
                && world.rng.u8(..12) > 0
            {
                Some(world.rng.u8(..keys))
            } else {
                None
            };
            // Every level gives the syllable a key, but not the same one. Old levels do not know its other spellings.
            let letter = match world.scenario.level {
                Level::Old | Level::Rising => "가",
                Level::Newest => ["가", "\u{1100}\u{1161}", "ㄱㅏ"][self.proposed.len() % 3],
            };
            Command {
                extensions: key
                    .map(|key| (KEY_ATTRIBUTE.to_owned(), format!("{letter}{key}")))
                    .into_iter()
                    .collect(),
                id: Some(self.proposed.len().to_string()),
                payload: payload.into(),
                ..Command::default()
            }
        });
        self.proposed.push(command.clone());
        if let Some(index) = proposer {
            command.set_proposing_class(CLASSES[cluster.pods[index].class()].into());
        }
        world.count("commands proposed");
        let position = log::append(&mut world, &NewEntry::Command(command));
        let rollouts = world.scenario.rollouts;
        let active = world.models[ROLLING].active();
        if rollouts.is_some_and(|rollouts| world.injects(rollouts.bug_rate)) {
            world.releases.bugs.insert(position, active);
        }
        position
    }
}

/// Waits at one pod for the result at `position`, as the proposer does.
pub(crate) fn await_response(cluster: &mut Cluster, index: usize, position: Position) {
    let pod = &cluster.pods[index];
    let world = cluster.world.clone();
    let Some(sidecar) = pod.sidecar.clone() else { return };
    let name = pod.name().to_owned();
    let class = pod.class();
    let revision = pod.revision();
    let client = async move {
        let resolution = sidecar.replica().resolved(position).await.ok()?;
        let mut world = world.lock();
        if sidecar.serving_before().is_some_and(|next| next <= position) {
            match resolution {
                Resolution::Applied { .. } => world.count("early responses"),
                Resolution::Duplicate { .. } => world.count("early responses to retries"),
                _ => {}
            }
        }
        let body_at = |world: &World, at| {
            world.models[class].hash_at(at).map(|hash| response(&world.scenario.classes[class], hash))
        };
        let expected = body_at(&world, position);
        let is_response_at = |world: &World, at, body| {
            body_at(world, at).as_ref() == Some(body)
                || world.damage[class].cause_of(&name, at, body, simulation::now()).is_some()
        };
        let is_correct = match &resolution {
            Resolution::Applied { outcome } => {
                sidecar.acknowledge(position);
                subscriptions::acknowledge(&mut world, class, position);
                let body = outcome.body.clone().into_bytes();
                if world.scenario.hands_over(class) && expected.as_ref() == Some(&body) {
                    handovers::acknowledge(&mut world, revision, position, body.clone());
                }
                expected.is_some() && is_response_at(&world, position, &body)
            }
            Resolution::Duplicate { of, outcome: Some(outcome) } => {
                let body = outcome.body.clone().into_bytes();
                let is_restored = world.damage[class].is_stored_outcome(*of, &body);
                expected.is_none() && (is_restored || is_response_at(&world, *of, &body))
            }
            Resolution::Duplicate { .. } | Resolution::Skipped { .. } => expected.is_none(),
            // A restore moves the replica past its waiters.
            Resolution::Passed | Resolution::Forgotten | Resolution::Halted(_) => true,
            Resolution::Reused { .. } | Resolution::Void(_) | Resolution::TooManyWaiters => false,
        };
        (!is_correct).then(|| format!("a client of {name} got {resolution:?} for position {position}"))
    };
    cluster.scheduler.spawn(Owner::Pod(index), pod.span.clone(), Box::pin(client));
}

/// Makes the pod at `index` the proposer of the command at `position`. Sometimes its client asks another pod instead.
fn acknowledge(cluster: &mut Cluster, index: usize, position: Position) {
    if let Some(acknowledgments) = cluster.pods[index].sidecar.as_deref().and_then(Sidecar::acknowledgments) {
        acknowledgments.record_proposal(position);
    }
    let responder = if cluster.once_in(5) { cluster.random_pod() } else { index };
    let pod = &cluster.pods[responder];
    let Some(sidecar) = pod.sidecar.clone() else { return };
    let world = cluster.world.clone();
    let class = pod.class();
    let client = async move {
        let command = match sidecar.replica().resolved(position).await.ok()? {
            Resolution::Applied { .. } => position,
            Resolution::Duplicate { of, outcome: Some(_) } => of,
            _ => return None,
        };
        if sidecar.acknowledgments()?.acknowledge(command).await {
            tracing::info!(%command, "acknowledged");
            let is_first_response = responder == index && command == position;
            for (reading, acknowledged) in world.lock().acknowledged.iter_mut().enumerate() {
                if is_first_response || reading == class {
                    acknowledged.insert(command);
                }
            }
        }
        None
    };
    cluster.scheduler.spawn(Owner::Pod(responder), pod.span.clone(), Box::pin(client));
}

/// Asks one pod to cancel the command with `id` a little later, as `decree cancel` does.
fn cancel(cluster: &mut Cluster, id: String) {
    let index = cluster.random_pod();
    let pod = &cluster.pods[index];
    let Some(sidecar) = pod.sidecar.clone() else { return };
    let world = cluster.world.clone();
    let delay = cancellations::delay(&mut world.lock());
    let client = async move {
        sleep(delay).await;
        if sidecar.cancel(&Identity { source: engine_source(&Scenario::engine()), id }).await {
            world.lock().count("commands canceled by their ID");
        }
        None
    };
    cluster.scheduler.spawn(Owner::Pod(index), pod.span.clone(), Box::pin(client));
}
