//! The tasks that run beside the replica.

use decree_wire::level::LogCapability;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};

use crate::agent::shutdown::Phase;
use crate::agent::{Agent, Engine};
use crate::features::schedules::Scheduler;
use crate::replica::HistoryWriter;
use crate::runtime::lag::LagCheck;
use crate::server::proxy::relay_check;

/// Runs until dropped.
pub(super) async fn run(agent: &Agent, engine: &Engine, class: &str) {
    let features = agent.features();
    let replica = &engine.replica;
    let log = &*engine.log;
    let importing = async {
        if let Some(import) = features.import.get() {
            import.run().await;
        }
    };
    let snapshot_position = || {
        let position = replica.snapshot_position()?;
        // A snapshot cannot be stored before the events up to its position.
        let is_held = features.events.is_stalled() || features.handover.is_open();
        (!is_held).then_some(position)
    };
    let may_erase = || replica.snapshot_position().is_some() && replica.log().has(LogCapability::Erasures);
    let unsent_from = || features.subscriptions.state().ledger.unsent_from();
    let is_behind = || replica.pace().is_behind() && !features.handover.is_open();
    let is_disputed = || replica.history().is_disputed();
    let overlapping_since = || replica.pace().overlapping_since();
    let writer = HistoryWriter { replica, log, agent: &agent.pod().name, class };
    let lag_check = LagCheck { agent, engine, class };
    let scheduler = Scheduler { engine: &engine.name, replica, log };
    let sending = async {
        // The events of a backtest must not leave.
        if !features.is_backtest() {
            features.subscription_host(replica).run(log, &agent.pod().name).await;
        }
    };
    // Unlike `join!`, this polls only the task that was woken.
    let mut tasks = FuturesUnordered::from_iter([
        importing.boxed(),
        features.snapshots.run(snapshot_position, is_behind, is_disputed, overlapping_since).boxed(),
        features.snapshots.request_erasures(may_erase).boxed(),
        features.snapshots.erase(unsent_from).boxed(),
        writer.run(|| agent.phase() != Phase::Running).boxed(),
        lag_check.run().boxed(),
        scheduler.run().boxed(),
        features.handover.run(replica, agent.shutdown().wait_for(Phase::Draining)).boxed(),
        relay_check::run(agent).boxed(),
        sending.boxed(),
    ]);
    while tasks.next().await.is_some() {}
}
