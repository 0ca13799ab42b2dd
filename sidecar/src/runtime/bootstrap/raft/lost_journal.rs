//! Keeps a standalone member whose state directory was emptied from replaying the log into an application that has it.
//!
//! On Kubernetes, a sidecar's volume is empty only in a new pod. A standalone application can outlive it. An empty directory
//! is harmless only at the group's first start, so the member asks the others whether the group exists. The first listed
//! member does not start the group before every member has found that out.

use std::time::Duration;

use decree_wire::document::group::Fixed;
use decree_wire::heartbeat::Trouble;
use futures::future::join_all;
use tokio::time::sleep;

use crate::agent::Agent;
use crate::app::instance::InstanceDetector;
use crate::backend::raft::member::LocalMember;
use crate::backend::raft::membership::discovery;
use crate::backend::raft::peers::Target;
use crate::backend::raft::peers::client::PeerClient;
use crate::config::Locations;
use crate::runtime::bootstrap::backend::Error;
use crate::snapshot::volume;
use crate::{log, replica};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether the application may hold commands although the state directory has no journal.
pub(super) fn is_possible(agent: &Agent, locations: &Locations, detector: &dyn InstanceDetector) -> bool {
    let may_have_files = match &locations.volume {
        Some(root) => volume::is_released_to(root, &agent.pod().uid),
        None => !locations.state_in_memory,
    };
    (may_have_files || detector.at_startup().is_some()) && !replica::has_journal(&locations.state)
}

/// Makes the replica demand a new application if the group exists already.
pub(super) async fn check(
    member: &LocalMember,
    fixed: &Fixed,
    peers: &PeerClient,
    locations: &Locations,
) -> Result<(), Error> {
    if member.disk().has_state() || Box::pin(has_any_log(member, fixed, peers)).await {
        replica::invalidate_journals(&locations.state)
            .map_err(|error| log::Error::Invalid(format!("write to the state directory: {error}")))?;
    }
    member.set_wait_reason(None);
    Ok(())
}

/// Waits until one other member has a log, or all have none.
async fn has_any_log(member: &LocalMember, fixed: &Fixed, peers: &PeerClient) -> bool {
    let others = fixed.members.iter().filter(|listed| listed.pod != member.pod());
    let others: Vec<_> =
        others.map(|listed| Target { pod: listed.pod.clone(), address: listed.address.clone() }).collect();
    loop {
        let responses = join_all(others.iter().map(|target| discovery::has_log(peers, target))).await;
        if responses.contains(&Some(true)) {
            return true;
        }
        let silent = others.iter().zip(responses).filter(|(_, response)| response.is_none());
        let silent: Vec<_> = silent.map(|(target, _)| target.pod.as_str()).collect();
        if silent.is_empty() {
            return false;
        }
        let message = format!(
            "The group starts once every member reports an empty log; no response from {}.",
            silent.join(", ")
        );
        member.set_wait_reason(Some(Trouble { reason: "WaitingForGroup".into(), message }));
        sleep(POLL_INTERVAL).await;
    }
}
