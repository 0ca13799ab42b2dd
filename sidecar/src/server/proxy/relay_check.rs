//! Finds out whether a retired agent can reach an active one, so that it leaves its Service if it cannot.
//!
//! A NetworkPolicy can block the proxy's port between pods. After an undo, however, no agent is active for a while, and
//! the retired ones must stay ready to hold the requests. A failure therefore counts only if an active agent has just
//! answered a roll call in the log.

use std::time::Duration;

use axum::body::Body;
use decree_wire::heartbeat::{Trouble, reason};
use futures::future::join_all;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use tokio::time::{Instant, sleep, timeout};

use super::relayed;
use crate::agent::Agent;
use crate::features::handover::Handover;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause between the roll calls of an agent that keeps failing. Each adds entries to the log.
const ROLL_CALL_INTERVAL: Duration = Duration::from_secs(10);

/// Runs until dropped.
pub(crate) async fn run(agent: &Agent) {
    let features = agent.features();
    let Some(handover) = features.handover.get() else { return };
    let mut next_roll_call = Instant::now();
    loop {
        // This wakes no agent that has never retired.
        handover.wait(|view| view.was_retired).await;
        sleep(CHECK_INTERVAL).await;
        if !features.handover.keeps_relaying() || reaches_any(&handover.active_addresses()).await {
            *features.relay_failure.lock() = None;
        } else if Instant::now() >= next_roll_call {
            let failure = confirm_failure(handover).await;
            *features.relay_failure.lock() = failure;
            next_roll_call = Instant::now() + ROLL_CALL_INTERVAL;
        }
    }
}

/// Reports the active agents, if some answer a roll call and none of those can be reached.
async fn confirm_failure(handover: &Handover) -> Option<Trouble> {
    let replies = handover.roll_call().await?;
    let staying = replies.into_iter().filter(|presence| !presence.is_leaving);
    let addresses: Vec<String> = staying.filter_map(|presence| presence.address).collect();
    let first = addresses.first()?;
    if reaches_any(&addresses).await {
        return None;
    }
    let message = format!(
        "This pod's revision is retired, and it cannot forward its requests to an active pod, such as {first}. It is \
         not ready until it can. Allow that port between the pods of the class in your NetworkPolicies."
    );
    Some(Trouble { reason: reason::CANNOT_RELAY.into(), message })
}

async fn reaches_any(addresses: &[String]) -> bool {
    // A new client, because a connection can outlast the policy that has allowed it.
    let client = Client::builder(TokioExecutor::new()).build_http();
    join_all(addresses.iter().map(|address| reaches(&client, address))).await.contains(&true)
}

/// Sends a forwarded request for no class, which a sidecar refuses. A connection alone may be to a service mesh's proxy.
async fn reaches(client: &Client<HttpConnector, Body>, address: &str) -> bool {
    let request = http::Request::get(format!("http://{address}/")).header(relayed::HEADER, "probe");
    let Ok(request) = request.body(Body::empty()) else { return false };
    let response = timeout(PROBE_TIMEOUT, client.request(request)).await;
    matches!(response, Ok(Ok(response)) if response.headers().contains_key(relayed::HEADER))
}
