//! Connects the agent's part in handovers to its configuration, its replica and its shutdown.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::document::{Class, Mode};
use decree_wire::rollout::REVISION_VARIABLE;
use tokio::time::{sleep, timeout_at};

use crate::agent::shutdown::Phase;
use crate::agent::{Agent, Engine};
use crate::features::handover::{Handover, Participant};
use crate::log::Log;
use crate::replica::Replica;

/// The revision of a pod that was not given one.
const UNKNOWN_REVISION: &str = "unknown";
/// The shortest pause between the roll calls of a retired agent.
const ROLL_CALL_INTERVAL: Duration = Duration::from_secs(2);

/// Makes the replica take part in handovers. `proxy` is the proxy's listen address.
pub(super) fn attach(
    agent: &Agent,
    class: &Class,
    proxy: SocketAddr,
    log: Arc<dyn Log>,
    replica: Replica,
) -> Replica {
    let features = agent.features();
    // The purpose of a backtest is to apply the commands of another revision.
    if features.is_backtest() {
        return replica;
    }
    let revision = std::env::var(REVISION_VARIABLE).ok().filter(|revision| !revision.is_empty());
    let replicates = matches!(class.mode, Mode::Replicate { .. });
    let participant = Participant {
        agent: agent.pod().name.clone(),
        class: class.name.clone(),
        revision: revision.unwrap_or_else(|| UNKNOWN_REVISION.into()),
        address: replicates.then(|| advertised_address(proxy, &agent.pod().ip)),
        ..Participant::default()
    };
    let handover =
        features.rollout.handover.get_or_init(|| Handover::new(participant, log, features.snapshots.clone()));
    features.configure_handover();
    replica.with_handover(handover.clone())
}

/// Where other pods reach a listener.
fn advertised_address(listener: SocketAddr, pod_ip: &str) -> String {
    match pod_ip.parse() {
        _ if !listener.ip().is_unspecified() => listener.to_string(),
        Ok(ip) => SocketAddr::new(ip, listener.port()).to_string(),
        Err(_) => format!("{pod_ip}:{}", listener.port()),
    }
}

/// Runs until dropped.
pub(super) async fn run(agent: &Agent, engine: &Engine) {
    let rollout = &agent.features().rollout;
    let Some(handover) = rollout.handover.get() else { return };
    let announce_shutdown = async {
        agent.shutdown().wait_for(Phase::Draining).await;
        handover.start_leaving();
    };
    let taking_part = handover.run(|| engine.replica.handover_facts());
    tokio::join!(taking_part, announce_shutdown, find_active_agents(agent, handover));
}

async fn find_active_agents(agent: &Agent, handover: &Handover) {
    loop {
        agent.features().rollout.roll_call_needed.notified().await;
        handover.roll_call().await;
        sleep(ROLL_CALL_INTERVAL).await;
    }
}

/// Saves a final snapshot if no active agent stays. Call it after the drain, and before the engine stops.
pub(super) async fn leave(agent: &Agent) {
    let handover = agent.features().rollout.handover.get();
    let deadline = agent.shutdown().current().flush_deadline();
    let can_save = agent.features().rollout.is_used() && !agent.application_exited();
    let Some((handover, deadline)) = handover.zip(deadline) else {
        return;
    };
    if !can_save {
        return;
    }
    if timeout_at(deadline, Box::pin(handover.leave())).await.is_err() {
        tracing::warn!(
            "stopping before a final snapshot was stored and copied, so another revision may have to replay the last \
             commands; if the log is available, raise terminationGracePeriodSeconds"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pods_address_replaces_only_a_wildcard() {
        for (listener, pod_ip, expected) in [
            ("[::]:7072", "10.1.2.3", "10.1.2.3:7072"),
            ("[::]:7072", "fd00::3", "[fd00::3]:7072"),
            ("0.0.0.0:80", "a-0.example", "a-0.example:80"),
            ("127.0.0.2:4000", "127.0.0.1", "127.0.0.2:4000"),
        ] {
            assert_eq!(advertised_address(listener.parse().unwrap(), pod_ip), expected);
        }
    }
}
