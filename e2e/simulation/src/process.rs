//! The crash points and delays that a sidecar process passes around each of its effects.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use decree_sidecar::simulation::Crash;

use crate::world::Shared;

/// The sidecar process of one pod.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) world: Shared,
    has_crashed: AtomicBool,
    /// See [`crate::differing_calls`].
    pub(crate) kind: OnceLock<u8>,
}

impl Process {
    pub(crate) fn new(world: Shared) -> Self {
        Self { world, has_crashed: AtomicBool::new(false), kind: OnceLock::new() }
    }

    /// Whether the process has crashed since the last call. Its tasks must then be dropped.
    pub(crate) fn take_crash(&self) -> bool {
        self.has_crashed.swap(false, Ordering::Relaxed)
    }

    /// Decides whether the process crashes at an effect. `what` is the name under which that is counted.
    pub(crate) fn crash(&self, what: &'static str) -> Option<Crash> {
        if self.has_crashed.load(Ordering::Relaxed) {
            return Some(Crash::Before);
        }
        let mut world = self.world.lock();
        let rate = world.scenario.crash_rate;
        let crash = [Crash::Before, Crash::After].into_iter().find(|_| world.injects(rate))?;
        tracing::info!(?crash, "{what}");
        world.count(what);
        self.has_crashed.store(true, Ordering::Relaxed);
        Some(crash)
    }

    /// Performs `effect` after a delay, and never returns if the process crashes before or after it.
    pub(crate) async fn perform<T>(&self, what: &'static str, effect: impl FnOnce() -> T) -> T {
        self.delay().await;
        match self.crash(what) {
            None => return effect(),
            Some(Crash::After) => drop(effect()),
            Some(Crash::Before) => {}
        }
        std::future::pending().await
    }

    /// Waits for a few milliseconds, and sometimes for much longer.
    pub(crate) async fn delay(&self) {
        let millis = {
            let mut world = self.world.lock();
            // A read asks only about a slow command.
            let rate = if world.scenario.has_reads { 0.03 } else { 0.005 };
            if world.injects(rate) { world.rng.u64(100..2000) } else { world.rng.u64(..12).saturating_sub(6) }
        };
        if millis > 0 {
            tokio::time::sleep(Duration::from_millis(millis)).await;
        }
    }
}
