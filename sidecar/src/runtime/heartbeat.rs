//! Builds the agent's heartbeat and publishes it, once a second by default. Publishing never blocks other
//! work.

use std::time::Duration;

use decree_wire::comparison::Comparison;
use decree_wire::heartbeat::{Heartbeat, State};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::agent::Agent;
use crate::agent::shutdown::Phase;
use crate::backend::heartbeat::Publish;

mod processor;

/// Timeout for the final heartbeat at shutdown.
const FINAL_HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(500);

/// How many heartbeats repeat each response's fingerprint. The operator does not see every heartbeat.
const RESPONSE_REPEATS: u64 = 3;

/// A shorter spacing of snapshots comes and goes on a busy node, and rarely postpones one.
const MIN_REPORTED_SPACING_MS: u64 = 10_000;

/// Builds a heartbeat from the agent's current state.
pub fn heartbeat(agent: &Agent, sequence: u64) -> Heartbeat {
    let progress = agent.progress();
    let known = progress.as_ref();
    let state = match (agent.phase(), known) {
        (Phase::Running, Some(progress)) => progress.state,
        (Phase::Running, None) => State::Waiting,
        (Phase::Draining | Phase::Flushed | Phase::HandedOver | Phase::Stopped, _) => State::Draining,
    };
    let delivering = agent.engine().and_then(|engine| engine.replica.pace().delivering_for());
    let interval_ms = agent.document().map_or(0, |document| document.heartbeat_ms).max(1000);
    let window = Duration::from_millis(interval_ms.saturating_mul(RESPONSE_REPEATS));
    let comparison = Comparison {
        generation: known.map_or(0, |progress| progress.digest_generation),
        state: known.and_then(|progress| progress.state_hash.clone()),
        // Read after the progress, so that no response of an earlier generation is included.
        responses: agent.engine().and_then(|engine| engine.replica.history().recent_responses(window)),
    };
    // Read after the progress, so that `drained` covers every command up to the reported position.
    let subscriptions = agent.features().subscription_reports();
    let mut skip = agent.engine().map(|engine| engine.replica.skip_facts()).unwrap_or_default();
    skip.oldest_snapshot = agent.features().snapshots.oldest_after_backlog();
    let mut troubles = agent.troubles();
    let mut paced = agent.features().snapshots.paced();
    paced.snapshot_ms.take_if(|interval_ms| *interval_ms < MIN_REPORTED_SPACING_MS);
    troubles.extend(paced.report());
    Heartbeat {
        level: decree_wire::PROTOCOL_LEVEL,
        pod: agent.pod().name.clone(),
        uid: agent.pod().uid.clone(),
        class: agent.class().map(|class| class.name).unwrap_or_default(),
        sequence,
        incarnation: known.and_then(|progress| progress.incarnation.clone()),
        position: known.and_then(|progress| progress.position),
        head: known.and_then(|progress| progress.end),
        lag: known.and_then(|progress| progress.lag),
        lag_ms: known.and_then(|progress| progress.lag_ms),
        digest: known.and_then(|progress| progress.reported_digest(sequence).cloned()),
        version: agent.pod().version,
        state,
        ready: agent.unready().is_empty(),
        troubles,
        calls_for: known.and_then(|progress| progress.calls_for),
        in_doubt: known.and_then(|progress| progress.in_doubt),
        poisoned: known.and_then(|progress| progress.poisoned),
        withheld: known.and_then(|progress| progress.withheld),
        rebuild: known.and_then(|progress| progress.rebuild),
        build: env!("CARGO_PKG_VERSION").to_owned(),
        isolated: false,
        snapshot: agent.features().snapshots.newest(),
        snapshotting: agent.features().snapshots.is_busy() || agent.features().handover.is_open(),
        delivery_ms: delivering.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
        refused: known.and_then(|progress| progress.refused),
        comparison,
        skip,
        rollout: agent.features().handover.report().map(Box::new),
        subscriptions,
    }
}

/// Publishes at the configured interval until `stop` is canceled, then sends a final heartbeat. The publisher
/// is replaced when the backend connection changes.
pub async fn run(
    agent: Agent,
    mut publisher: watch::Receiver<Option<std::sync::Arc<dyn Publish>>>,
    stop: CancellationToken,
) {
    let processor = processor::report();
    let mut sequence = 0;
    loop {
        let current = publisher.borrow_and_update().clone();
        let interval = Duration::from_millis(agent.document().map_or(1000, |document| document.heartbeat_ms));
        if let Some(current) = current {
            let mut message = Heartbeat { isolated: current.is_isolated(), ..heartbeat(&agent, sequence) };
            message.troubles.extend(processor.clone());
            let publishing = timeout(interval.max(Duration::from_secs(3)), current.publish(&message));
            let result = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                result = publishing => result.unwrap_or_else(|_| Err("publishing the heartbeat timed out".into())),
            };
            agent.record_heartbeat(sequence, result);
            sequence += 1;
        }
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            () = tokio::time::sleep(interval) => {}
        }
    }
    let current = publisher.borrow().clone();
    if let Some(current) = current {
        // The final heartbeat keeps the operator from treating a clean shutdown as a failure.
        let _ = timeout(FINAL_HEARTBEAT_TIMEOUT, current.publish(&heartbeat(&agent, sequence))).await;
    }
}
