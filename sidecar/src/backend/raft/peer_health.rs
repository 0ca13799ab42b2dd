//! The health RPC between members. Neither side touches its disk or needs the leader.

use std::time::Duration;

use axum::routing::post;
use axum::{Json, Router};
use bytes::Bytes;
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::RaftLog;
use super::peers::Target;
use super::peers::client::PeerClient;
use super::types::{Member, MemberId};
use crate::protocol::rank::{Rank, Ranked};

const PATH: &str = "/v1/health";
const RPC_TIMEOUT: Duration = Duration::from_secs(1);

/// Which work a member can take over from another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PeerHealth {
    /// The agent's class, if the agent is ready, lacks no write and stores the group's commits.
    pub(crate) serves_class: Option<String>,
    pub(crate) rank: Rank,
    /// The member's current sync time, unless it is unfit to lead.
    pub(crate) sync_micros: Option<u64>,
}

/// The route that serves the health RPC.
pub(crate) fn router(health: impl Fn() -> PeerHealth + Clone + Send + Sync + 'static) -> Router {
    Router::new().route(PATH, post(move || std::future::ready(Json(health()))))
}

/// Queries a member's health. One that does not respond can take over nothing.
pub(super) async fn query(peers: &PeerClient, log: &RaftLog, id: MemberId, member: &Member) -> PeerHealth {
    let Member { agent, address, .. } = log.addresses().resolve(id, member);
    let response = peers.call(&Target { pod: agent, address }, PATH, Bytes::new(), RPC_TIMEOUT).await;
    response.ok().and_then(|body| serde_json::from_slice(&body).ok()).unwrap_or_default()
}

/// Finds another member that serves `class`, and ranks before the `own` agent. The `previous` result is asked first, so that a lasting fault costs one
/// request at a time in a group of any size.
pub(crate) async fn find_substitute(
    peers: &PeerClient,
    log: &RaftLog,
    class: &str,
    own: Ranked<'_>,
    previous: Option<MemberId>,
) -> Option<MemberId> {
    // A member that is cut off learns of new members only from the operator.
    let mut others = log.addresses().unconfigured();
    others.extend(log.view().members.into_iter().map(|progress| (progress.id, progress.member)));
    others.remove(&log.id());
    let ask = |(id, member): (MemberId, Member)| async move {
        let health = query(peers, log, id, &member).await;
        let other = Ranked { rank: health.rank, pod: &member.agent };
        (health.serves_class.as_deref() == Some(class) && other < own).then_some(id)
    };
    if let Some(previous) = previous.and_then(|id| others.remove_entry(&id))
        && let Some(id) = ask(previous).await
    {
        return Some(id);
    }
    // Every request runs to its end, because a server closes a connection on which too many are canceled.
    join_all(others.into_iter().map(ask)).await.into_iter().flatten().next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_stable_and_tolerates_other_releases() {
        let health = PeerHealth { serves_class: Some("a".into()), rank: Rank::Tied, sync_micros: Some(7) };
        assert_eq!(
            serde_json::to_string(&health).unwrap(),
            r#"{"servesClass":"a","rank":"tied","syncMicros":7}"#
        );
        assert_eq!(serde_json::from_str::<PeerHealth>(r#"{"later":1}"#).unwrap(), PeerHealth::default());
    }
}
