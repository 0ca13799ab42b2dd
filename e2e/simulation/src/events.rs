//! The events topic of a class. Kafka's transactions and fencing are assumed: an emitter knows the latest cursor, and
//! commits its events together with the next one.

use std::time::Duration;

use decree_sidecar::simulation::{self, Sidecar};
use decree_wire::position::Position;

use crate::cluster::Cluster;
use crate::missing_writes;
use crate::scenario::{ClassId, FAILED_WRITE, response};
use crate::world::World;

/// How long the cursor stands still before an agent rebuilds its application to regain the outcomes.
const REBUILD_AFTER: Duration = Duration::from_secs(15);
/// The same before it emits the outcome of a second delivery.
const REDELIVERY_AFTER: Duration = Duration::from_secs(8);

#[derive(Debug, Default)]
pub(crate) struct Topic {
    /// The first position that has not been emitted.
    pub(crate) cursor: Position,
    advanced: Duration,
}

impl Topic {
    /// Lets some agents read the cursor, and one of them emit.
    pub(crate) fn tick(&mut self, cluster: &Cluster, class: ClassId) {
        let pods = cluster.pods.iter().filter(|pod| pod.class() == class && !cluster.once_in(3));
        let sidecars: Vec<_> = pods.filter_map(|pod| Some((pod.name(), pod.sidecar.as_deref()?))).collect();
        for (_, sidecar) in &sidecars {
            sidecar.follow_cursor(self.cursor);
        }
        let mut world = cluster.world.lock();
        let Some((pod, emitter)) = world.rng.choice(sidecars) else { return };
        if simulation::now() - self.advanced > REDELIVERY_AFTER {
            emitter.accept_redeliveries();
        }
        self.emit(&mut world, class, pod, emitter);
        if simulation::now() - self.advanced > REBUILD_AFTER && emitter.rebuild_for_events() {
            world.count("rebuilds for events");
            self.advanced = simulation::now();
        }
    }

    /// Checks that a transaction has exactly the model's events between the two cursors, so each is emitted once.
    fn emit(&mut self, world: &mut World, class: ClassId, pod: &str, emitter: &Sidecar) {
        let Some((events, cursor)) = emitter.unemitted(world.rng.usize(4..40)) else { return };
        let expected =
            world.models[class].before(cursor).iter().filter(|(position, _)| *position >= self.cursor);
        let is_correct =
            cursor > self.cursor && expected.map(|(at, _)| at).eq(events.iter().map(|(at, _)| at));
        if !is_correct {
            let from = self.cursor;
            world.fail(&format!("{pod} emitted {events:?} for the positions from {from} to {cursor}"));
        }
        for (position, outcome) in &events {
            let hash = world.models[class].hash_at(*position).unwrap_or_default();
            missing_writes::check_events(world, class, pod, simulation::now());
            let body = outcome.body.clone().into_bytes();
            if (outcome.status == FAILED_WRITE || body != response(&world.scenario.classes[class], hash))
                && let Err(why) = world.damage[class].explain_event(pod, *position, &body, simulation::now())
            {
                world.fail(&format!("{pod} emitted a wrong event for position {position}, although {why}"));
            }
            world.count("events emitted");
        }
        self.cursor = cursor;
        self.advanced = simulation::now();
    }
}
