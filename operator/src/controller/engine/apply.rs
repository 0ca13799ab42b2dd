//! Reconcile step 4: executes the plan's actions and collects the results. Also holds the API server writes
//! for the engine's status and finalizer.

mod applied;
mod create_log;
mod pulsar;
mod topic_settings;

use std::time::{Duration, Instant};

use decree_crds::engine::status::{DecisionEngineStatus, SettingsStatus, TopicStatus};
use decree_crds::{DecisionEngine, labels};
use decree_kafka::NO_TOPIC_ID;
use decree_wire::member::{self, Ordered, Scanned, path};
use decree_wire::position::{EngineName, Position};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::core::NamespaceResourceScope;
use kube::runtime::reflector::ObjectRef;
use kube::{Api, Resource, ResourceExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

pub use self::applied::Applied;
use super::bound_group;
use super::fetch::Fetched;
use super::plan::{Action, Plan, agents};
use crate::admission::inject::metadata::Status;
use crate::backend::kafka::topics;
use crate::backend::raft::client::{self, Agent};
use crate::controller::cache::acls;
use crate::controller::cache::engines::CreateRequest;
use crate::controller::context::Context;
use crate::kubernetes::finalizers;
use crate::model::conditions::Problem;
use crate::model::spec::{Backend, Engine, Kafka};
use crate::remediation::detector::suspect::{ExpectedPod, View};

/// Timeout for one API server request. The client on its own would keep trying for an hour.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Requeue delay while a group's new leader is not known yet.
const LEADER_CHANGE_DELAY: Duration = Duration::from_secs(1);
/// Requeue delay after recording a trim or deleting records, so that the next plan acts on the result.
const TRIM_DELAY: Duration = Duration::from_secs(1);

/// Executes the plan. A failed action blocks only later actions that depend on the same service.
pub async fn apply(engine: &Engine, plan: &Plan, fetched: &Fetched, context: &Context) -> Applied {
    if let Some(followed) = &plan.follow {
        let expected: Vec<ExpectedPod> = agents(&fetched.pods).map(|pod| expected(engine, pod)).collect();
        if expected.is_empty() && fetched.view == View::default() {
            // There are no agents to monitor and no state about earlier ones.
            context.heartbeats.forget(&engine.name);
        } else {
            context.heartbeats.monitor(&engine.name, followed.clone(), expected, Instant::now());
        }
    }
    let mut applied = Applied::default();
    match &plan.rights {
        Some(question) => {
            let doubted = acls::has_unhealthy_agents(&fetched.view);
            applied.again = context.rights.schedule(&engine.name, question, doubted, Instant::now());
        }
        None if fetched.credentials.agents.is_none() => context.rights.forget(&engine.name),
        None => {}
    }
    let stored = fetched.object.status.as_ref().and_then(|status| status.topic.as_ref()?.trimmed);
    if plan.topic.as_ref().is_some_and(|topic| topic.trimmed > stored) {
        applied.requeue_within(TRIM_DELAY);
    }
    if plan.renews_settings {
        context.engine_cache().record_renewal(&engine.name, Instant::now());
    }
    let (mut brokers, mut leader) = (Ok(()), Ok(()));
    let doubts = mark_settings_in_doubt(engine, plan, fetched, context).await;
    applied.problems.extend(doubts.as_ref().err().cloned());
    for action in &plan.actions {
        match action {
            Action::AppendSettings(_) if doubts.is_err() => {}
            Action::ApplySecret(secret) => {
                context.documents.forget(&engine.name);
                record_write(&mut applied, put(&engine.name, secret.as_ref(), context).await);
            }
            Action::Hurry => refresh_mounts(engine, fetched, context).await,
            Action::ApplyService(service) => {
                record_write(&mut applied, put(&engine.name, service.as_ref(), context).await);
            }
            Action::DeleteService { name, uid } => {
                record_write(&mut applied, delete::<Service>(&engine.name, name, uid, context).await);
            }
            action => match (&engine.order, is_topic_action(action), engine.kafka()) {
                (Backend::Group(name), false, _) if leader.is_ok() => {
                    leader = log((engine, name), plan.leader.as_ref(), action, context, &mut applied).await;
                }
                (Backend::Kafka(_), _, Some(of)) | (Backend::Group(_), true, Some(of)) if brokers.is_ok() => {
                    brokers = topic((engine, of), plan, action, context, &mut applied).await;
                }
                (Backend::Pulsar(of), ..) if brokers.is_ok() => {
                    let Some(Ok(connection)) = &fetched.credentials.pulsar else { continue };
                    let executing = pulsar::execute(
                        (&engine.name, of),
                        connection,
                        action,
                        context.engine_cache(),
                        &mut applied,
                    );
                    brokers = Box::pin(executing).await;
                }
                (Backend::Kafka(_) | Backend::Group(_) | Backend::Pulsar(_), ..) => {} // an earlier call to this backend failed
            },
        }
    }
    match leader {
        // Leadership has moved. The group's status will name the new leader shortly.
        Err(client::Error::Refused { status: 421, .. }) => {
            (applied.again, applied.waiting) =
                (Some(LEADER_CHANGE_DELAY), Some("Waiting for the group's new leader."));
        }
        Err(error) => applied.problems.push(leader_problem(&error)),
        Ok(()) => {}
    }
    if let Err(error) = brokers {
        applied.problems.push(match engine.kafka() {
            Some(of) => Problem::kafka(&error, &of.servers),
            None => Problem::pulsar(&error),
        });
        context.engine_cache().record_topics(&engine.name, None, Err(error), Instant::now());
    } else if applied.look_again {
        context.engine_cache().invalidate_topics(&engine.name);
    }
    applied
}

/// Prompts kubelets to refresh the agents' mounted Secret now. Failures are harmless: the kubelet's periodic
/// sync does the same within a minute or two.
async fn refresh_mounts(engine: &Engine, fetched: &Fetched, context: &Context) {
    let asked = agents(&fetched.pods).map(|pod| async move {
        let (name, uid) = (pod.name_any(), pod.uid().unwrap_or_default());
        let asked = context.evictor.hurry(&engine.name.namespace, &name, &uid, fetched.now).await;
        if let Err(error) = asked {
            tracing::debug!(pod = name, %error, "failed to trigger an early configuration refresh");
        }
    });
    join_all(asked).await;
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
    let Some(before) = &fetched.object.status else { return Ok(()) };
    let mut doubted = before.clone();
    let of_topic = doubted.topic.as_mut().map(|topic| &mut topic.settings);
    let of_log = doubted.log.as_mut().map(|log| &mut log.settings);
    for settings in [of_topic, of_log].into_iter().flatten() {
        *settings = settings.take().map(SettingsStatus::doubted);
    }
    if doubted == *before {
        return Ok(());
    }
    let written = status(&engine.name, &fetched.object, &doubted, context).await;
    written.map_err(|error| Problem::time("ApplyFailed", format!("Failed to write the status: {error}")))
}

/// Whether the action goes to Kafka regardless of the engine's backend.
fn is_topic_action(action: &Action) -> bool {
    matches!(action, Action::CreateLog(_) | Action::CreateTopic(..) | Action::SetConfig(..))
}

fn record_write(applied: &mut Applied, result: Result<(), String>) {
    if let Err(message) = result {
        applied.problems.push(Problem::time("ApplyFailed", message));
    }
}

async fn topic(
    (engine, kafka): (&Engine, &Kafka),
    plan: &Plan,
    action: &Action,
    context: &Context,
    applied: &mut Applied,
) -> Result<(), topics::Error> {
    let Some(connection) = &plan.connection else { return Ok(()) }; // no Kafka actions were planned
    if matches!(action, Action::AppendSettings(_))
        && context.engine_cache().has_unread_settings(&engine.name, Instant::now())
    {
        // The previous entry is not readable yet. Scan for it again soon instead of appending another.
        context.engine_cache().record_append_attempt(&engine.name);
        context.engine_cache().schedule_recheck(&engine.name, Instant::now());
        return Ok(());
    }
    let cluster = context.clusters.at(connection)?;
    let log = &kafka.topic;
    // A reverted setting is not checked until the next resync. Otherwise a broker that normalizes the value
    // would cause an endless loop. A trim updates the cache itself.
    applied.look_again |= !matches!(action, Action::SetConfig(..) | Action::TrimLog { .. });
    match action {
        Action::CreateLog(new) => {
            let asked = CreateRequest::new(connection, plan.topic.as_ref());
            let wanted = (log.as_str(), new);
            let made = create_log::create_log_topic(
                (&engine.name, kafka),
                wanted,
                asked,
                cluster.as_ref(),
                context.engine_cache(),
            )
            .await?;
            applied.told.push(("TopicCreated", format!("Created topic {log} with ID {}.", made.id)));
            let (name, id) = (log.clone(), made.id);
            let status = TopicStatus { name, id, created: true, ..TopicStatus::default() };
            applied.made = Some(status).filter(|status| status.id != NO_TOPIC_ID);
        }
        Action::CreateTopic(name, new) => {
            topic_settings::create(cluster.as_ref(), kafka, name, new).await?;
        }
        Action::SetConfig(name, entries) => {
            let of = (&engine.name, kafka);
            applied.told.extend(
                topic_settings::restore(cluster.as_ref(), of, (name, entries), context.engine_cache())
                    .await?,
            );
        }
        Action::AppendSettings(settings) => {
            // Record this first: the append may succeed even if the call fails, so the log must be rescanned.
            context.engine_cache().record_append_attempt(&engine.name);
            cluster.append_settings(log, settings).await?;
            context.engine_cache().record_append_acknowledged(&engine.name, Instant::now());
            applied.told.push(("SettingsAppended", format!("Appended a settings entry to topic {log}.")));
        }
        Action::TrimLog { id, before } => {
            // A failure becomes a warning in the next plan. It does not affect readiness.
            let result = cluster.trim(log, id, *before).await;
            if result.is_ok() {
                let message = format!("Deleted the records of topic {log} before position {before}.");
                applied.told.push(("TopicTrimmed", message));
            }
            context.engine_cache().record_trim(&engine.name, result.map(|()| *before), Instant::now());
            applied.requeue_within(TRIM_DELAY);
        }
        Action::ReadSettings { id, from } => {
            let found = cluster.scan(log, id, Some(*from)).await?;
            context.engine_cache().advance_settings_scan(&engine.name, id, found);
        }
        Action::ApplySecret(_)
        | Action::Hurry
        | Action::ApplyService(_)
        | Action::DeleteService { .. }
        | Action::StartPulsarLog
        | Action::ProvisionPulsarTopic(..)
        | Action::FindSettings { .. } => {}
    }
    Ok(())
}

/// Executes a log action on the Raft backend, through the group's leader.
async fn log(
    (engine, group): (&Engine, &str),
    leader: Option<&Agent>,
    action: &Action,
    context: &Context,
    applied: &mut Applied,
) -> Result<(), client::Error> {
    let Some(leader) = leader else { return Ok(()) }; // no log actions were planned
    let scan = async |from: Option<u64>| {
        let asked = member::Scan { from: from.map(Position) };
        context.calls.post::<_, Scanned>(leader, path::SCAN, &asked).await.map(bound_group::scan)
    };
    match action {
        Action::FindSettings { id, from } => {
            context.engine_cache().record_first_settings_scan(&engine.name, id, scan(*from).await?);
        }
        Action::ReadSettings { id, from } => {
            context.engine_cache().advance_settings_scan(&engine.name, id, scan(Some(*from)).await?);
        }
        Action::AppendSettings(settings) => {
            // Record this first: the append may succeed even if the call fails, so the log must be rescanned.
            context.engine_cache().record_append_attempt(&engine.name);
            let Ordered { position } = context.calls.post(leader, path::SETTINGS, settings.as_ref()).await?;
            let told =
                format!("Appended a settings entry to the log of group {group} at position {position}.");
            applied.told.push(("SettingsAppended", told));
        }
        _ => return Ok(()), // not a Raft log action
    }
    applied.look_again = true;
    Ok(())
}

fn leader_problem(error: &client::Error) -> Problem {
    Problem::time(
        "LeaderUnreachable",
        format!("A request to the group's leader failed: {error}. The operator will retry."),
    )
}

/// Writes an object with server-side apply.
///
/// # Errors
/// Returns a condition message if the request fails.
pub(super) async fn put<K>(engine: &EngineName, object: &K, context: &Context) -> Result<(), String>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + std::fmt::Debug
        + DeserializeOwned
        + Serialize,
{
    let api = Api::<K>::namespaced(context.client.clone(), &engine.namespace);
    let name = object.name_any();
    let request = async {
        api.patch(&name, &PatchParams::apply(labels::FIELD_MANAGER).force(), &Patch::Apply(object)).await
    };
    with_timeout(request).await.map_err(|error| format!("Failed to write {} {name}: {error}", K::kind(&())))
}

/// Deletes an object, with its UID as a precondition. Succeeds if it is already gone.
///
/// # Errors
/// Returns a condition message if the request fails.
pub(super) async fn delete<K>(
    engine: &EngineName,
    name: &str,
    uid: &str,
    context: &Context,
) -> Result<(), String>
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + std::fmt::Debug
        + DeserializeOwned,
{
    let api = Api::<K>::namespaced(context.client.clone(), &engine.namespace);
    let only = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
    let parameters = DeleteParams { preconditions: Some(only), ..DeleteParams::default() };
    match with_timeout(async { api.delete(name, &parameters).await }).await {
        Err(error) if !error.is_gone() => Err(format!("Failed to delete {} {name}: {error}", K::kind(&()))),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// A failed API server request.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server rejected the request or was unreachable.
    #[error(transparent)]
    Api(#[from] kube::Error),
    /// The request timed out.
    #[error("the API server did not respond within {REQUEST_TIMEOUT:?}")]
    Late,
}

impl Error {
    fn is_gone(&self) -> bool {
        matches!(self, Self::Api(kube::Error::Api(status)) if matches!(status.code, 404 | 409))
    }
}

async fn with_timeout<T>(request: impl Future<Output = kube::Result<T>>) -> Result<(), Error> {
    let answer = tokio::time::timeout(REQUEST_TIMEOUT, request).await.map_err(|_| Error::Late)?;
    answer.map(drop).map_err(Error::from)
}

/// Reads the engine from the API server, bypassing the watch cache. Returns `None` if it is gone.
///
/// # Errors
/// Fails if the request fails or times out.
pub(super) async fn object(engine: &EngineName, context: &Context) -> Result<Option<DecisionEngine>, Error> {
    let api = Api::<DecisionEngine>::namespaced(context.client.clone(), &engine.namespace);
    let answer = tokio::time::timeout(REQUEST_TIMEOUT, api.get_opt(&engine.name)).await;
    answer.map_err(|_| Error::Late)?.map_err(Error::from)
}

/// Adds or removes the engine's finalizer. Succeeds if the engine is gone.
///
/// # Errors
/// Fails if the request fails or times out.
pub(super) async fn finalizer(
    name: &EngineName,
    object: &DecisionEngine,
    add: bool,
    context: &Context,
) -> Result<(), Error> {
    let Some(patch) = finalizers::patch(object, add) else { return Ok(()) };
    let api = Api::<DecisionEngine>::namespaced(context.client.clone(), &name.namespace);
    let parameters = PatchParams::default();
    let request = async {
        let written = api.patch(&name.name, &parameters, &Patch::Json::<()>(patch)).await?;
        context.engine_cache().record_write(name, written.resource_version().as_deref().unwrap_or_default());
        Ok(())
    };
    match with_timeout(request).await {
        Err(error) if error.is_gone() => Ok(()),
        result => result,
    }
}

/// Writes the engine's status. Does nothing if the engine was recreated under the same name in the meantime,
/// because the new one has a different log.
///
/// # Errors
/// Fails if the request fails or times out. Succeeds if the engine is gone.
pub async fn status(
    engine: &EngineName,
    of: &DecisionEngine,
    status: &DecisionEngineStatus,
    context: &Context,
) -> Result<(), Error> {
    let now = context.stores.engines.get(&ObjectRef::new(&engine.name).within(&engine.namespace));
    if now.is_some_and(|now| now.uid() != of.uid()) {
        return Ok(());
    }
    let api = Api::<DecisionEngine>::namespaced(context.client.clone(), &engine.namespace);
    let object = json!({
        "apiVersion": DecisionEngine::api_version(&()),
        "kind": DecisionEngine::kind(&()),
        "metadata": {"name": engine.name},
        "status": status,
    });
    let parameters = PatchParams::apply(labels::FIELD_MANAGER).force();
    let request = async {
        let written = api.patch_status(&engine.name, &parameters, &Patch::Apply(object)).await?;
        context
            .engine_cache()
            .record_write(engine, written.resource_version().as_deref().unwrap_or_default());
        Ok(())
    };
    match with_timeout(request).await {
        Err(error) if error.is_gone() => Ok(()),
        result => result,
    }
}

fn expected(engine: &Engine, pod: &Pod) -> ExpectedPod {
    let only = engine.classes.first().filter(|_| engine.classes.len() == 1);
    let class = pod.labels().get(labels::CLASS).or(only.map(|class| &class.name));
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
