//! Reconcile step 4: executes the plan's actions and collects the results.

pub(super) mod applied;

use std::time::{Duration, Instant};

use decree_crds::engine::status::SettingsStatus;
use decree_crds::labels;
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;

pub use self::applied::Applied;
use super::log_backend::{self, Round};
use super::observed::{Fetched, agents};
use super::plan::{Action, Plan};
pub use super::writes::status;
use crate::admission::inject::metadata::Status;
use crate::controller::api;
pub use crate::controller::api::Error;
use crate::controller::cache::acls;
use crate::controller::context::Context;
use crate::model::conditions::Problem;
use crate::model::spec::Engine;
use crate::remediation::detector::suspect::{ExpectedPod, View};

/// Executes the plan. A failed action blocks only later actions that depend on the same service.
pub async fn apply(engine: &Engine, plan: &Plan, fetched: &Fetched, context: &Context) -> Applied {
    let round = Round { name: &engine.name, plan, fetched, context };
    monitor_heartbeats(engine, round);
    let mut applied = Applied { again: schedule_acl_check(round), ..Applied::default() };
    track_trim(round, &mut applied);
    let marked = mark_settings_in_doubt(engine, plan, fetched, context).await;
    let may_append = marked.map_err(|problem| applied.problems.push(problem)).is_ok();
    let mut log_actions = write_objects(engine, round, &mut applied).await;
    log_actions.retain(|action| may_append || !matches!(action, Action::AppendSettings(_)));
    match log_backend::of(engine).provision(&log_actions, round, &mut applied).await {
        Err(error) => context.engine_cache().record_topics(&engine.name, None, Err(error), Instant::now()),
        Ok(()) if applied.look_again => context.engine_cache().invalidate_topics(&engine.name),
        Ok(()) => {}
    }
    applied
}

fn monitor_heartbeats(engine: &Engine, Round { name, plan, fetched, context }: Round<'_>) {
    let Some(settings) = &plan.follow else { return };
    let expected: Vec<ExpectedPod> = agents(&fetched.pods).map(|pod| expected(engine, pod)).collect();
    let voters: Vec<ExpectedPod> = agents(&fetched.voters).map(expected_voter).collect();
    if expected.is_empty() && voters.is_empty() && fetched.view == View::default() {
        // There are no agents to monitor and no state about earlier ones.
        context.heartbeats.forget(name);
    } else {
        context.heartbeats.monitor(name, settings.clone(), expected, Instant::now());
        context.heartbeats.expect_voters(name, voters, Instant::now());
    }
}

/// Returns a requeue delay if one shorter than the default is needed.
fn schedule_acl_check(Round { name, plan, fetched, context }: Round<'_>) -> Option<Duration> {
    if plan.rights.is_none() && fetched.credentials.agents.is_none() {
        context.rights.forget(name);
    }
    let is_unhealthy = acls::has_unhealthy_agents(&fetched.view);
    context.rights.schedule(name, plan.rights.as_ref()?, is_unhealthy, Instant::now())
}

/// Handles the steps of a trim that are not actions of their own.
fn track_trim(Round { name, plan, fetched, context }: Round<'_>, applied: &mut Applied) {
    let recorded = fetched.recorded_topic().and_then(|topic| topic.trimmed);
    if plan.topic.as_ref().is_some_and(|topic| topic.trimmed > recorded) {
        applied.requeue_after_trim();
    }
    if plan.renews_settings {
        context.engine_cache().record_renewal(name, Instant::now());
    }
}

/// Executes the actions on Kubernetes objects, and returns the remaining ones, which are the backend's.
async fn write_objects<'a>(engine: &Engine, round: Round<'a>, applied: &mut Applied) -> Vec<&'a Action> {
    let Round { name, plan, fetched, context } = round;
    let mut remaining = Vec::new();
    for action in &plan.actions {
        let mut result = Ok(());
        match action {
            Action::ApplySecret(secret) => {
                context.documents.forget(name);
                result = api::put(name, secret.as_ref(), context).await;
            }
            Action::Hurry => refresh_mounts(engine, fetched, context).await,
            Action::ApplyService(service) => result = api::put(name, service.as_ref(), context).await,
            Action::DeleteService { name: service, uid } => {
                result = api::delete::<Service>(name, service, uid, context).await
            }
            action => remaining.push(action),
        }
        applied.problems.extend(result.err().map(|message| Problem::transient("ApplyFailed", message)));
    }
    remaining
}

/// Prompts kubelets to refresh the agents' mounted Secret now. Failures are harmless: the kubelet's periodic
/// sync does the same within a minute or two.
async fn refresh_mounts(engine: &Engine, fetched: &Fetched, context: &Context) {
    let request = agents(&fetched.pods).chain(agents(&fetched.voters)).map(|pod| async move {
        let name = pod.name_any();
        let uid = pod.uid().unwrap_or_default();
        let request = context.evictor.refresh_volumes(&engine.name.namespace, &name, &uid, fetched.now).await;
        if let Err(error) = request {
            tracing::debug!(pod = name, %error, "failed to trigger an early configuration refresh");
        }
    });
    join_all(request).await;
}

/// Marks the settings recorded in the status as in doubt before new ones are appended. Otherwise, if the spec
/// were reverted in between, it would match the status while the appended entry stayed in effect.
async fn mark_settings_in_doubt(
    engine: &Engine,
    plan: &Plan,
    fetched: &Fetched,
    context: &Context,
) -> Result<(), Problem> {
    if !plan.actions.iter().any(|action| matches!(action, Action::AppendSettings(_))) {
        return Ok(());
    }
    let Some(stored) = &fetched.object.status else { return Ok(()) };
    let mut marked = stored.clone();
    let topic_settings = marked.topic.as_mut().map(|topic| &mut topic.settings);
    let log_settings = marked.log.as_mut().map(|log| &mut log.settings);
    for settings in [topic_settings, log_settings].into_iter().flatten() {
        *settings = settings.take().map(SettingsStatus::invalidated);
    }
    if marked == *stored {
        return Ok(());
    }
    let written = status(&engine.name, &fetched.object, &marked, context).await;
    written.map_err(|error| Problem::transient("ApplyFailed", format!("Failed to write the status: {error}")))
}

fn expected_voter(pod: &Pod) -> ExpectedPod {
    let uid = pod.uid().unwrap_or_default();
    ExpectedPod { uid, pod: pod.name_any(), class: String::new(), image: None, runs: true }
}

fn expected(engine: &Engine, pod: &Pod) -> ExpectedPod {
    let only_class = if engine.classes.len() == 1 { engine.classes.first() } else { None };
    let class = pod.labels().get(labels::CLASS).or(only_class.map(|class| &class.name));
    let containers = pod.status.as_ref().and_then(|status| status.init_container_statuses.as_deref());
    let sidecar = containers.unwrap_or_default().iter().find(|c| c.name == decree_wire::pod::CONTAINER);
    let application = Status::of(pod).map(|status| status.application);
    let applications = pod.status.as_ref().and_then(|status| status.container_statuses.as_deref());
    let application = applications.unwrap_or_default().iter().find(|c| Some(&c.name) == application.as_ref());
    ExpectedPod {
        uid: pod.uid().unwrap_or_default(),
        image: application.map(|application| application.image_id.clone()),
        pod: pod.name_any(),
        class: class.cloned().unwrap_or_default(),
        runs: sidecar.is_some_and(|sidecar| sidecar.started == Some(true)),
    }
}
