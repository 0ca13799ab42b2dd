//! Recovery requests to sidecars: address updates, ending an epoch, inspecting the decisions topic and moving
//! members to the next epoch.

use std::collections::BTreeMap;
use std::time::Instant;

use decree_wire::group::{Genesis, MemberId};
use decree_wire::member::{Find, Found, Hold, Place, Places, Recover, Survey, Surveyed, path};
use decree_wire::position::{Incarnation, Position};
use futures::future::join_all;
use serde::de::IgnoredAny;

use crate::backend::raft::client::{Agent, Error, PeerClient};
use crate::backend::raft::facts::Lost;
use crate::backend::raft::genesis;
use crate::backend::raft::name::GroupName;
use crate::controller::context::Context;
use crate::controller::group::fetch::Fetched;
use crate::model::conditions::Alert;

/// The result of a request, with an optional Event as reason and message.
pub(super) type RequestResult = Result<Option<(&'static str, String)>, Error>;

/// Tells members to stop participating in an epoch that cannot continue.
pub(super) async fn hold(
    pods: &[(String, Incarnation)],
    fetched: &Fetched,
    peers: &PeerClient,
) -> Vec<RequestResult> {
    let requests = pods.iter().filter_map(|(pod, incarnation)| Some((pod, fetched.agent(pod)?, incarnation)));
    let requests = requests.map(|(pod, agent, incarnation)| async move {
        let body = Hold { incarnation: incarnation.clone() };
        peers.post::<_, IgnoredAny>(agent, path::HOLD, &body).await?;
        let message = format!("The member in pod {pod} stopped participating in incarnation {incarnation}.");
        Ok(Some(("MemberHeld", message)))
    });
    join_all(requests).await
}

/// Asks a sidecar which log the decisions topic holds, and caches the result for the group with this UID.
/// Returns whether the lookup succeeded.
pub(super) async fn find(
    name: &GroupName,
    agent: &Agent,
    uid: String,
    topic: &str,
    context: &Context,
) -> bool {
    let body = Find { topic: topic.to_owned() };
    let response = context.calls.post::<_, Found>(agent, path::FIND, &body).await;
    let found = response.map_err(|error| match error {
        Error::Refused { status: 409 | 503, why: reason, .. } => reason,
        error => error.to_string(),
    });
    let succeeded = found.is_ok();
    context.group_cache().record_decisions(name, (uid, topic.to_owned()), found, Instant::now());
    succeeded
}

/// The Event message for a re-created group that resumes an existing epoch.
pub(super) fn resumed(genesis: &Genesis, last: Option<Position>) -> String {
    let incarnation = &genesis.incarnation;
    match last {
        None => format!("Resumed incarnation {incarnation}, as reported by the group's pods."),
        Some(last) => format!(
            "Resumed incarnation {incarnation}. No pod has its log, but the decisions topic or the bucket has it up to \
             position {last}."
        ),
    }
}

/// Asks a sidecar what an ended epoch published, and caches the result. Returns a warning if the topic cannot
/// be read yet.
pub(super) async fn survey(
    name: &GroupName,
    agent: &Agent,
    genesis: &Genesis,
    context: &Context,
) -> Result<(), Alert> {
    let body = Survey { genesis: genesis.clone() };
    let response = context.calls.post::<_, Surveyed>(agent, path::SURVEY, &body).await;
    let surveyed = response.as_ref().ok().copied();
    context.group_cache().record_survey(name, &genesis.incarnation, surveyed, Instant::now());
    response.map(drop).map_err(|error| {
        tracing::info!(%error, "cannot read the group's decisions topic yet");
        unreadable_warning(name, &error, genesis)
    })
}

fn unreadable_warning(name: &GroupName, error: &Error, genesis: &Genesis) -> Alert {
    let reason = match error {
        Error::Refused { status: 409 | 503, why: reason, .. } => reason.clone(),
        error => error.to_string(),
    };
    Alert {
        reason: "PublishedUnread",
        message: format!(
            "Cannot read the decisions topic: {reason}. Recovery continues automatically once it is readable. \
             If the topic is permanently lost, accept the loss to continue with the pods' log, or an empty \
             one if they have none: `{}`.",
            name.recover_command(&genesis.incarnation)
        ),
    }
}

/// The Event message for a newly recorded genesis. `is_successor` is true if it replaces an earlier genesis.
pub(super) fn genesis_message(new: &Genesis, lost: Option<Lost>, is_successor: bool) -> String {
    let incarnation = &new.incarnation;
    let first = new.first;
    let parent = if is_successor { new.parent() } else { None };
    match (parent, lost) {
        (None, _) => format!("Created incarnation {incarnation} with first member {first}."),
        (Some(parent), Some(_)) => format!(
            "Continuing as incarnation {incarnation} with first member {first}. The data loss in incarnation {} \
             was accepted by annotation.",
            parent.incarnation
        ),
        (Some(parent), None) => format!(
            "Continuing as incarnation {incarnation} with first member {first}. No acknowledged \
             entry of incarnation {} was lost.",
            parent.incarnation
        ),
    }
}

/// Sends members the current addresses of their peers.
pub(super) async fn send_addresses(
    updates: &[(String, BTreeMap<MemberId, Place>)],
    fetched: &Fetched,
    peers: &PeerClient,
) -> Vec<RequestResult> {
    let Some(genesis) = stored_genesis(fetched) else { return vec![] };
    let requests = updates.iter().filter_map(|(pod, places)| Some((fetched.agent(pod)?, places)));
    let requests = requests.map(|(agent, places)| {
        let body = Places { incarnation: genesis.incarnation.clone(), places: places.clone() };
        async move { peers.post::<_, IgnoredAny>(agent, path::PLACES, &body).await.map(|_| None) }
    });
    join_all(requests).await
}

/// Tells members that hold an earlier epoch's log to discard it and join the current epoch.
pub(super) async fn renew(pods: &[String], fetched: &Fetched, peers: &PeerClient) -> Vec<RequestResult> {
    let Some(genesis) = stored_genesis(fetched) else { return vec![] };
    let requests = pods.iter().filter_map(|pod| {
        let queried = fetched.pod(pod)?;
        Some((pod, queried.agent.as_ref()?, queried.place()?))
    });
    let requests = requests.map(|(pod, agent, place)| {
        let body = Recover { genesis: genesis.clone(), place };
        async move {
            peers.post::<_, IgnoredAny>(agent, path::RECOVER, &body).await?;
            Ok(Some(("MemberRenewed", format!("Pod {pod} is discarding its old log to rejoin the group."))))
        }
    });
    join_all(requests).await
}

fn stored_genesis(fetched: &Fetched) -> Option<Genesis> {
    genesis::from_status(fetched.object.status.as_ref()?.genesis.as_ref()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::raft::plan::tests::group;

    #[test]
    fn an_unreadable_topic_is_reported_with_a_command_for_this_group() {
        let facts = group(&[1], &[]);
        let error = Error::Refused { agent: "opa-1".into(), status: 503, why: "no broker".into() };
        let message = unreadable_warning(&facts.name, &error, facts.genesis.as_ref().unwrap()).message;
        let command = "`kubectl -n shop annotate consensusgroup policy decree.dev/recover=one --overwrite`";
        assert!(message.contains("no broker") && message.contains(command), "{message}");
    }
}
