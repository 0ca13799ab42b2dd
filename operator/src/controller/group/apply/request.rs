//! Sends membership requests to the leader and describes them for Events.

use decree_wire::group::MemberId;
use decree_wire::member::{HandOver, Learner, Promote, Remove, Settle, path};
use kube::ResourceExt;
use serde::de::IgnoredAny;

use crate::backend::raft::client::{Agent, Error, PeerClient};
use crate::backend::raft::step::LeaderRequest;
use crate::controller::group::fetch::Fetched;

/// Sends `order` to the leader.
pub(super) async fn ask(leader: &Agent, order: &LeaderRequest, calls: &PeerClient) -> Result<(), Error> {
    let answered: Result<IgnoredAny, Error> = match order.clone() {
        LeaderRequest::Learner { seen, id, place } => {
            calls.post(leader, path::LEARNER, &Learner { seen, id, place }).await
        }
        LeaderRequest::Promote { seen, id, instead_of } => {
            calls.post(leader, path::PROMOTE, &Promote { seen, id, instead_of }).await
        }
        LeaderRequest::Remove { seen, id, stays } => {
            calls.post(leader, path::REMOVE, &Remove { seen, id, stays }).await
        }
        LeaderRequest::Settle { seen } => calls.post(leader, path::SETTLE, &Settle { seen }).await,
        LeaderRequest::HandOver { to } => calls.post(leader, path::HAND_OVER, &HandOver { to }).await,
    };
    answered.map(drop)
}

/// The Event reason and message for a completed request.
pub(super) fn event_for(order: &LeaderRequest, fetched: &Fetched) -> (&'static str, String) {
    let who = |id: &MemberId| who(*id, fetched);
    match order {
        LeaderRequest::Learner { id, place, .. } => (
            "MemberAdded",
            format!("Replicating the log to member {id} in pod {} at {}.", place.pod, place.address),
        ),
        LeaderRequest::Promote { id, instead_of: None, .. } => {
            ("MemberPromoted", format!("Promoted {} to voter.", who(id)))
        }
        LeaderRequest::Promote { id, instead_of: Some(other), .. } => {
            ("MemberPromoted", format!("Promoted {} to voter, replacing {}.", who(id), who(other)))
        }
        LeaderRequest::Remove { id, stays: true, .. } => {
            ("MemberDemoted", format!("Demoted {} to learner.", who(id)))
        }
        LeaderRequest::Remove { id, stays: false, .. } => {
            ("MemberRemoved", format!("Removed {} from the group.", who(id)))
        }
        LeaderRequest::Settle { .. } => {
            ("ChangeSettled", "Completed a pending membership change.".to_owned())
        }
        LeaderRequest::HandOver { to } => {
            ("LeaderHandedOver", format!("Requested a leadership transfer to {}.", who(to)))
        }
    }
}

/// Describes a member by its id and, if known, its pod.
fn who(id: MemberId, fetched: &Fetched) -> String {
    let answers = |answer: &Option<decree_wire::member::Member>| answer.as_ref().is_some_and(|a| a.id == id);
    let there = fetched.pods.iter().find(|asked| answers(&asked.answer)).map(|asked| asked.pod.name_any());
    let status = fetched.object.status.as_ref();
    let known = || {
        let members = status.map(|status| status.members.as_slice()).unwrap_or_default();
        members.iter().find(|member| member.id == id.to_string()).map(|member| member.pod.clone())
    };
    match there.or_else(known) {
        Some(pod) => format!("member {id} in pod {pod}"),
        None => format!("member {id}"),
    }
}
