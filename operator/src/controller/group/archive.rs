//! Asks a sidecar what S3 holds of a group's log. The operator itself has no access to the bucket.

use decree_wire::member::{Role, path};
use decree_wire::snapshot::Archived;

use crate::backend::raft::client::{Error, PeerClient};
use crate::backend::raft::facts::Archive;
use crate::backend::raft::pod::QueriedPod;
use crate::kubernetes::pods;

/// Looks up the archive, unless the group has a leader. The result is never cached, because only a lookup after
/// the old members are gone is final.
pub(super) async fn look_up(queried: &[QueriedPod], peers: &PeerClient) -> Archive {
    let has_leader =
        queried.iter().filter_map(|pod| pod.answer.as_ref()).any(|member| member.role == Role::Leader);
    if has_leader {
        return Archive::Unknown(None);
    }
    let responding = queried.iter().filter(|pod| pod.answer.is_some() && !pods::is_terminating(&pod.pod));
    // A dedicated voter may lack the access that the application's pods have.
    let responding =
        responding.max_by_key(|pod| pod.answer.iter().all(|member| member.cannot_lead.is_none()));
    let Some(agent) = responding.and_then(|pod| pod.agent.as_ref()) else {
        return Archive::Unknown(None);
    };
    match peers.get::<Option<Archived>>(agent, path::ARCHIVE).await {
        Ok(Some(archived)) => Archive::Found(archived),
        Ok(None) => Archive::Empty,
        Err(Error::Refused { status: 503, why: reason, .. }) => Archive::Unknown(Some(reason)),
        Err(error) => Archive::Unknown(Some(error.to_string())),
    }
}
