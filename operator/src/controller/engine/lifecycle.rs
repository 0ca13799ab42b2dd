//! Finalization, pause and failure reporting: the paths on which an engine is not fully reconciled.

use std::time::{Duration, Instant};

use decree_crds::engine::kafka::DeletionPolicy;
use decree_crds::engine::status::DecisionEngineStatus;
use decree_crds::{DecisionEngine, labels};
use decree_wire::document::{Document, FILE};
use decree_wire::position::EngineName;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::ResourceExt;

use super::{apply, ca_bundle, events, writes};
use crate::backend::kafka::consumer_groups;
use crate::backend::kafka::topics;
use crate::backend::kafka::topics::client::UNREACHABLE_FOR;
use crate::controller::conditions::Conditions;
use crate::controller::context::Context;
use crate::controller::events::EventType::{Normal, Warning};
use crate::model::{aws_iam, credentials};

/// How long topic deletion is retried. After that the topics are left behind, so that a namespace can always
/// terminate.
const DELETION_DEADLINE: SignedDuration = SignedDuration::from_secs(120);
/// Delay between topic deletion attempts.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Interval between CA bundle checks for a paused engine.
const CA_CHECK_INTERVAL: Duration = Duration::from_secs(600);
/// Timeout for one deletion attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(30);
/// The part of an attempt that may be spent finding the log's consumer groups.
const GROUP_LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// What to do about an engine's finalizer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// No change is needed.
    Stay,
    /// Add the finalizer, because the topics must be deleted before the engine.
    Hold,
    /// Remove the finalizer. There is nothing to clean up.
    LetGo,
    /// Delete the topics, then remove the finalizer.
    DeleteTopics {
        /// The log topic.
        topic: String,
        /// Its topic ID. A recreated topic of the same name is not deleted.
        id: String,
    },
    /// Keep the log topic, because this engine did not create it.
    Spare {
        /// The log topic.
        topic: String,
    },
    /// Keep the proposals and decisions topics, because the group's log outlives the engine.
    SpareMirrors,
    /// Keep the topics, because the engine was deleted while paused.
    Keep {
        /// The log topic.
        topic: String,
    },
}

/// Whether the engine has the pause annotation.
pub fn is_paused(object: &DecisionEngine) -> bool {
    object.annotations().get(labels::PAUSED).is_some_and(|value| value == "true")
}

/// Chooses the finalizer step from the deletion policy and the engine's state.
pub fn step(object: &DecisionEngine) -> Step {
    let has_finalizer = object.finalizers().iter().any(|finalizer| finalizer == labels::FINALIZER);
    let kafka = object.spec.kafka.as_ref();
    let delete = kafka.is_some_and(|kafka| kafka.deletion_policy == DeletionPolicy::Delete);
    if object.metadata.deletion_timestamp.is_none() {
        return match (delete, has_finalizer) {
            (true, false) => Step::Hold,
            (false, true) => Step::LetGo,
            (true, true) | (false, false) => Step::Stay,
        };
    }
    match object.status.as_ref().and_then(|status| status.topic.clone()) {
        _ if !has_finalizer => Step::Stay,
        Some(topic) if delete && !topic.created => Step::Spare { topic: topic.name },
        // Do not wait for the pause to end: a namespace must always be able to terminate.
        Some(topic) if delete && is_paused(object) => Step::Keep { topic: topic.name },
        Some(topic) if delete => Step::DeleteTopics { topic: topic.name, id: topic.id },
        None if delete && object.spec.consensus_group.is_some() => Step::SpareMirrors,
        Some(_) | None => Step::LetGo,
    }
}

/// Whether the deadline for deleting the topics has passed. It runs from the first attempt, not from the
/// deletion timestamp, because the operator may have been down.
fn deadline_passed(object: &DecisionEngine, now: Timestamp) -> bool {
    let mut conditions = object.status.iter().flat_map(|status| &status.conditions);
    let deleting = conditions.find(|condition| condition.type_ == "Deleting");
    deleting.is_some_and(|deleting| now.duration_since(deleting.last_transition_time.0) >= DELETION_DEADLINE)
}

/// Adds or removes the finalizer of a live engine to match its deletion policy.
///
/// # Errors
/// Fails if the finalizer cannot be written.
pub(crate) async fn sync_finalizer(
    name: &EngineName,
    object: &DecisionEngine,
    context: &Context,
) -> Result<(), apply::Error> {
    match step(object) {
        Step::Hold => writes::finalizer(name, object, true, context).await,
        Step::LetGo => writes::finalizer(name, object, false, context).await,
        Step::Stay
        | Step::DeleteTopics { .. }
        | Step::Spare { .. }
        | Step::SpareMirrors
        | Step::Keep { .. } => Ok(()),
    }
}

/// Finalizes an engine: deletes its topics if the policy requires it, then removes the finalizer. Returns a
/// requeue delay if work remains.
///
/// # Errors
/// Fails if the status or the finalizer cannot be written.
pub async fn finalize(
    name: &EngineName,
    object: &DecisionEngine,
    context: &Context,
) -> Result<Option<Duration>, apply::Error> {
    let topics_left = |message: String| Warning.about(object, "TopicsLeft", message);
    let event = match step(object) {
        Step::Stay | Step::Hold => return Ok(None),
        Step::LetGo => None,
        Step::Spare { topic } => Some(topics_left(format!(
            "Topics {topic} and {} were kept because the log topic existed before this engine. Delete them \
             with Kafka's tools if you no longer need them.",
            labels::heartbeats_topic(&topic)
        ))),
        Step::SpareMirrors => {
            // The Secret is needed only for the Event, so a failed read must not block deletion.
            let secret = context.documents.get(&context.client, name, false, Instant::now()).await;
            let secret = secret.ok().flatten();
            let topics = secret.as_ref().map(group_topics).unwrap_or_default();
            (!topics.is_empty()).then(|| {
                topics_left(format!(
                    "The group's topics were kept regardless of deletionPolicy, because it may still use \
                     them: {}. If you no longer need them, delete them with Kafka's tools after all of the \
                     group's pods have stopped.",
                    topics.join(", ")
                ))
            })
        }
        Step::Keep { topic } => Some(topics_left(format!(
            "Topics {topic} and {} were kept regardless of deletionPolicy, because the engine was deleted \
             while paused ({}). Recreate the engine under the same name to reuse them, or delete them with \
             Kafka's tools.",
            labels::heartbeats_topic(&topic),
            labels::PAUSED
        ))),
        Step::DeleteTopics { topic, id } => {
            let deleted =
                tokio::time::timeout(ATTEMPT_TIMEOUT, delete(name, object, &topic, &id, context)).await;
            let deleted = deleted.unwrap_or_else(|_| {
                Err(topics::Error::Unreachable(format!(
                    "deleting topic {topic} timed out after {ATTEMPT_TIMEOUT:?}"
                )))
            });
            // Someone recreated the topic. Neither it nor its heartbeats topic belongs to this engine.
            let replaced = matches!(deleted, Err(topics::Error::Replaced(_)));
            let failure = if replaced { None } else { deleted.err() };
            match failure {
                Some(error) if deadline_passed(object, Timestamp::now()) => Some(topics_left(format!(
                    "The engine's topics could not be deleted within {} s and were left behind: {error}. \
                     Delete them with Kafka's tools.",
                    DELETION_DEADLINE.as_secs()
                ))),
                Some(error) => {
                    let message = format!(
                        "Failed to delete the engine's topics: {error}. The operator retries for up to {} s.",
                        DELETION_DEADLINE.as_secs()
                    );
                    let condition = ConditionState { type_: "Deleting", is_true: true, reason: "Deleting" };
                    set_condition(name, object, condition, message, context).await?;
                    return Ok(Some(RETRY_DELAY));
                }
                None if replaced => {
                    let message = format!(
                        "Topic {topic} with ID {id} was already deleted. A newer topic with the same name was kept."
                    );
                    Some(Normal.about(object, "TopicDeleted", message))
                }
                None => {
                    Some(Normal.about(object, "TopicDeleted", format!("Deleted topic {topic} with ID {id}.")))
                }
            }
        }
    };
    writes::finalizer(name, object, false, context).await?;
    context.events.publish(event.into_iter().collect()).await;
    Ok(None)
}

/// Describes the group's proposals and decisions topics, as last written to the sidecar configuration.
fn group_topics(secret: &Secret) -> Vec<String> {
    let document = secret.data.as_ref().and_then(|data| data.get(FILE));
    let document = document.and_then(|document| serde_json::from_slice::<Document>(&document.0).ok());
    let Some(group) = document.and_then(|document| document.group) else { return vec![] };
    let proposals = group.ingest.map(|ingest| format!("proposals topic {}", ingest.topic));
    let decisions = group.publish.map(|publish| format!("decisions topic {}", publish.topic));
    proposals.into_iter().chain(decisions).collect()
}

/// Deletes the log topic, the heartbeats topic and the agents' consumer groups.
async fn delete(
    name: &EngineName,
    object: &DecisionEngine,
    topic: &str,
    id: &str,
    context: &Context,
) -> Result<(), topics::Error> {
    let spec = aws_iam::spec(object);
    let names = credentials::names(&spec);
    let secrets = context.secrets.get(&context.client, &name.namespace, names, false).await;
    let secrets = secrets
        .map_err(|error| topics::Error::Failed(format!("failed to read the Kafka credentials: {error}")))?;
    let cluster = match credentials::resolve(&spec, &secrets).operator {
        None => return Ok(()),
        Some(Ok(connection)) => context.clusters.at(&connection)?,
        // In a terminating namespace the Secrets may be deleted before the engine. Fall back to the cached
        // client, which is still authenticated.
        Some(Err(problem)) => context
            .engine_cache()
            .kafka_client(name)
            .ok_or(topics::Error::NoCredentials { reason: problem.reason, message: problem.message })?,
    };
    // Find the groups before deleting the topic. Their offsets on it distinguish them from the groups of an
    // engine with the same name on another cluster.
    let groups =
        async { cluster.committed(&cluster.groups(&consumer_groups::prefix(name)).await?, topic).await };
    let groups = tokio::time::timeout(GROUP_LOOKUP_TIMEOUT, groups).await;
    let groups = groups
        .unwrap_or_else(|_| Err(topics::Error::Unreachable("listing consumer groups timed out".into())));
    if matches!(groups, Err(topics::Error::Unreachable(_))) {
        // Possibly only the group coordinator is down. The client treats all brokers as unreachable for this
        // long, so wait it out.
        tokio::time::sleep(UNREACHABLE_FOR).await;
    }
    cluster.delete(topic, Some(id)).await?;
    cluster.delete(&labels::heartbeats_topic(topic), None).await?;
    let deleted = match groups {
        Ok(groups) => cluster.delete_groups(&groups).await,
        Err(error) => Err(error),
    };
    if let Err(error) = deleted {
        // Leftover groups are harmless, and Kafka expires them.
        tracing::warn!(engine = %name, %error, "failed to delete the engine's consumer groups");
    }
    Ok(())
}

/// Sets the `Paused` condition and changes nothing else.
///
/// # Errors
/// Fails if the status cannot be written.
pub async fn pause(
    name: &EngineName,
    object: &DecisionEngine,
    context: &Context,
) -> Result<(), apply::Error> {
    let message = format!(
        "Reconciliation is paused: the operator writes, deletes and evicts nothing for this engine, and the \
         other conditions may be stale. To resume, run: kubectl -n {} annotate decisionengine {} {}-",
        name.namespace,
        name.name,
        labels::PAUSED
    );
    let condition = ConditionState { type_: "Paused", is_true: true, reason: "Paused" };
    set_condition(name, object, condition, message, context).await
}

/// Sets `Ready` to `False` after a failed reconcile and changes nothing else.
///
/// # Errors
/// Fails if the engine cannot be read or its status cannot be written.
pub(crate) async fn set_not_ready(
    name: &EngineName,
    reason: &str,
    message: String,
    context: &Context,
) -> Result<(), apply::Error> {
    // Bypass the watch cache: a status older than our last write could lose the log's identity.
    let Some(object) = writes::read_engine(name, context).await? else { return Ok(()) };
    let condition = ConditionState { type_: "Ready", is_true: false, reason };
    set_condition(name, &object, condition, message, context).await
}

/// A condition's type, status and reason.
#[derive(Clone, Copy)]
struct ConditionState<'a> {
    type_: &'a str,
    is_true: bool,
    reason: &'a str,
}

/// Sets one condition, replacing any of the same type and keeping the others.
async fn set_condition(
    name: &EngineName,
    object: &DecisionEngine,
    condition: ConditionState<'_>,
    message: String,
    context: &Context,
) -> Result<(), apply::Error> {
    let previous = object.status.clone().unwrap_or_default();
    let status = with_condition(&previous, condition, message, object.metadata.generation, Timestamp::now());
    if status == previous {
        return Ok(());
    }
    writes::status(name, object, &status, context).await?;
    context.events.publish(events::changes(object, Some(&previous), &status)).await;
    Ok(())
}

fn with_condition(
    previous: &DecisionEngineStatus,
    condition: ConditionState<'_>,
    message: String,
    generation: Option<i64>,
    now: Timestamp,
) -> DecisionEngineStatus {
    let mut conditions = Conditions::new(&previous.conditions, generation, now);
    conditions.push(condition.type_, condition.is_true, condition.reason, message);
    DecisionEngineStatus { conditions: conditions.merge(), ..previous.clone() }
}

/// Reconciles an engine that is paused or being deleted. Returns a requeue delay if one is needed.
///
/// # Errors
/// Fails if a request to the API server fails.
pub(crate) async fn finalize_or_pause(
    name: &EngineName,
    context: &Context,
) -> Result<Option<Duration>, apply::Error> {
    let Some(object) = writes::read_engine(name, context).await? else {
        context.forget(name);
        return Ok(None);
    };
    if is_paused(&object) {
        // The operator changes nothing on the brokers for a paused engine, even when it is deleted.
        context.quotas.forget(name);
    }
    if object.metadata.deletion_timestamp.is_some() {
        context.heartbeats.forget(name);
        context.quotas.release(name);
        return finalize(name, &object, context).await;
    }
    // The cached Kafka response and Secret will be stale by the time the pause ends.
    context.documents.forget(name);
    context.engine_cache().schedule_recheck(name, Instant::now());
    pause(name, &object, context).await?;
    let uses_bundle = ca_bundle::renew(name, &object, context).await?;
    Ok(uses_bundle.then_some(CA_CHECK_INTERVAL))
}

#[cfg(test)]
mod tests {
    use decree_wire::document::group::{Group, Guarantee, Ingest, Publish};
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
    use serde_json::json;

    use super::*;
    use crate::model::credentials::Data;
    use crate::model::sidecar_config::{Log, render};
    use crate::model::spec::{Backend, Engine, example, example_kafka};
    use crate::resources;

    fn engine(
        policy: &str,
        has_finalizer: bool,
        created: Option<bool>,
        deleted: Option<i64>,
    ) -> DecisionEngine {
        let finalizers =
            if has_finalizer { vec!["other/finalizer", labels::FINALIZER] } else { vec!["other/finalizer"] };
        let mut object: DecisionEngine = serde_json::from_value(json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine",
            "metadata": {"name": "policy", "namespace": "shop", "finalizers": finalizers},
            "spec": {"kafka": {"bootstrapServers": ["a:1"], "deletionPolicy": policy}, "agents": []},
            "status": {"topic": created.map(|created| json!({"name": "t", "id": "one", "created": created}))},
        }))
        .unwrap();
        object.metadata.deletion_timestamp = deleted.map(|at| Time(Timestamp::from_second(at).unwrap()));
        object
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn the_finalizer_follows_the_policy() {
        assert_eq!(step(&engine("Retain", false, Some(true), None)), Step::Stay);
        assert_eq!(step(&engine("Delete", false, None, None)), Step::Hold);
        assert_eq!(step(&engine("Delete", true, Some(true), None)), Step::Stay);
        assert_eq!(step(&engine("Retain", true, Some(true), None)), Step::LetGo);
    }

    #[test]
    fn only_topics_that_the_engine_created_are_deleted_until_the_deadline() {
        let created = engine("Delete", true, Some(true), Some(0));
        let delete = Step::DeleteTopics { topic: "t".into(), id: "one".into() };
        assert_eq!(step(&created), delete);
        let now = at(1_000);
        let condition = ConditionState { type_: "Deleting", is_true: true, reason: "Deleting" };
        let status =
            with_condition(created.status.as_ref().unwrap(), condition, "timed out".into(), None, now);
        let deleting = DecisionEngine { status: Some(status), ..created.clone() };
        assert!(!deadline_passed(&created, now), "there was no earlier attempt");
        assert!(!deadline_passed(&deleting, at(1_119)) && deadline_passed(&deleting, at(1_120)));
        let retained = Step::Spare { topic: "t".into() };
        assert_eq!(
            step(&engine("Delete", true, Some(false), Some(0))),
            retained,
            "the kept topic is reported"
        );
        assert_eq!(step(&engine("Delete", true, None, Some(0))), Step::LetGo);
        assert_eq!(step(&engine("Retain", true, Some(true), Some(0))), Step::LetGo);
        assert_eq!(
            step(&engine("Delete", false, Some(true), Some(0))),
            Step::Stay,
            "the finalizer is already removed"
        );
    }

    #[test]
    fn the_topics_of_a_group_are_kept_and_listed() {
        let mut object = engine("Delete", true, None, Some(0));
        object.spec.consensus_group = serde_json::from_value(json!({"name": "policy"})).unwrap();
        assert_eq!(step(&object), Step::SpareMirrors);
        object.spec.kafka.as_mut().unwrap().deletion_policy = DeletionPolicy::Retain;
        assert_eq!(step(&object), Step::LetGo);

        let engine = Engine {
            order: Backend::Group("policy".into()),
            mirrors: Some(Box::new(example_kafka())),
            ..example()
        };
        let mut group =
            resources::group::group("policy", &decree_crds::ConsensusGroupSpec::default(), None, "i:1", None);
        let named = |group: &Group| {
            let written = render(
                &decree_crds::DecisionEngine::new("e", Default::default()),
                &engine,
                "cluster",
                Log::Group(Box::new(group.clone())),
            );
            group_topics(&resources::secret::secret(&engine, &written, &Data::new()).unwrap())
        };
        assert_eq!(named(&group), [""; 0]);
        group.ingest = Some(Ingest { topic: "p".into(), topic_id: None });
        assert_eq!(named(&group), ["proposals topic p"]);
        group.publish = Some(Publish { topic: "d".into(), topic_id: None, guarantee: Guarantee::default() });
        assert_eq!(named(&group), ["proposals topic p", "decisions topic d"]);
    }

    #[test]
    fn deleting_a_paused_engine_keeps_its_topics() {
        let paused = |created, deleted| {
            let mut object = engine("Delete", true, created, deleted);
            object.annotations_mut().insert(labels::PAUSED.into(), "true".into());
            object
        };
        let keep = Step::Keep { topic: "t".into() };
        assert_eq!(step(&paused(Some(true), Some(0))), keep, "the deletion does not wait");
        assert_eq!(step(&paused(Some(false), Some(0))), Step::Spare { topic: "t".into() });
        assert_eq!(step(&paused(None, Some(0))), Step::LetGo);
        assert_eq!(step(&paused(Some(true), None)), Step::Stay);
    }

    #[test]
    fn setting_one_condition_keeps_the_others() {
        let mut previous = DecisionEngineStatus::default();
        previous.conditions.push(Condition {
            type_: "Ready".into(),
            status: "True".into(),
            reason: "Provisioned".into(),
            message: String::new(),
            observed_generation: Some(1),
            last_transition_time: Time(at(0)),
        });
        let condition = ConditionState { type_: "Paused", is_true: true, reason: "Paused" };
        let paused = with_condition(&previous, condition, "p".into(), Some(2), at(5));
        assert_eq!(paused.conditions.len(), 2);
        assert!(paused.conditions.contains(&previous.conditions[0]));
        assert_eq!(paused.observed_generation, previous.observed_generation, "the spec was not reconciled");
        assert_eq!(with_condition(&paused, condition, "p".into(), Some(2), at(9)), paused);
        // Reporting a failed reconcile also keeps the other conditions.
        let not_ready = ConditionState { type_: "Ready", is_true: false, reason: "FetchFailed" };
        let failed = with_condition(&paused, not_ready, "f".into(), Some(2), at(7));
        assert_eq!(failed.conditions.len(), 2);
        assert_eq!(failed.conditions[0], paused.conditions[0]);
        let ready = &failed.conditions[1];
        assert_eq!((ready.status.as_str(), ready.reason.as_str()), ("False", "FetchFailed"));
        assert_eq!(ready.last_transition_time, Time(at(7)));
    }
}
