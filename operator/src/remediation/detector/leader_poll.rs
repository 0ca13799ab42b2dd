//! Polls each group's leader for the heartbeats it has received, and feeds them to the failure detectors.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use decree_wire::heartbeat::{Heartbeat, ReceivedHeartbeat};
use decree_wire::member::path::HEARTBEATS;
use decree_wire::position::EngineName;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::heartbeats::Heartbeats;
use crate::backend::raft::client::{Agent, PeerClient};

/// Interval between polls of a leader.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Polls until `stop` is cancelled. An unresponsive leader does not delay the others.
pub async fn run(heartbeats: Heartbeats, client: PeerClient, stop: CancellationToken) {
    let mut in_flight = HashSet::<EngineName>::new();
    let mut polls = JoinSet::new();
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            Some(result) = polls.join_next() => match result {
                Ok(name) => { in_flight.remove(&name); }
                Err(error) => {
                    // The failed task's engine is unknown, so restart all polls.
                    tracing::error!(%error, "heartbeat polling task failed");
                    polls.abort_all();
                    in_flight.clear();
                }
            },
            _ = tick.tick() => for (name, leader) in heartbeats.leaders() {
                if in_flight.insert(name.clone()) {
                    polls.spawn(poll_leader(name, leader, heartbeats.clone(), client.clone()));
                }
            },
        }
    }
}

async fn poll_leader(
    name: EngineName,
    leader: Agent,
    heartbeats: Heartbeats,
    client: PeerClient,
) -> EngineName {
    match client.get::<Vec<ReceivedHeartbeat>>(&leader, HEARTBEATS).await {
        Ok(relayed) => {
            let now = Instant::now();
            let names = [name.clone()];
            for ReceivedHeartbeat { heartbeat, age_ms } in relayed {
                let at = now.checked_sub(Duration::from_millis(age_ms));
                if let Some((at, heartbeat)) = at.zip(sanitized(&heartbeat)) {
                    heartbeats.record_heartbeat(&names, &heartbeat, at);
                }
            }
        }
        Err(error) => {
            tracing::debug!(engine = %name, %error, "cannot fetch heartbeats from the group's leader")
        }
    }
    name
}

/// Passes a heartbeat through [`Heartbeat::read`], so that it fits into a status regardless of its sender.
fn sanitized(heartbeat: &Heartbeat) -> Option<Heartbeat> {
    Heartbeat::read(&serde_json::to_vec(heartbeat).ok()?).ok()
}
