//! The status RPC that statically listed members use before their group exists: member id and whether the log
//! is empty.

use std::time::Duration;

use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::static_plan::PeerStatus;
use crate::backend::raft::member::LocalMember;
use crate::backend::raft::peers::Target;
use crate::backend::raft::peers::client::PeerClient;

const PATH: &str = "/v1/standing";
const RPC_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize, Deserialize)]
struct StatusResponse {
    id: u64,
    begun: bool,
}

/// Queries a member's status. Returns `None` if it does not respond.
pub(crate) async fn query(peers: &PeerClient, target: &Target) -> Option<PeerStatus> {
    let answer = peers.call(target, PATH, Bytes::new(), RPC_TIMEOUT).await.ok()?;
    let StatusResponse { id, begun } = serde_json::from_slice(&answer).ok()?;
    Some(PeerStatus { id, begun })
}

/// The local member's status.
pub(crate) fn local_status(seat: &LocalMember) -> PeerStatus {
    PeerStatus { id: seat.disk().id(), begun: seat.disk().begun() }
}

/// The route that serves the status RPC.
pub(crate) fn router(seat: LocalMember) -> Router {
    let tell = |State(seat): State<LocalMember>| async move {
        let PeerStatus { id, begun } = local_status(&seat);
        Json(StatusResponse { id, begun })
    };
    Router::new().route(PATH, post(tell)).with_state(seat)
}
