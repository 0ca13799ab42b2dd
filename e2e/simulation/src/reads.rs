//! Clients that read at every pod. A read must include every command that was acknowledged before it began.

use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::simulation::Sidecar;
use tokio::time::sleep;

use crate::application::Application;
use crate::scheduler::Task;

const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The range of the time between two reads at one pod, in milliseconds.
const PAUSE_MS: std::ops::Range<u64> = 1..150;

/// Reads at one pod for as long as there are faults.
pub(crate) fn reader(sidecar: Arc<Sidecar>, application: Arc<Application>) -> Task {
    Box::pin(async move {
        let world = &application.process.world;
        while world.lock().has_faults {
            let pause = world.lock().rng.u64(PAUSE_MS);
            sleep(Duration::from_millis(pause)).await;
            if let Some(failure) = read(&sidecar, &application).await {
                return Some(failure);
            }
        }
        None
    })
}

/// Takes the proxy's steps. Returns what is wrong with the read, if it succeeds.
async fn read(sidecar: &Sidecar, application: &Application) -> Option<String> {
    let world = &application.process.world;
    let class = application.class;
    let serving = || {
        sidecar.serving_before()?;
        Some(sidecar.replica().progress().borrow().tally.rebuilds)
    };
    let before = serving()?;
    let acknowledged = world.lock().acknowledged[class].clone();
    let committed = world.lock().models[class].state().last().map(|(position, _)| *position);
    let waited = sidecar.acknowledgments()?.wait_for_read(None, READ_TIMEOUT).await;
    if waited.is_err() || serving() != Some(before) {
        world.lock().count("reads refused");
        return None;
    }
    let mut world = world.lock();
    let container = application.container.lock();
    let applied = &container.running.as_ref()?.applied;
    world.count("reads served");
    let model = &world.models[class];
    let mut lacking = model.state().iter().map(|(at, _)| *at).filter(|at| !applied.contains(at));
    let stale = lacking.clone().find(|at| acknowledged.contains(at));
    if lacking.any(|at| Some(at) <= committed) {
        world.count("reads that pass a running command");
    }
    stale
        .map(|position| format!("a read at {} lacks the acknowledged command at {position}", application.pod))
}
