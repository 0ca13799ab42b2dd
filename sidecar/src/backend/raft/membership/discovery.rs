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
    #[serde(rename = "begun")]
    has_state: bool,
}

/// Queries a member's status. Returns `None` if it does not respond.
pub(crate) async fn query(peers: &PeerClient, target: &Target) -> Option<PeerStatus> {
    let response = peers.call(target, PATH, Bytes::new(), RPC_TIMEOUT).await.ok()?;
    let StatusResponse { id, has_state } = serde_json::from_slice(&response).ok()?;
    Some(PeerStatus { id, has_state })
}

/// The local member's status.
pub(crate) fn local_status(member: &LocalMember) -> PeerStatus {
    PeerStatus { id: member.disk().id(), has_state: member.disk().has_state() }
}

/// The route that serves the status RPC.
pub(crate) fn router(member: LocalMember) -> Router {
    let respond = |State(member): State<LocalMember>| async move {
        let PeerStatus { id, has_state } = local_status(&member);
        Json(StatusResponse { id, has_state })
    };
    Router::new().route(PATH, post(respond)).with_state(member)
}
