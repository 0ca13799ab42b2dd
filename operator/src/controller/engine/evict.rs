//! Evicts one agent. On the Raft backend this transfers leadership first, and lets the group's own view of
//! its quorum override a disruption budget that only counts ready pods.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::group::MemberId;
use decree_wire::member::{HandOver, Member, path};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::ResourceExt;
use serde::de::IgnoredAny;

use crate::admission::inject::metadata::Status;
use crate::backend::raft::eviction_safety;
use crate::backend::raft::pod::agent;
use crate::backend::raft::transfer_target::transfer_target;
use crate::controller::api;
use crate::controller::context::Context;
use crate::kubernetes::evictor::Error;
use crate::kubernetes::pods;
use crate::model::spec::Engine;
use crate::resources::budget::allowing_unready_evictions;

/// The group state needed to evict one of its agents.
#[derive(Debug)]
pub(super) struct Group<'a> {
    /// An up-to-date list of the engine's pods.
    pub(super) pods: &'a [Arc<Pod>],
    /// The desired state of Decree's PodDisruptionBudget. `None` if the user provides their own.
    pub(super) budget: Option<PodDisruptionBudget>,
    /// `spec.electionTimeout`.
    pub(super) election_timeout: Duration,
}

impl Group<'_> {
    fn can_spare(&self, id: MemberId, leader: &Member) -> Result<(), String> {
        let is_terminating =
            |name: &str| self.pods.iter().any(|pod| pod.name_any() == name && pods::is_terminating(pod));
        eviction_safety::can_spare(leader, id, self.election_timeout, is_terminating)
    }

    /// Like [`Self::can_spare`], for a pod without whose replacement a rollout cannot continue.
    fn can_roll(&self, pod: &Pod, id: MemberId, leader: &Member) -> Result<(), String> {
        let agents = || self.pods.iter().filter(|pod| pods::is_injected(pod) && !pods::is_terminal(pod));
        let names: Vec<&str> = agents().filter_map(|pod| pod.metadata.name.as_deref()).collect();
        let is_durable = Status::of(pod).is_some_and(|status| status.claim.is_some())
            || self.budget.as_ref().is_some_and(|budget| *budget == allowing_unready_evictions(budget));
        let can_restart = !agents().any(|pod| pods::is_terminating(pod))
            && eviction_safety::can_restart(leader, &names, is_durable, self.election_timeout);
        if can_restart { Ok(()) } else { self.can_spare(id, leader) }
    }
}

/// Evicts a pod. `group` is `None` on the Kafka backend. Returns the leadership transfer target, if there was
/// a transfer. `is_inactive` is whether the pod's revision applies no commands.
///
/// # Errors
/// Fails if the pod was not evicted.
pub(super) async fn evict_pod(
    engine: &Engine,
    group: Option<&Group<'_>>,
    pod: &Pod,
    is_inactive: bool,
    context: &Context,
) -> Result<Option<MemberId>, Error> {
    let name = pod.name_any();
    let uid = pod.uid().unwrap_or_default();
    let evict = async || context.evictor.evict(&engine.name.namespace, &name, &uid).await;
    let Some(group) = group else { return evict().await.map(|()| None) };
    if !pods::is_injected(pod) {
        // The budget protects group members, and this pod is not one. With few members at first, the budget
        // would block it forever.
        context.evictor.mark_uninjected(&engine.name.namespace, &name, &uid).await?;
        return evict().await.map(|()| None);
    }
    let member = member(engine, group.pods, pod, context).await;
    if is_inactive {
        // No budget protects a pod that still waits for its volume, although it may be a voter.
        let (id, leader) = member.as_ref().ok_or_else(|| Error::Needed("it does not respond".into()))?;
        group.can_roll(pod, *id, leader).map_err(Error::Needed)?;
    }
    let transferred_to = match &member {
        Some((id, leader)) if leader.id == *id => transfer_leadership(engine, pod, leader, context).await,
        Some(_) | None => None,
    };
    let refused = match evict().await {
        // The budget is overridden only for unready pods, because a ready one is serving clients.
        Err(refused @ Error::Budget(_)) if !pods::is_ready(pod) => refused,
        evicted => return evicted.map(|()| transferred_to),
    };
    let Some((id, leader)) = member else { return Err(refused) };
    let Some(budget) = &group.budget else { return Err(refused) };
    if !is_inactive {
        group.can_spare(id, &leader).map_err(Error::Needed)?;
    }
    // While the budget is lifted, a drain may evict another unready pod too. A terminating voter keeps
    // serving until it is replaced or its grace period ends.
    tracing::info!(engine = %engine.name, pod = name, "group can spare the pod; lifting the budget");
    let evicted = match api::put(&engine.name, &allowing_unready_evictions(budget), context).await {
        Ok(()) => evict().await,
        Err(error) => {
            tracing::warn!(error, engine = %engine.name, "failed to lift the disruption budget");
            Err(refused)
        }
    };
    // Restore the budget immediately, whatever the result. If this fails or the operator exits first, the
    // next reconcile restores it.
    if let Err(error) = api::put(&engine.name, budget, context).await {
        tracing::warn!(error, engine = %engine.name, "failed to restore the disruption budget; will retry");
    }
    evicted.map(|()| transferred_to)
}

/// Returns the ID of the pod's member and the leader's view of the group. Falls back to the member's own view
/// if no leader responds.
async fn member(
    engine: &Engine,
    pods: &[Arc<Pod>],
    pod: &Pod,
    context: &Context,
) -> Option<(MemberId, Member)> {
    let query = async |pod: &Pod| {
        let agent = agent(pod, &engine.name.name)?;
        context.calls.get::<Member>(&agent, path::MEMBER).await.ok()
    };
    let member = query(pod).await?;
    let id = member.id;
    let leader = member.leader.filter(|leader| *leader != member.id);
    let place = leader.and_then(|leader| member.membership.as_ref()?.members.get(&leader));
    let leader_pod = place.and_then(|place| pods.iter().find(|pod| pod.name_any() == place.pod));
    let leader = match leader_pod {
        Some(pod) => query(pod).await,
        None => None,
    };
    Some((id, leader.unwrap_or(member)))
}

/// Transfers leadership away from a pod before its eviction, so that proposals do not wait for an election.
/// The eviction proceeds even if this fails, and the sidecar tries again during shutdown.
async fn transfer_leadership(
    engine: &Engine,
    pod: &Pod,
    member: &Member,
    context: &Context,
) -> Option<MemberId> {
    let agent = agent(pod, &engine.name.name)?;
    let to = transfer_target(member)?;
    match context.calls.post::<_, IgnoredAny>(&agent, path::HAND_OVER, &HandOver { to }).await {
        Ok(_) => Some(to),
        Err(error) => {
            tracing::info!(%error, engine = %engine.name, "leadership transfer before eviction failed");
            None
        }
    }
}
