//! The status RPC between members. It works before the group exists, and reports the member's ID, log and clock.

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
use crate::util::now_ms;

const PATH: &str = "/v1/standing";
const RPC_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize, Deserialize)]
struct StatusResponse {
    id: u64,
    #[serde(rename = "begun")]
    has_state: bool,
    #[serde(rename = "stale")]
    is_stale: bool,
    #[serde(rename = "conflict")]
    has_conflict: bool,
    list: Option<u64>,
    time: i64,
    /// It has not opened its Raft log yet.
    #[serde(default, rename = "opening")]
    is_opening: bool,
}

/// Queries a member's status. Returns `None` if it does not respond, or is new and not yet ready to join.
pub(crate) async fn query(peers: &PeerClient, target: &Target) -> Option<PeerStatus> {
    let StatusResponse { id, has_state, is_stale, has_conflict, list, is_opening, .. } =
        request(peers, target).await?;
    (has_state || !is_opening).then_some(PeerStatus { id, has_state, is_stale, has_conflict, list })
}

/// Whether a member's log has any entry. Returns `None` if it does not respond.
pub(crate) async fn has_log(peers: &PeerClient, target: &Target) -> Option<bool> {
    Some(request(peers, target).await?.has_state)
}

/// Queries a member's wall clock, in milliseconds since the Unix epoch. Returns `None` if it does not respond.
pub(crate) async fn query_time(peers: &PeerClient, target: &Target) -> Option<i64> {
    Some(request(peers, target).await?.time)
}

async fn request(peers: &PeerClient, target: &Target) -> Option<StatusResponse> {
    let response = peers.call(target, PATH, Bytes::new(), RPC_TIMEOUT).await.ok()?;
    serde_json::from_slice(&response).ok()
}

/// The local member's status.
pub(crate) fn local_status(member: &LocalMember) -> PeerStatus {
    PeerStatus {
        id: member.disk().id(),
        has_state: member.disk().has_state(),
        is_stale: member.is_stale(),
        has_conflict: member.conflict().is_some(),
        list: member.roster().map(|roster| roster.list),
    }
}

/// The route that serves the status RPC.
pub(crate) fn router(member: LocalMember) -> Router {
    let respond = |State(member): State<LocalMember>| async move {
        let PeerStatus { id, has_state, is_stale, has_conflict, list } = local_status(&member);
        let is_opening = member.log().is_none();
        Json(StatusResponse { id, has_state, is_stale, has_conflict, list, time: now_ms(), is_opening })
    };
    Router::new().route(PATH, post(respond)).with_state(member)
}
