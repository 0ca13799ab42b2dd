//! Explains why a dedicated voter does not work. No I/O.

use std::time::Duration;

use decree_wire::pod::{CONTAINER, port};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;

use super::observed::{LOST, Observed, phase};
use crate::backend::raft::facts::Facts;
use crate::backend::raft::pod::{QueriedPod, has_started};
use crate::backend::raft::view::View;
use crate::backend::raft::voter_set;
use crate::kubernetes::pods;

/// How long a state is tolerated that a healthy start passes through briefly.
const SHORT_PATIENCE: Duration = Duration::from_secs(10);
/// The same for one that includes attaching a volume or pulling an image.
const LONG_PATIENCE: Duration = Duration::from_secs(90);

/// Something that keeps a voter from working.
#[derive(Debug)]
pub(super) struct Obstacle {
    /// What is wrong and what to do.
    pub(super) message: String,
    /// How long the voters may have had obstacles before this one is reported.
    pub(super) patience: Duration,
}

impl Obstacle {
    pub(super) fn at_once(message: String) -> Self {
        Self { message, patience: Duration::ZERO }
    }

    pub(super) fn failed(message: String) -> Self {
        Self { message, patience: SHORT_PATIENCE }
    }

    pub(super) fn slow(message: String) -> Self {
        Self { message, patience: LONG_PATIENCE }
    }
}

/// The most definite obstacle of any voter that should exist.
pub(super) fn find(
    observed: &Observed,
    all_pods: &[QueriedPod],
    facts: &Facts,
    view: Option<&View<'_>>,
) -> Option<Obstacle> {
    observed.set.as_ref()?;
    let of_voter = |ordinal| {
        let name = facts.voter_set.pod(ordinal);
        let pod = all_pods.iter().find(|queried| queried.pod.name_any() == name);
        of_claim(observed, &name, view).or_else(|| match pod {
            Some(queried) => of_pod(queried, facts, view),
            None => Some(Obstacle::failed(format!(
                "Voter {name} has not been created. A ResourceQuota or an admission policy may forbid it, which this \
                 shows: kubectl -n {} describe statefulset {}",
                facts.name.namespace, facts.voter_set.name
            ))),
        })
    };
    (0..facts.voter_pods).filter_map(of_voter).min_by_key(|obstacle| obstacle.patience)
}

/// The operator replaces such a voter by itself if others have the log.
fn of_claim(observed: &Observed, pod: &str, view: Option<&View<'_>>) -> Option<Obstacle> {
    let claim = observed.claim_of(pod)?;
    let is_doomed = claim.metadata.deletion_timestamp.is_some() || phase(claim) == Some(LOST);
    (is_doomed && view.is_none_or(|view| view.voters().len() == 1)).then(|| {
        Obstacle::failed(format!(
            "Claim {} is being deleted or has lost its volume, and no other voters are known to have the log. Keep pod \
             {pod} until the group has at least three working voters.",
            claim.name_any()
        ))
    })
}

fn of_pod(queried: &QueriedPod, facts: &Facts, view: Option<&View<'_>>) -> Option<Obstacle> {
    let pod = &queried.pod;
    let name = pod.name_any();
    if let Some(why) = queried.answer.as_ref().and_then(|response| response.cannot_lead.as_ref()) {
        return Some(Obstacle::failed(format!(
            "Voter {name} could not act as the leader, because {why}. Give the pods with the label decree.dev/voter the \
             same access as the application's pods."
        )));
    }
    // A voter that has worked and then stops is reported as `BelowVoters`.
    if pods::is_terminating(pod) || facts.pods.iter().any(|known| known.name == name && known.open) {
        return None;
    }
    let namespace = &facts.name.namespace;
    if let Some(why) = scheduling_failure(pod) {
        let claim = voter_set::claim(&name);
        return Some(Obstacle::failed(format!(
            "Voter {name} cannot be scheduled: {why} Check spec.voterPods and its claim: kubectl -n {namespace} describe \
             pvc {claim}. If the group has a leader and that claim's node is gone for good, delete the claim."
        )));
    }
    let describe = format!("kubectl -n {namespace} describe pod {name}");
    if let Some(why) = start_failure(pod) {
        return Some(Obstacle::failed(format!("Voter {name} cannot start ({why}). See: {describe}")));
    }
    if !has_started(pod) {
        return Some(Obstacle::slow(format!("Voter {name} has not started yet. See: {describe}")));
    }
    let is_cut_off = |view: &View<'_>| {
        let id = queried.answer.as_ref().map(|response| response.id);
        id.is_some_and(|id| view.place(id).is_some() && !view.is_reachable(id))
    };
    (queried.answer.is_none() || view.is_some_and(is_cut_off)).then(|| {
        Obstacle::failed(format!(
            "Voter {name} runs, but the operator or the leader cannot reach it. NetworkPolicies and the service mesh must \
             let the pods with the label decree.dev/voter use port {} with each other, the application's pods and the \
             operator, and reach the operator's webhook.",
            port::PEERS
        ))
    })
}

fn scheduling_failure(pod: &Pod) -> Option<&str> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    conditions
        .find(|condition| condition.type_ == "PodScheduled" && condition.status == "False")?
        .message
        .as_deref()
}

/// The reason for which the container waits, unless it is just being created.
fn start_failure(pod: &Pod) -> Option<&str> {
    let mut containers = pod.status.as_ref()?.container_statuses.iter().flatten();
    let waiting =
        containers.find(|container| container.name == CONTAINER)?.state.as_ref()?.waiting.as_ref()?;
    waiting.message.as_ref().and(waiting.reason.as_deref())
}
