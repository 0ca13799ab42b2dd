//! Gives commands with keys random durations, and checks which of them are in flight together.

use std::collections::BTreeSet;
use std::time::Duration;

use decree_wire::position::Position;
use parking_lot::Mutex;

use crate::scenario::ClassId;
use crate::world::{Shared, World};

/// Only this many of the newest commands can be slow, so that replays leave time for other faults.
const RECENT_COMMANDS: usize = 12;

/// The commands whose responses one sidecar is waiting for.
#[derive(Debug, Default)]
pub(crate) struct InFlight(Mutex<BTreeSet<Position>>);

/// Ends a delivery when it is dropped, which a crash does too.
pub(crate) struct DeliveryGuard<'a>(&'a InFlight, Position);

impl Drop for DeliveryGuard<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl InFlight {
    /// A command overlaps only commands with other keys, and only up to the limit.
    pub(crate) fn begin(
        &self,
        world: &Shared,
        pod: &str,
        class: ClassId,
        position: Position,
    ) -> DeliveryGuard<'_> {
        let mut world = world.lock();
        let mut others = self.0.lock();
        let limit = world.scenario.classes[class].concurrency.unwrap_or(1) as usize;
        let keys = &world.models[class].keys;
        if others.len() >= limit || others.iter().any(|other| keys.share_state(*other, position)) {
            world.fail(&format!("{pod} delivered position {position} beside {others:?}"));
        }
        if !others.is_empty() {
            world.count("overlapping deliveries");
            if others.len() + 1 == limit {
                world.count("deliveries at the concurrency limit");
            }
        }
        others.insert(position);
        DeliveryGuard(self, position)
    }

    pub(crate) fn has_overlap(&self) -> bool {
        self.0.lock().len() > 1
    }

    /// No command is in flight while the state is exported, checked or imported.
    pub(crate) fn check_quiet(&self, world: &mut World, pod: &str) {
        if let Some(position) = self.0.lock().first() {
            world.fail(&format!("{pod} transferred its state during the delivery of position {position}"));
        }
    }
}

/// The state in a snapshot or a state check is that of a prefix of the log.
pub(crate) fn check_export(world: &mut World, pod: &str, class: ClassId, applied: &BTreeSet<Position>) {
    let Some(last) = applied.last() else { return };
    if world.scenario.classes[class].concurrency.is_none() {
        return;
    }
    world.count("exports at a quiet point");
    let missing =
        world.models[class].before(*last).iter().map(|(at, _)| *at).find(|at| !applied.contains(at));
    if let Some(missing) = missing {
        world.fail(&format!("{pod} exported a state with position {last} but without {missing}"));
    }
}

/// Waits as a command does before it changes the state, and again before it responds.
pub(crate) async fn work(world: &Shared, class: ClassId, position: Position) {
    let millis = {
        let mut world = world.lock();
        if world.scenario.classes[class].concurrency.is_none() {
            return;
        }
        let model = &world.models[class];
        let is_recent = model.state().len() - model.before(position).len() <= RECENT_COMMANDS;
        match world.rng.u8(..50) {
            0 if is_recent => world.rng.u64(500..4000),
            1..15 if is_recent => world.rng.u64(..200),
            _ => world.rng.u64(..4),
        }
    };
    if millis > 0 {
        tokio::time::sleep(Duration::from_millis(millis)).await;
    }
}
