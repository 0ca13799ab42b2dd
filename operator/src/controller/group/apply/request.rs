//! Sends membership requests to the leader and describes them for Events.

use decree_wire::group::MemberId;
use decree_wire::member::{HandOver, Learner, Promote, Remove, Settle, path};
use kube::ResourceExt;
use serde::de::IgnoredAny;

use crate::backend::raft::client::{Agent, Error, PeerClient};
use crate::backend::raft::step::LeaderRequest;
use crate::controller::group::fetch::Fetched;

/// Sends `request` to the leader.
pub(super) async fn send(leader: &Agent, request: &LeaderRequest, peers: &PeerClient) -> Result<(), Error> {
    let response: Result<IgnoredAny, Error> = match request.clone() {
        LeaderRequest::Learner { seen, id, place } => {
            peers.post(leader, path::LEARNER, &Learner { seen, id, place }).await
        }
        LeaderRequest::Promote { seen, id, instead_of } => {
            peers.post(leader, path::PROMOTE, &Promote { seen, id, instead_of }).await
        }
        LeaderRequest::Remove { seen, id, stays } => {
            peers.post(leader, path::REMOVE, &Remove { seen, id, stays }).await
        }
        LeaderRequest::Settle { seen } => peers.post(leader, path::SETTLE, &Settle { seen }).await,
        LeaderRequest::HandOver { to } => peers.post(leader, path::HAND_OVER, &HandOver { to }).await,
    };
    response.map(drop)
}

/// The Event reason and message for a completed request.
pub(super) fn event_for(request: &LeaderRequest, fetched: &Fetched) -> (&'static str, String) {
    let describe = |id: &MemberId| describe_member(*id, fetched);
    match request {
        LeaderRequest::Learner { id, place, .. } => (
            "MemberAdded",
            format!("Replicating the log to member {id} in pod {} at {}.", place.pod, place.address),
        ),
        LeaderRequest::Promote { id, instead_of: None, .. } => {
            ("MemberPromoted", format!("Promoted {} to voter.", describe(id)))
        }
        LeaderRequest::Promote { id, instead_of: Some(other), .. } => {
            ("MemberPromoted", format!("Promoted {} to voter, replacing {}.", describe(id), describe(other)))
        }
        LeaderRequest::Remove { id, stays: true, .. } => {
            ("MemberDemoted", format!("Demoted {} to learner.", describe(id)))
        }
        LeaderRequest::Remove { id, stays: false, .. } => {
            ("MemberRemoved", format!("Removed {} from the group.", describe(id)))
        }
        LeaderRequest::Settle { .. } => {
            ("ChangeSettled", "Completed a pending membership change.".to_owned())
        }
        LeaderRequest::HandOver { to } => {
            ("LeaderHandedOver", format!("Requested a leadership transfer to {}.", describe(to)))
        }
    }
}

/// Describes a member by its id and, if known, its pod.
fn describe_member(id: MemberId, fetched: &Fetched) -> String {
    let is_member =
        |response: &Option<decree_wire::member::Member>| response.as_ref().is_some_and(|a| a.id == id);
    let running =
        fetched.pods.iter().find(|queried| is_member(&queried.answer)).map(|queried| queried.pod.name_any());
    let status = fetched.object.status.as_ref();
    let recorded = || {
        let members = status.map(|status| status.members.as_slice()).unwrap_or_default();
        members.iter().find(|member| member.id == id.to_string()).map(|member| member.pod.clone())
    };
    match running.or_else(recorded) {
        Some(pod) => format!("member {id} in pod {pod}"),
        None => format!("member {id}"),
    }
}
