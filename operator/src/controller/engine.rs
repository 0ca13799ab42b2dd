//! The `DecisionEngine` reconciler: fetch, validate, plan, apply, remediate, then write the status.

pub mod apply;
pub mod bound_group;
mod broker_quotas;
pub mod ca_bundle;
pub mod events;
pub mod evict;
pub mod fetch;
pub mod lifecycle;
mod log_backend;
pub mod mirror;
mod observed;
pub mod plan;
pub mod remediate;
pub mod status;
mod writes;

use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_crds::DecisionEngine;
use decree_crds::engine::status::DecisionEngineStatus;
use decree_wire::position::EngineName;
use k8s_openapi::jiff::Timestamp;
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};

use self::fetch::Fetched;
use self::plan::Plan;
use self::plan::rollout::{self, RolloutPlan};
use crate::controller::cache::quotas::QuotaReport;
use crate::controller::context::Context;
use crate::controller::reconciler::{Error, Next, ROUND_TIMEOUT, Reconciler, causes, rounds};
use crate::kubernetes::workloads::Workloads;
use crate::model::conditions::{Alert, Problem};
use crate::model::{lent_headers, removed_spellings, validate};

/// Maximum rounds per reconcile. Provisioning takes several: for example, a new topic must be inspected
/// before its first settings entry is appended.
const MAX_ROUNDS: usize = 6;
/// Requeue delay when the rounds are used up and work remains.
const YIELD_DELAY: Duration = Duration::from_millis(500);
/// Requeue delay after a reconcile that failed with an [`Error`].
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Moves one engine toward its desired state and updates its status.
///
/// # Errors
/// Fails if the API server cannot be read or written, or if a round times out.
pub async fn reconcile(object: Arc<DecisionEngine>, context: Arc<Context>) -> Result<Action, Error> {
    let name = name_of(object.as_ref());
    let reconciler = Reconciler {
        leadership: &context.leads,
        durations: &context.metrics.reconcile_seconds,
        results: &context.metrics.reconciles,
        yield_delay: YIELD_DELAY,
    };
    reconciler.run(reconcile_or_finalize(&object, &name, &context)).await
}

async fn reconcile_or_finalize(
    object: &DecisionEngine,
    name: &EngineName,
    context: &Context,
) -> Result<Next, Error> {
    if object.metadata.deletion_timestamp.is_none() && !lifecycle::is_paused(object) {
        let next =
            rounds(MAX_ROUNDS, || round(name, context), || Error::Late(format!("engine {name}"))).await;
        match &next {
            Ok(_) => context.engine_cache().record_success(name),
            // Most failures are transient, so report only the second in a row.
            Err(error) if context.engine_cache().record_failure(name) => {
                report_failure(name, error, context).await
            }
            Err(_) => {}
        }
        return next;
    }
    let result =
        tokio::time::timeout(ROUND_TIMEOUT, Box::pin(lifecycle::finalize_or_pause(name, context))).await;
    match result.map_err(|_| Error::Late(format!("engine {name}")))? {
        Ok(Some(delay)) => Ok(Next::Requeue { delay, problem: None }),
        Ok(None) => Ok(Next::AwaitChange),
        Err(error) => Err(Error::Status(format!("engine {name}"), error.into())),
    }
}

/// Reports a failed reconcile in the `Ready` condition, on a best-effort basis.
async fn report_failure(name: &EngineName, error: &Error, context: &Context) {
    let message = causes(error).pop().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
    if let Err(error) = Box::pin(lifecycle::set_not_ready(name, error.reason(), message, context)).await {
        tracing::debug!(engine = %name, %error, "failed to report the reconcile error in the status");
    }
}

async fn round(name: &EngineName, context: &Context) -> Result<Next, Error> {
    let fetched = fetch::fetch(name, context)
        .await
        .map_err(|error| Error::Fetch(format!("engine {name}"), error.into()))?;
    let Some(mut fetched) = fetched else {
        context.forget(name);
        return Ok(Next::AwaitChange);
    };
    let synced = lifecycle::sync_finalizer(name, &fetched.object, context).await;
    synced.map_err(|error| Error::Status(format!("engine {name}"), error.into()))?;
    let outdated_spec = convert_outdated_spec(&mut fetched);
    let mut remediation = remediate::RemediationResult::default();
    let mut quotas = QuotaReport::default();
    let (mut plan, applied, rollouts) = match validate::validate(&fetched.object) {
        Ok(engine) => {
            let pods = rollout::workload_pods(&engine, &fetched);
            let workloads = Box::pin(Workloads::read(&context.client, &name.namespace, &pods)).await;
            let rollouts = rollout::plan(&engine, &fetched, &workloads);
            let plan = plan::plan_with_rollouts(&engine, &fetched, &rollouts);
            let mut applied = apply::apply(&engine, &plan, &fetched, context).await;
            remediation = remediate::remediate(&engine, &fetched, &workloads, context).await;
            applied.problems.append(&mut remediation.problems);
            quotas = broker_quotas::reconcile(&engine, &fetched, context);
            (plan, applied, Some(rollouts))
        }
        Err(problem) => {
            if let Err(error) = ca_bundle::renew(name, &fetched.object, context).await {
                tracing::warn!(engine = %name, %error, "failed to refresh the sidecars' issuer CA bundle");
            }
            (invalid_spec_plan(&fetched, problem), apply::Applied::default(), None)
        }
    };
    plan::read_only::keep_condition(&fetched, &mut plan.alerts);
    plan.alerts.extend(outdated_spec);
    plan.alerts.append(&mut remediation.alerts);
    plan.alerts.extend(quotas.alert.take());
    let problems = [plan.problems.as_slice(), &applied.problems].concat();
    let waiting = applied.look_again.then_some("Provisioning the log.");
    let waiting = waiting.or(applied.waiting).or(plan.waiting);
    let outcome = Outcome { plan, rollouts, applied, remediation, quotas, problems, waiting };
    write(name, &fetched, &outcome, context).await?;
    Ok(outcome.next(&fetched, name, context))
}

/// Makes this copy of a running engine valid if it has settings that only an earlier release accepted, and reports those.
fn convert_outdated_spec(fetched: &mut Fetched) -> Option<Alert> {
    let stored = fetched.stored_document().unwrap_or_default();
    let mut errors = removed_spellings::convert(&mut fetched.object);
    errors.extend(lent_headers::spare_running(&mut fetched.object, &stored));
    (!errors.is_empty()).then(|| Alert {
        reason: "SpecOutdated",
        message: format!("The engine keeps its behavior for now, but {}.", errors.join("; ")),
    })
}

struct Outcome {
    plan: Plan,
    /// `None` if the spec is invalid.
    rollouts: Option<RolloutPlan>,
    applied: apply::Applied,
    remediation: remediate::RemediationResult,
    quotas: QuotaReport,
    problems: Vec<Problem>,
    waiting: Option<&'static str>,
}

impl Outcome {
    fn next(&self, fetched: &Fetched, name: &EngineName, context: &Context) -> Next {
        // If the next Kafka poll is not due yet, yield to other engines.
        let due = context.engine_cache().is_due(name, Instant::now());
        if due && self.waiting.is_some() && self.applied.problems.is_empty() {
            return Next::Repeat;
        }
        if !self.problems.is_empty() {
            context.engine_cache().schedule_recheck(name, Instant::now());
        }
        let problem = self.problems.first().map(|problem| problem.reason);
        let has_agents = plan::agents(&fetched.pods).next().is_some();
        let periodic = context.engine_cache().requeue_delay(name, has_agents, Instant::now());
        let read_only = plan::read_only::recheck(&self.plan.alerts);
        let requested = [
            self.applied.again,
            self.remediation.again,
            self.quotas.requeue,
            read_only,
            rollout::recheck(fetched, self.rollouts.as_ref()),
        ]
        .into_iter()
        .flatten();
        Next::Requeue { delay: requested.fold(periodic, Duration::min), problem }
    }
}

/// The plan for an invalid spec: no actions, and the log identity carried over from the status.
fn invalid_spec_plan(fetched: &Fetched, problem: Problem) -> Plan {
    let status = fetched.object.status.as_ref();
    let (topic, log) = status.map(|status| (status.topic.clone(), status.log.clone())).unwrap_or_default();
    Plan { problems: vec![problem], topic, log, ..Plan::default() }
}

/// Writes the status if it changed, and publishes Events.
async fn write(
    name: &EngineName,
    fetched: &Fetched,
    outcome: &Outcome,
    context: &Context,
) -> Result<(), Error> {
    let previous = fetched.object.status.as_ref();
    let progress_due = context.engine_cache().is_progress_due(name, Instant::now());
    let now = Timestamp::now();
    let mut status = status::status(&status::StatusInputs {
        previous,
        generation: fetched.object.metadata.generation,
        problems: &outcome.problems,
        alerts: &outcome.plan.alerts,
        waiting: outcome.waiting,
        order: log_backend::name(&fetched.object.spec),
        topic: outcome.applied.made.clone().or(outcome.plan.topic.clone()),
        log: outcome.plan.log.clone(),
        pods: &fetched.pods,
        view: &fetched.view,
        poisoned: &outcome.remediation.poisoned,
        attempts: outcome.remediation.attempts.as_deref(),
        skipped: outcome.plan.skipped.as_deref(),
        passed: outcome.plan.passed.as_ref(),
        broker_quota_pods: outcome.quotas.pods.as_deref(),
        numbers: progress_due,
        now,
    });
    if let Some(generators) = &outcome.plan.generators {
        status.generators.clone_from(generators);
    }
    status.halted_at = status::halts::lowest_position(fetched, &outcome.remediation.poisoned);
    status.refused_skip = plan::skip::refusal_status(fetched, &outcome.plan.alerts);
    if let Some(rollouts) = &outcome.rollouts {
        status::rollouts::set_wanted(&mut status.rollouts, &rollouts.classes);
    }
    status::subscriptions::update(&mut status, &fetched.object, &fetched.view, progress_due, now);
    let transient = is_transient(fetched, outcome, previous, &status);
    let suppressed = context.engine_cache().suppresses_status(name, transient, Instant::now());
    if previous != Some(&status) && !suppressed {
        let written = apply::status(name, &fetched.object, &status, context).await;
        written.map_err(|error| Error::Status(format!("engine {name}"), error.into()))?;
        if progress_due {
            context.engine_cache().record_progress_write(name, Instant::now());
        }
    }
    let mut pending = if suppressed { vec![] } else { events::changes(&fetched.object, previous, &status) };
    pending.extend(events::handovers::changes(&fetched.object, &status.rollouts, &fetched.view));
    pending.extend(events::action_events(&fetched.object, outcome.applied.told.clone()));
    pending.extend(outcome.remediation.notes.clone());
    let pod_warnings = events::pod_warnings(Some(&fetched.object), &fetched.pods, &fetched.view);
    let has_unheard_agent = pod_warnings.iter().any(|warning| warning.reason == "NotHeard");
    context.metrics.set_has_unheard_agent(&fetched.object, has_unheard_agent);
    pending.extend(pod_warnings);
    context.events.publish(pending).await;
    Ok(())
}

/// Whether the new status is transient and not worth writing. That covers routine work on a ready engine, and
/// the first reconciles after an operator restart, before any heartbeat has arrived.
fn is_transient(
    fetched: &Fetched,
    outcome: &Outcome,
    previous: Option<&DecisionEngineStatus>,
    status: &DecisionEngineStatus,
) -> bool {
    let unchanged = previous.filter(|previous| {
        previous.observed_generation == status.observed_generation
            && previous.topic == status.topic
            && previous.log == status.log
            && previous.skipped == status.skipped
            && previous.rollouts == status.rollouts
            && previous.generators == status.generators
            && previous.broker_quota_pods == status.broker_quota_pods
    });
    let is_working = outcome.waiting.is_some();
    let has_no_heartbeats = plan::agents(&fetched.pods).next().is_some()
        && fetched.view.agents.values().all(|agent| agent.heartbeat.is_none());
    outcome.problems.is_empty()
        && unchanged.is_some_and(|previous| {
            (is_working && (fetched.topics.is_none() || status::is_ready(previous)))
                || (has_no_heartbeats && status::only_drops_conditions(previous, status))
        })
}

/// The controller's error policy: logs the error and requeues after a fixed delay.
#[allow(clippy::needless_pass_by_value)] // the controller dictates this signature
pub(crate) fn on_error(object: Arc<DecisionEngine>, error: &Error, _: Arc<Context>) -> Action {
    let cause = causes(error).join(": ");
    tracing::warn!(engine = %name_of(object.as_ref()), %error, cause, "reconcile failed");
    Action::requeue(RETRY_DELAY)
}

/// The object's namespace and name.
pub(crate) fn name_of<K: Resource>(object: &K) -> EngineName {
    EngineName { namespace: object.namespace().unwrap_or_default(), name: object.name_any() }
}
