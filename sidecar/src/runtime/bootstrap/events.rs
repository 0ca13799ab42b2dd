//! Runs the agent's part in emitting events, and restarts it when the brokers or the credentials change.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::agent::Agent;
use crate::features::events::emitter::{self, Destination, Origin, ReplicaView};
use crate::features::subscriptions::AgentFacts;
use crate::snapshot::manifest::Lineage;

/// Interval between checks of the configuration and the log's epoch.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a stopping agent waits for its last events. Another agent emits whatever is left.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Runs until `stop` is canceled.
pub(super) async fn run(agent: &Agent, stop: CancellationToken) {
    let flushed = async {
        stop.cancelled().await;
        let drained = async {
            while agent.features().events.outbox().waiting_for().is_some() {
                sleep(FLUSH_POLL_INTERVAL).await;
            }
        };
        let _ = timeout(FLUSH_TIMEOUT, drained).await;
    };
    tokio::select! {
        () = flushed => {}
        () = Box::pin(emit_as_configured(agent)) => {}
    }
}

async fn emit_as_configured(agent: &Agent) {
    let replica = || {
        let Some(engine) = agent.engine() else { return ReplicaView::default() };
        let features = agent.features();
        let facts = AgentFacts::of(&engine.replica, features.handover.get());
        ReplicaView {
            state: Some(engine.replica.with_progress(|progress| progress.state)),
            is_wrong: !facts.may_speak_alone(),
            unsettled: facts.unsettled,
            is_inactive: facts.is_inactive,
        }
    };
    let mut config_updates = agent.config_updates();
    loop {
        let Some(current) = configured(agent) else {
            let is_on = config_updates
                .borrow_and_update()
                .current
                .iter()
                .any(|document| document.features.events.is_some());
            if is_on || config_updates.changed().await.is_err() {
                sleep(CHECK_INTERVAL).await;
            }
            continue;
        };
        let changed = async {
            while configured(agent).as_ref() == Some(&current) {
                sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            () = changed => {}
            () = emitter::run(&agent.features().events, &current.0, &current.1, &replica) => {}
        }
    }
}

/// Returns `None` if events are off, or the replica has not found its log yet.
fn configured(agent: &Agent) -> Option<(Destination, Lineage)> {
    let state = agent.config_updates().borrow().clone();
    let document = state.current.as_ref()?;
    let topics = document.features.events.clone()?;
    let engine = document.engine.clone();
    // Not the agent's own client ID, so that a quota on its proposals does not delay the whole class's events.
    let client_id = format!("decree.{}.{}.{}_events", engine.namespace, engine.name, agent.pod().name);
    let connection = state.credentials.connection(document.kafka.as_ref()?, client_id);
    let class = document.class(agent.pod().class.as_deref())?.name.clone();
    let lineage = agent.features().events.outbox().lineage()?.clone();
    Some((Destination { connection, topics, origin: Origin { engine, class } }, lineage))
}
