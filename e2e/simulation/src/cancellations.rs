//! Cancels [turns](crate::turns) while they wait, stream, retry, are taken over, or are handed over.

use std::convert::Infallible;
use std::time::Duration;

use decree_sidecar::simulation;
use decree_wire::position::Position;
use tokio::time::sleep;

use crate::log;
use crate::process::Process;
use crate::scenario::{CLASSES, ClassId, ROLLING};
use crate::world::World;

/// Within the first piece, a stream, a backoff, or a takeover.
pub(crate) fn delay(world: &mut World) -> Duration {
    let limit = [20, 300, 1000, 8000][world.rng.usize(..4)];
    Duration::from_millis(world.rng.u64(..limit))
}

/// Sometimes cancels the command during this attempt at it.
pub(crate) async fn interrupt(process: &Process, class: ClassId, position: Position) -> Infallible {
    let delay = {
        let mut world = process.world.lock();
        (world.scenario.has_cancellations && world.injects(0.3)).then(|| delay(&mut world))
    };
    if let Some(delay) = delay {
        sleep(delay).await;
        let mut world = process.world.lock();
        log::append(&mut world, &simulation::cancellation(CLASSES[class], position));
        if class == ROLLING && world.releases.attempts.values().any(|attempt| !attempt.has_ended) {
            world.count("cancellations during a handover");
        }
    }
    std::future::pending().await
}
