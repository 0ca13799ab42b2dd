//! The status RPC between members. It works before the group exists, and reports the member's ID, log and clock.

use std::time::{Duration, UNIX_EPOCH};

use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use bytes::Bytes;
use http::Response;
use http::header::DATE;
use serde::{Deserialize, Serialize};

use super::static_plan::PeerStatus;
use crate::backend::raft::member::LocalMember;
use crate::backend::raft::peers::Target;
use crate::backend::raft::peers::client::PeerClient;
use crate::util::now_ms;

const PATH: &str = "/v1/standing";
const RPC_TIMEOUT: Duration = Duration::from_secs(1);

/// Release 0.5.0 sends only the first two fields, and ignores the others.
#[derive(Debug, Serialize, Deserialize)]
struct StatusResponse {
    id: u64,
    #[serde(rename = "begun")]
    has_state: bool,
    #[serde(rename = "stale", default)]
    is_stale: bool,
    #[serde(rename = "conflict", default)]
    has_conflict: bool,
    list: Option<u64>,
    time: Option<i64>,
}

/// A member's wall clock, in milliseconds since the Unix epoch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PeerTime {
    pub(crate) time: i64,
    /// It is from the `Date` header. hyper never moves that back, so it stays ahead after a clock was corrected.
    pub(crate) is_cached: bool,
}

/// Queries a member's status. Returns `None` if it does not respond.
pub(crate) async fn query(peers: &PeerClient, target: &Target) -> Option<PeerStatus> {
    let response = peers.call(target, PATH, Bytes::new(), RPC_TIMEOUT).await.ok()?;
    let StatusResponse { id, has_state, is_stale, has_conflict, list, .. } =
        serde_json::from_slice(&response).ok()?;
    Some(PeerStatus { id, has_state, is_stale, has_conflict, list })
}

/// Queries a member's clock. Returns `None` if it does not respond.
pub(crate) async fn query_time(peers: &PeerClient, target: &Target) -> Option<PeerTime> {
    peer_time(&peers.exchange(target, PATH, Bytes::new().into(), RPC_TIMEOUT).await.ok()?)
}

fn peer_time(response: &Response<Bytes>) -> Option<PeerTime> {
    let status: StatusResponse = serde_json::from_slice(response.body()).ok()?;
    if let Some(time) = status.time {
        return Some(PeerTime { time, is_cached: false });
    }
    let date = httpdate::parse_http_date(response.headers().get(DATE)?.to_str().ok()?).ok()?;
    let time = i64::try_from(date.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()?;
    Some(PeerTime { time, is_cached: true })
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
        Json(StatusResponse { id, has_state, is_stale, has_conflict, list, time: Some(now_ms()) })
    };
    Router::new().route(PATH, post(respond)).with_state(member)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_clock_of_an_older_release_comes_from_the_date_header() {
        let time = |body: &'static str| {
            let response = Response::builder().header(DATE, "Thu, 01 Jan 1970 00:01:00 GMT");
            peer_time(&response.body(Bytes::from(body)).unwrap())
        };
        assert_eq!(time(r#"{"id":1,"begun":true}"#), Some(PeerTime { time: 60_000, is_cached: true }));
        assert_eq!(time(r#"{"id":1,"begun":true,"time":7}"#), Some(PeerTime { time: 7, is_cached: false }));
    }
}
