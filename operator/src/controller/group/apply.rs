//! Step 4: executes the plan and reports the result. Also writes the status.

mod gate;
mod recover;
mod request;
#[cfg(test)]
mod tests;

use decree_crds::group::status::{ConsensusGroupStatus, EngineStatus, GenesisStatus};
use decree_crds::{ConsensusGroup, labels};
use decree_wire::group::Genesis;
use decree_wire::member::{Initialize, Join, Recover, path};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::fetch::{self, Fetched};
use crate::backend::raft::client;
use crate::backend::raft::genesis;
use crate::backend::raft::name::GroupName;
use crate::backend::raft::pod::QueriedPod;
use crate::backend::raft::step::{Plan, Step};
use crate::controller::api::{self, REQUEST_TIMEOUT};
use crate::controller::context::Context;
use crate::model::conditions::{Alert, Problem};

/// The result of executing a plan.
#[derive(Debug, Default)]
pub struct Applied {
    /// Failed API server requests.
    pub problems: Vec<Problem>,
    /// Warnings about requests that a sidecar refused.
    pub alerts: Vec<Alert>,
    /// The state changed, through this plan or another writer, and must be read again.
    pub look_again: bool,
    /// Events to publish, as reason and message.
    pub told: Vec<(&'static str, String)>,
}

/// Why a request to the API server failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API request failed.
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// The request timed out.
    #[error("no response from the API server within {REQUEST_TIMEOUT:?}")]
    Late,
    /// The read that precedes the write failed.
    #[error(transparent)]
    Fetch(#[from] fetch::Error),
}

impl From<api::Error> for Error {
    fn from(error: api::Error) -> Self {
        match error {
            api::Error::Api(error) => Self::Api(error),
            api::Error::Late => Self::Late,
        }
    }
}

impl Error {
    fn is_gone(&self) -> bool {
        matches!(self, Self::Api(kube::Error::Api(status)) if matches!(status.code, 404 | 409))
    }
}

/// Executes the plan's step concurrently with the actions that do not change the membership.
pub async fn apply(
    name: &GroupName,
    plan: &Plan,
    costs: &[(String, &'static str)],
    fetched: &Fetched,
    context: &Context,
) -> Applied {
    let side_actions = Box::pin(side_actions(name, plan, costs, fetched, context));
    let step = Box::pin(step(name, plan.step.as_ref(), fetched, context));
    let (mut side_actions, mut step) = futures::future::join(side_actions, step).await;
    step.problems.append(&mut side_actions.problems);
    step.alerts.append(&mut side_actions.alerts);
    let applied = Applied { look_again: step.look_again || side_actions.look_again, ..step };
    if !applied.look_again {
        // Skipped when another round follows, because the reasons would be out of date immediately.
        Box::pin(explain_closed_gates(name, plan, fetched, context)).await;
    }
    applied
}

/// Records on each pod why its readiness gate is closed, unless the pod already has that reason.
async fn explain_closed_gates(name: &GroupName, plan: &Plan, fetched: &Fetched, context: &Context) {
    for (pod, reason) in &plan.closed {
        let closed = |queried: &QueriedPod| gate::closed(&queried.pod, *reason, Timestamp::now());
        let Some(closed) = fetched.pod(pod).and_then(closed) else { continue };
        // The reason is only informational, so a failure does not affect the group.
        if let Err(error) = write_gate(name, pod, &closed, context).await {
            tracing::debug!(group = %name, pod, %error, "failed to record why a readiness gate is closed");
        }
    }
}

async fn side_actions(
    name: &GroupName,
    plan: &Plan,
    costs: &[(String, &'static str)],
    fetched: &Fetched,
    context: &Context,
) -> Applied {
    let mut applied = Applied::default();
    for pod in &plan.opens {
        let Some(queried) = fetched.pod(pod) else { continue };
        let open = gate::open(&queried.pod, Timestamp::now());
        let opened = write_gate(name, pod, &open, context).await;
        record_api_result(opened, &format!("open the readiness gate of pod {pod}"), &mut applied);
    }
    for (pod, cost) in costs {
        let marked = set_deletion_cost(name, pod, cost, context).await;
        record_api_result(marked, &format!("set the deletion cost of pod {pod}"), &mut applied);
    }
    join(plan, fetched, context, &mut applied).await;
    record_results(recover::send_addresses(&plan.tells, fetched, &context.calls).await, &mut applied);
    record_results(allow_exit(&plan.let_go, fetched, &context.calls).await, &mut applied);
    record_results(recover::renew(&plan.renews, fetched, &context.calls).await, &mut applied);
    applied
}

async fn step(name: &GroupName, step: Option<&Step>, fetched: &Fetched, context: &Context) -> Applied {
    let mut applied = Applied::default();
    match step {
        None => {}
        Some(Step::Remember { genesis, lost }) => {
            let patch = json!({"genesis": genesis_patch(genesis::to_status(genesis, *lost))});
            let is_successor = stored_genesis(&fetched.object).and(genesis.parent()).is_some();
            let message = || recover::genesis_message(genesis, *lost, is_successor);
            record_genesis(name, patch, message, fetched, context, &mut applied).await;
        }
        Some(Step::Find { pod, topic }) => {
            let Some(agent) = fetched.agent(pod) else { return applied };
            let uid = fetched.object.uid().unwrap_or_default();
            applied.look_again = recover::find(name, agent, uid, topic.as_str(), context).await;
        }
        Some(Step::Resume { genesis, last }) => {
            let started = GenesisStatus { asked: 1, ..genesis::to_status(genesis, None) };
            let mut patch = json!({"genesis": genesis_patch(started)});
            if let Some(last) = last {
                // Later epochs must not reuse a position that is on the topic.
                patch["committed"] = json!(last);
            }
            let message = || recover::resumed(genesis, *last);
            record_genesis(name, patch, message, fetched, context, &mut applied).await;
        }
        Some(Step::Initialize { pod, genesis, place }) => {
            let body = Initialize { genesis: genesis.clone(), place: place.clone() };
            let start = StartRequest { pod, genesis, path: path::INITIALIZE, body: &body };
            start.send(name, fetched, context, &mut applied).await;
        }
        Some(Step::Hold { pods }) => {
            record_results(recover::hold(pods, fetched, &context.calls).await, &mut applied)
        }
        Some(Step::Recover { pod, genesis, place }) => {
            let body = Recover { genesis: genesis.clone(), place: place.clone() };
            let start = StartRequest { pod, genesis, path: path::RECOVER, body: &body };
            start.send(name, fetched, context, &mut applied).await;
        }
        Some(Step::Survey { pod, genesis }) => {
            let Some(agent) = fetched.agent(pod) else { return applied };
            // The survey fences the topic permanently. Record first that the epoch is ending, so that it is
            // never treated as live again.
            if !mark_ending(name, fetched, context, &mut applied).await {
                return applied;
            }
            match recover::survey(name, agent, genesis, context).await {
                Ok(()) => applied.look_again = true,
                Err(warning) => applied.alerts.push(warning),
            }
        }
        Some(Step::Restore { pod, genesis, place }) => {
            let body = Recover { genesis: genesis.clone(), place: place.clone() };
            let start = StartRequest { pod, genesis, path: path::RESTORE, body: &body };
            start.send(name, fetched, context, &mut applied).await;
        }
        Some(Step::Lead { pod, order: request }) => {
            let Some(agent) = fetched.agent(pod) else { return applied };
            match request::send(agent, request, &context.calls).await {
                Ok(()) => {
                    applied.told.push(request::event_for(request, fetched));
                    applied.look_again = true;
                }
                Err(error) => record_step_failure(&error, &mut applied),
            }
        }
    }
    applied
}

fn record_api_result(result: Result<(), Error>, what: &str, applied: &mut Applied) {
    match result {
        // Ignore a deleted pod or a write conflict. The next round sees the new state.
        Err(error) if !error.is_gone() => {
            applied.problems.push(Problem::transient("ApplyFailed", format!("Failed to {what}: {error}.")));
        }
        Ok(()) | Err(_) => {}
    }
}

/// Handles a failed step, which may or may not have taken effect. The next round finds out. A permanent
/// refusal becomes a warning.
fn record_step_failure(error: &client::Error, applied: &mut Applied) {
    tracing::info!(%error, "group membership step failed");
    match error {
        // Another operator was faster, or the leader has changed.
        client::Error::Refused { status: 409 | 421, .. } => applied.look_again = true,
        error if error.retryable() => {}
        error => applied.alerts.push(Alert {
            reason: "StepRefused",
            message: format!(
                "A sidecar refused a membership step: {error}. Check the sidecar's logs and whether it is \
                 older than the operator."
            ),
        }),
    }
}

/// Handles a failed recovery step. A 409 becomes a warning, because it will recur unless our view of the
/// member is stale.
fn record_recovery_failure(error: &client::Error, applied: &mut Applied) {
    match error {
        client::Error::Refused { status: 409, .. } => {
            tracing::info!(%error, "group recovery step refused");
            let message = format!("A sidecar refused a recovery step: {error}.");
            applied.alerts.push(Alert { reason: "StepRefused", message });
        }
        error => record_step_failure(error, applied),
    }
}

fn record_results(results: Vec<recover::RequestResult>, applied: &mut Applied) {
    for result in results {
        match result {
            Ok(what) => {
                applied.look_again = true;
                applied.told.extend(what);
            }
            Err(error) => record_recovery_failure(&error, applied),
        }
    }
}

async fn join(plan: &Plan, fetched: &Fetched, context: &Context, applied: &mut Applied) {
    let status = fetched.object.status.as_ref().and_then(|status| status.genesis.as_ref());
    let Some(Ok(genesis)) = status.map(genesis::from_status) else { return };
    let agents = plan.joins.iter().filter_map(|pod| fetched.agent(pod));
    let body = Join { genesis };
    let requests = agents.map(|agent| context.calls.post::<_, IgnoredAny>(agent, path::JOIN, &body));
    for response in futures::future::join_all(requests).await {
        match response {
            Ok(_) => applied.look_again = true,
            Err(error) => record_step_failure(&error, applied),
        }
    }
}

/// Tells terminating voters that they may exit and keep their vote.
async fn allow_exit(
    pods: &[String],
    fetched: &Fetched,
    peers: &client::PeerClient,
) -> Vec<recover::RequestResult> {
    let agents = pods.iter().filter_map(|pod| fetched.agent(pod));
    let requests = agents.map(|agent| async move {
        peers.post::<_, IgnoredAny>(agent, path::LET_GO, &()).await.map(|_| None)
    });
    futures::future::join_all(requests).await
}

/// Serializes a genesis as a merge patch that replaces the previous one. Absent fields become `null`, so that
/// old values are removed.
fn genesis_patch(genesis: GenesisStatus) -> Value {
    let mut patch = json!(genesis);
    if let Some(fields) = patch.as_object_mut() {
        for absent in ["ending", "lost", "ancestors"] {
            fields.entry(absent).or_insert(Value::Null);
        }
    }
    patch
}

/// Writes the status patch that holds the genesis, unless the stored genesis has changed since planning.
async fn record_genesis(
    name: &GroupName,
    patch: Value,
    message: impl FnOnce() -> String,
    fetched: &Fetched,
    context: &Context,
    applied: &mut Applied,
) {
    let written = patch_genesis(name, patch, fetched, context);
    match written.await {
        Ok(written) => {
            applied.look_again = true;
            if written.is_some() {
                applied.told.push(("GenesisDecided", message()));
            }
        }
        Err(error) => record_api_result(Err(error), "write status.genesis", applied),
    }
}

/// Sets `status.genesis.ending` if necessary. Returns whether it is now set.
async fn mark_ending(name: &GroupName, fetched: &Fetched, context: &Context, applied: &mut Applied) -> bool {
    if stored_genesis(&fetched.object).is_some_and(|genesis| genesis.ending) {
        return true;
    }
    let written = patch_genesis(name, json!({"genesis": {"ending": true}}), fetched, context);
    match written.await {
        Ok(written) => {
            applied.look_again |= written.is_none();
            written.is_some()
        }
        Err(error) => {
            record_api_result(Err(error), "write status.genesis.ending", applied);
            false
        }
    }
}

/// A request for the first member of an epoch to start it.
struct StartRequest<'a, B> {
    pod: &'a str,
    genesis: &'a Genesis,
    path: &'static str,
    body: &'a B,
}

impl<B: Serialize + Sync> StartRequest<'_, B> {
    /// Increments `status.genesis.asked`, then sends the request.
    async fn send(&self, name: &GroupName, fetched: &Fetched, context: &Context, applied: &mut Applied) {
        let Self { pod, genesis, path, body } = self;
        let Some(agent) = fetched.agent(pod) else { return };
        let previous = start_requests(&fetched.object);
        let incremented = patch_genesis(name, json!({"genesis": {"asked": previous + 1}}), fetched, context);
        let incremented = match incremented.await {
            Ok(Some(incremented)) => incremented,
            Ok(None) => {
                applied.look_again = true;
                return;
            }
            Err(error) => return record_api_result(Err(error), "write status.genesis.asked", applied),
        };
        match context.calls.post::<_, IgnoredAny>(agent, path, body).await {
            Ok(_) => {
                applied.look_again = true;
                let verb = match *path == path::RESTORE {
                    true => "is restoring the log to start the group",
                    false => "started the group",
                };
                applied.told.push(("GroupBegun", format!("Member {} in pod {pod} {verb}.", genesis.first)));
            }
            Err(error) => {
                if previous == 0 && error.is_unsent() {
                    // Our request was never sent, so roll back the counter. Any other operator increments it
                    // before sending, which makes this write fail.
                    let rolled_back =
                        compare_and_swap(name, &incremented, json!({"genesis": {"asked": 0}}), context).await;
                    record_api_result(rolled_back.map(drop), "write status.genesis.asked", applied);
                }
                match *path {
                    path::RECOVER | path::RESTORE => record_recovery_failure(&error, applied),
                    _ => record_step_failure(&error, applied),
                }
            }
        }
    }
}

fn start_requests(group: &ConsensusGroup) -> i64 {
    stored_genesis(group).map_or(0, |genesis| genesis.asked)
}

fn stored_genesis(group: &ConsensusGroup) -> Option<&GenesisStatus> {
    group.status.as_ref()?.genesis.as_ref()
}

/// Reads the group again, and patches its status only if its UID and genesis are those that the plan was based
/// on. Returns the updated group, or `None` if they are not.
async fn patch_genesis(
    name: &GroupName,
    patch: Value,
    fetched: &Fetched,
    context: &Context,
) -> Result<Option<ConsensusGroup>, Error> {
    match fetch::read_group(name, context).await? {
        Some(fresh)
            if fresh.uid() == fetched.object.uid()
                && stored_genesis(&fresh) == stored_genesis(&fetched.object) =>
        {
            compare_and_swap(name, &fresh, patch, context).await
        }
        Some(_) | None => Ok(None),
    }
}

/// Patches the status by compare-and-swap. Returns the updated group, or `None` if it has changed since
/// `observed` was read.
async fn compare_and_swap(
    name: &GroupName,
    observed: &ConsensusGroup,
    patch: Value,
    context: &Context,
) -> Result<Option<ConsensusGroup>, Error> {
    let written = compare_and_swap_uncached(&context.client, name, observed, patch).await?;
    if let Some(group) = &written {
        context.group_cache().record_write(name, api::version(group));
    }
    Ok(written)
}

/// Like [`compare_and_swap`], but does not update the reconcile cache.
///
/// This compare-and-swap, not the Lease, is what prevents two operators that both believe they are the leader
/// from starting two different logs.
async fn compare_and_swap_uncached(
    client: &Client,
    name: &GroupName,
    observed: &ConsensusGroup,
    patch: Value,
) -> Result<Option<ConsensusGroup>, Error> {
    let api = Api::<ConsensusGroup>::namespaced(client.clone(), &name.namespace);
    let patch = json!({
        "metadata": {"uid": observed.uid(), "resourceVersion": observed.resource_version()},
        "status": patch,
    });
    let parameters = PatchParams {
        field_manager: Some(labels::GENESIS_FIELD_MANAGER.to_owned()),
        ..PatchParams::default()
    };
    Ok(api::unless_gone(api.patch_status(&name.name, &parameters, &Patch::Merge(patch))).await?)
}

/// Binds the group to an engine, unless another writer has changed the binding.
///
/// # Errors
/// If the API request fails.
pub async fn bind(
    name: &GroupName,
    engine: &EngineStatus,
    fetched: &Fetched,
    context: &Context,
) -> Result<(), Error> {
    let bound = |group: &ConsensusGroup| group.status.as_ref().and_then(|status| status.engine.clone());
    let fresh = fetch::read_group(name, context).await?;
    let Some(fresh) = fresh.filter(|fresh| bound(fresh) == bound(&fetched.object)) else { return Ok(()) };
    compare_and_swap(name, &fresh, json!({"engine": engine}), context).await.map(drop)
}

/// Writes a pod's readiness gate condition.
async fn write_gate(name: &GroupName, pod: &str, gate: &Value, context: &Context) -> Result<(), Error> {
    let api = Api::<Pod>::namespaced(context.client.clone(), &name.namespace);
    let parameters = PatchParams::apply(labels::FIELD_MANAGER).force();
    Ok(api::with_timeout(api.patch_status(pod, &parameters, &Patch::Apply(gate))).await.map(drop)?)
}

/// Sets a pod's deletion cost annotation. Uses the status subresource, because permission to patch whole pods
/// would allow running arbitrary code in them.
async fn set_deletion_cost(name: &GroupName, pod: &str, cost: &str, context: &Context) -> Result<(), Error> {
    let patch = json!({"metadata": {"annotations": {labels::POD_DELETION_COST: cost}}});
    let api = Api::<Pod>::namespaced(context.client.clone(), &name.namespace);
    let parameters =
        PatchParams { field_manager: Some(labels::FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    Ok(api::with_timeout(api.patch_status(pod, &parameters, &Patch::Merge(patch))).await.map(drop)?)
}

/// Applies the status, except `genesis` and `engine`, which are written by compare-and-swap. A deleted group
/// is not an error.
///
/// # Errors
/// If the API request fails.
pub async fn status(name: &GroupName, status: &ConsensusGroupStatus, context: &Context) -> Result<(), Error> {
    let mut updated = Box::new(ConsensusGroup::new(&name.name, Default::default()));
    updated.metadata.namespace = Some(name.namespace.clone());
    updated.status = Some(ConsensusGroupStatus { genesis: None, engine: None, ..status.clone() });
    if let Some(group) = api::apply_status(&*updated, context).await? {
        context.group_cache().record_write(name, api::version(&group));
    }
    Ok(())
}
