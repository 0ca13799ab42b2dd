//! Waits, without opening a damaged store, until a leader has a quorum of other members.
//!
//! The member's ID and its peers' addresses are in that store. A static group lists the addresses in its configuration,
//! so the agent asks those members for a read index. Otherwise it looks to the operator like a member that has lost its
//! disk. The operator tells such a member to join only while a leader has recently heard from a quorum.
//!
//! The agent takes part in nothing else. In particular, a group whose stores are all damaged never starts an empty log.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::routing::{any, get, post};
use axum::{Json, Router};
use decree_wire::document::group::{Fixed, FixedMember};
use decree_wire::heartbeat::Trouble;
use decree_wire::member::path;
use futures::future::join_all;
use http::StatusCode;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::certificates::Certificates;
use crate::agent::Agent;
use crate::backend::raft::member::{health, report};
use crate::backend::raft::membership::discovery;
use crate::backend::raft::peers::client::PeerClient;
use crate::backend::raft::peers::rejection::Refusals;
use crate::backend::raft::peers::{Target, caller, server};
use crate::backend::raft::read_index::READ_INDEX_TIMEOUT;
use crate::backend::raft::stopped::RAFT_DIR;
use crate::backend::raft::storage::{conflict, disk};
use crate::backend::raft::transport::http::{PeerTransport, RpcService, router};
use crate::backend::raft::transport::refusals::LogFault;
use crate::backend::raft::transport::rpc::{self, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse};
use crate::backend::raft::types::Member;
use crate::config::Locations;
use crate::runtime::bootstrap::backend::Error;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The operator trusts a leader's last contact with a quorum for two election timeouts. After this many, that quorum
/// cannot include this member's previous process.
const SILENT_ELECTIONS: u32 = 3;

/// Returns `true` once the store may be set aside, or `false` on shutdown. `cause` describes the damage.
pub(super) async fn wait_for_leader(
    agent: &Agent,
    locations: &Locations,
    cause: &str,
    stop: &CancellationToken,
) -> Result<bool, Error> {
    let must_keep = conflict::is_marked(&locations.state.join(RAFT_DIR));
    let pod = &agent.pod().name;
    let trouble = if must_keep { health::conflict(pod) } else { health::unusable(pod, cause) };
    tracing::error!(cause, "{}", trouble.message);
    agent.set_startup_trouble(Some(trouble.clone()));

    let address = locations.peers;
    let listener = TcpListener::bind(address).await.map_err(|source| Error::Listen { address, source })?;
    let (identity, identities) = watch::channel(None);
    let refusals = Refusals::new(agent.metrics().clone());
    let peers = PeerClient::new(identities.clone(), refusals.clone());
    let invited = CancellationToken::new();
    let fault = if must_keep { LogFault::Conflict } else { LogFault::Damage };
    let routes = caller::routes(
        router(Arc::new(Refuser(fault))),
        operator_routes(agent, trouble, &invited),
        &refusals,
    );

    let closing = CancellationToken::new();
    let serving = server::serve(listener, routes, identities, refusals, closing.clone());
    let renewing =
        Certificates::new(agent.clone(), locations.token.clone(), locations.identity.clone(), identity)
            .run(closing.clone());
    let waiting = async {
        let is_confirmed = tokio::select! {
            () = stop.cancelled() => false,
            () = invited.cancelled(), if !must_keep => true,
            () = poll_listed_members(agent, &peers), if !must_keep => true,
        };
        closing.cancel();
        is_confirmed
    };
    let ((), (), is_confirmed) = tokio::join!(serving, renewing, waiting);
    agent.set_startup_trouble(None);
    Ok(is_confirmed)
}

/// Cancels `invited` when the operator tells the agent to join. Refuses every request of a recovery.
fn operator_routes(agent: &Agent, trouble: Trouble, invited: &CancellationToken) -> Router {
    let status = report::blank(disk::new_id(), agent.pod().name.clone());
    let election_timeout_ms =
        agent.document().and_then(|document| Some(document.group.as_ref()?.election_timeout_ms));
    let silent_until =
        Instant::now() + Duration::from_millis(election_timeout_ms.unwrap_or_default()) * SILENT_ELECTIONS;
    let invited = invited.clone();
    let join = move || async move {
        if Instant::now() >= silent_until {
            invited.cancel();
        }
        (StatusCode::SERVICE_UNAVAILABLE, "this agent must first set its damaged log aside")
    };
    Router::new()
        .route(path::MEMBER, get(move || async move { Json(status) }))
        .route(path::JOIN, post(join))
        .route("/v1/group/{request}", any(move || async move { (StatusCode::CONFLICT, trouble.message) }))
}

/// Returns once a listed member of a static group confirms that it leads.
async fn poll_listed_members(agent: &Agent, peers: &PeerClient) {
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(fixed) = agent.document().and_then(|document| document.group.as_ref()?.fixed.clone()) else {
            continue;
        };
        let others = fixed.members.iter().filter(|listed| listed.pod != agent.pod().name);
        let requests: Vec<_> = others.map(|listed| read_index(peers, &fixed, listed)).collect();
        if join_all(requests).await.iter().any(Option::is_some) {
            return;
        }
    }
}

async fn read_index(peers: &PeerClient, fixed: &Fixed, listed: &FixedMember) -> Option<u64> {
    let FixedMember { pod, address } = listed.clone();
    let status = discovery::query(peers, &Target { pod: pod.clone(), address: address.clone() }).await?;
    // No member has the ID 0.
    let envelope = RpcEnvelope {
        incarnation: fixed.incarnation.0.clone(),
        from: 0,
        to: status.id,
        question: RpcRequest::Head,
    };
    let member = Member { agent: pod, address, zone: String::new() };
    match PeerTransport::new(peers.clone()).ask(&member, envelope, READ_INDEX_TIMEOUT).await {
        Ok(RpcResponse::Head(head)) => head,
        Ok(_) | Err(_) => None,
    }
}

/// Refuses every RPC with the cause, which the leader then reports.
struct Refuser(LogFault);

#[async_trait]
impl RpcService for Refuser {
    async fn answer(&self, _: &str, _: RpcEnvelope) -> Result<RpcResponse, rpc::Error> {
        Err(rpc::Error::Refused(self.0.refusal().into()))
    }
}
