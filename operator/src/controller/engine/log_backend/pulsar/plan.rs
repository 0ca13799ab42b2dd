//! Decides which of an engine's Pulsar topics to provision, and whether the log topic is the engine's. No I/O.

use decree_pulsar::{Retention, index_topic};
use decree_wire::document::{Document, FILE};
use k8s_openapi::api::core::v1::Secret;

use crate::backend::log::Topic;
use crate::backend::pulsar::retains_everything;
use crate::controller::cache::engines::ObservedTopics;
use crate::controller::engine::observed::Fetched;
use crate::controller::engine::plan::action::{Action, Plan};
use crate::controller::engine::plan::log::{self, Evidence, TopicSpec, Verdict};
use crate::controller::engine::plan::{import, settings};
use crate::model::conditions::{Alert, Problem};
use crate::model::spec::{Engine, Pulsar};

/// Keeps the broker from deleting the topic as inactive. Nothing reads old heartbeats.
const HEARTBEATS_RETENTION: Retention = Retention::Minutes(60);

pub(super) fn topics(
    engine: &Engine,
    pulsar: &Pulsar,
    fetched: &Fetched,
    topics: &ObservedTopics,
    plan: &mut Plan,
) {
    let provision = to_provision(pulsar, topics)
        .into_iter()
        .map(|(name, retention)| Action::ProvisionPulsarTopic(name, retention));
    match classify(engine, pulsar, fetched, topics) {
        Verdict::Absent => {
            plan.actions.extend(provision);
            plan_start(pulsar, topics, plan);
        }
        Verdict::Reading(_) => plan.waiting = Some(log::SCANNING),
        Verdict::Refused(problem) => plan.problems.push(problem),
        Verdict::Ours { topic, settings } => {
            let single_copy = topics.log.as_ref().and_then(|(log, _)| single_copy(pulsar, log));
            let is_new = settings.is_none() && topic.settings.is_none();
            if is_new && let Some(problem) = single_copy {
                return plan.problems.push(problem);
            }
            plan.alerts.extend(single_copy.map(Alert::from));
            plan.actions.extend(provision);
            settings::plan_topic(engine, fetched, topic, settings, plan);
        }
    }
}

/// Starts the log once its ack quorum is known to be enough.
///
/// A tenant's admin can read the brokers' default only from an existing topic. The index topic is read instead of a missing
/// log topic, because creating that would open a ledger which keeps its quorum after the policy is raised.
fn plan_start(pulsar: &Pulsar, topics: &ObservedTopics, plan: &mut Plan) {
    let existing = |name: &str| topics.mirrored.get(name).and_then(Option::as_ref);
    let Some(topic) = existing(&pulsar.topic).or(existing(&index_topic(&pulsar.topic))) else {
        plan.waiting = Some("Reading the ack quorum from Pulsar.");
        return;
    };
    match single_copy(pulsar, topic) {
        Some(problem) => plan.problems.push(problem),
        None => plan.actions.push(Action::StartPulsarLog),
    }
}

/// Reports an ack quorum of one, unless the spec accepts it.
fn single_copy(pulsar: &Pulsar, topic: &Topic) -> Option<Problem> {
    (topic.replication < 2 && !pulsar.allow_single_copy).then(|| {
        let message = format!(
            "The ack quorum for topic {} is 1, so losing a bookie can lose acknowledged commands. Raise it in the \
             namespace's persistence policy, and unload the topic if it exists. To accept the risk instead, set \
             spec.pulsar.allowSingleCopy: true.",
            pulsar.topic
        );
        Problem::needs_action("SingleCopy", message)
    })
}

fn classify(engine: &Engine, pulsar: &Pulsar, fetched: &Fetched, topics: &ObservedTopics) -> Verdict {
    let spec = TopicSpec {
        name: &pulsar.topic,
        adopt: pulsar.adopt,
        name_field: "spec.pulsar.topic",
        adopt_field: "spec.pulsar.adopt",
        id_changed_by: "truncated, or deleted and recreated",
    };
    let verdict =
        log::classify_topic(&engine.name, spec, &fetched.cluster, &Evidence::of(engine, fetched, topics));
    import::check_topic(verdict, fetched, spec.adopt, spec.adopt_field)
}

/// The topics that are missing or may lose messages. A log that does not exist yet is not among them.
fn to_provision(pulsar: &Pulsar, topics: &ObservedTopics) -> Vec<(String, Retention)> {
    let log = topics.log.iter().filter(|(log, _)| !retains_everything(log)).map(|_| &pulsar.topic);
    let is_due = |topic: &Option<Topic>| !topic.as_ref().is_some_and(retains_everything);
    let index = topics.mirrored.iter().filter(|(_, topic)| is_due(topic)).map(|(name, _)| name);
    let heartbeats = topics.heartbeats.is_none().then(|| (pulsar.heartbeats.clone(), HEARTBEATS_RETENTION));
    log.chain(index).map(|name| (name.clone(), Retention::Unlimited)).chain(heartbeats).collect()
}

/// Whether `document` has another log ID than the stored one. Agents send no heartbeats until they know an ID.
pub(super) fn has_new_id(document: &Document, stored: Option<&Secret>) -> bool {
    let id = |document: &Document| document.pulsar.as_ref()?.topic_id.clone();
    let stored = || Document::read(&stored?.data.as_ref()?.get(FILE)?.0).ok();
    stored().is_some_and(|stored| id(&stored) != id(document))
}

pub(super) fn shared_token_warning(pulsar: &Pulsar) -> Option<Alert> {
    (pulsar.has_token && !pulsar.has_admin_token).then(|| Alert {
        reason: "AdminCredentialsShared",
        message: "The operator manages topics with the agents' token, so any of the engine's pods could delete them. \
                  Give the operator its own token in spec.pulsar.adminToken."
            .into(),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use decree_crds::DecisionEngine;
    use serde_json::{Value, json};

    use super::*;
    use crate::backend::log::Scan;
    use crate::backend::pulsar::described;
    use crate::model::sidecar_config::{Log, render};
    use crate::model::spec::{Backend, example};
    use crate::model::validate::validate;

    fn validated(change: impl FnOnce(&mut Value)) -> Result<Pulsar, String> {
        let mut object = json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine", "metadata": {"name": "b", "namespace": "a"},
            "spec": {
                "pulsar": {"serviceUrl": "pulsar://p:6650", "adminUrl": "http://p:8080"},
                "agents": [{"class": "opa", "app": {"port": 8181}, "replicate": {"rules": [{"methods": ["PUT"], "pathPrefix": "/"}]}}],
            },
        });
        change(&mut object["spec"]);
        match validate(&serde_json::from_value::<DecisionEngine>(object).unwrap()).map(|engine| engine.order)
        {
            Ok(Backend::Pulsar(pulsar)) => Ok(*pulsar),
            Ok(other) => panic!("{other:?}"),
            Err(problem) => Err(problem.message),
        }
    }

    #[test]
    fn features_that_need_kafka_are_refused() {
        for (field, value, expected) in [
            ("kafka", json!({"bootstrapServers": ["k:1"]}), "spec.kafka must not"),
            ("consensusGroup", json!({"name": "g"}), "spec.consensusGroup must not"),
            ("events", json!({}), "spec.events must not"),
            (
                "snapshots",
                json!({"trimLog": true, "s3": {"bucket": "bucket"}}),
                "spec.snapshots.trimLog must not",
            ),
            ("snapshots", json!({}), "spec.snapshots.s3 is required"),
        ] {
            let message = validated(|spec| spec[field] = value).unwrap_err();
            assert!(message.contains(expected), "{message}");
        }
        let with_body = |size| validated(|spec| spec["agents"][0]["replicate"]["maxBodySize"] = json!(size));
        assert!(with_body("4Mi").is_ok() && with_body("5Mi").unwrap_err().contains("at most 4Mi"));
    }

    #[test]
    fn only_a_new_log_id_is_urgent() {
        let engine = Engine { order: Backend::Pulsar(Box::new(validated(|_| {}).unwrap())), ..example() };
        let document = |id: Option<&str>| {
            render(
                &decree_crds::DecisionEngine::new("e", Default::default()),
                &engine,
                "cluster",
                Log::Topic(id.map(str::to_owned)),
            )
        };
        let stored = |id| crate::resources::secret::secret(&engine, &document(id), &[].into()).unwrap();
        assert!(has_new_id(&document(Some("a")), Some(&stored(None))));
        assert!(!has_new_id(&document(Some("a")), Some(&stored(Some("a")))));
    }

    /// Plans an engine without a status. `others` has the suffix and the ack quorum of each topic without a log.
    fn planned(allow_single_copy: bool, log: Option<(i32, Scan)>, others: &[(&str, i32)]) -> Plan {
        let pulsar = validated(|spec| spec["pulsar"]["allowSingleCopy"] = json!(allow_single_copy)).unwrap();
        let engine = Engine { order: Backend::Pulsar(Box::new(pulsar.clone())), ..example() };
        let topic = |ack_quorum| described("id".into(), true, ack_quorum);
        let mut mirrored = BTreeMap::from([(index_topic(&pulsar.topic), None)]);
        for (suffix, ack_quorum) in others {
            mirrored.insert(format!("{}{suffix}", pulsar.topic), Some(topic(*ack_quorum)));
        }
        let log = log.map(|(ack_quorum, scan)| (topic(ack_quorum), scan));
        let observed = ObservedTopics { brokers: 1, start: 0, log, heartbeats: Some(topic(2)), mirrored };
        let fetched = Fetched::empty(DecisionEngine::new("policy", Default::default()));
        let mut plan = Plan::default();
        topics(&engine, &pulsar, &fetched, &observed, &mut plan);
        plan
    }

    #[test]
    fn a_new_log_starts_on_a_single_copy_only_if_the_engine_allows_it() {
        let unknown = planned(false, None, &[]);
        assert!(matches!(unknown.actions[..], [Action::ProvisionPulsarTopic(..)]), "{unknown:?}");
        assert!(unknown.waiting.is_some());
        for refused in [
            planned(false, None, &[(".index", 1)]),
            planned(false, None, &[(".index", 2), ("", 1)]),
            planned(false, Some((1, Scan::None { next: 0 })), &[(".index", 1)]),
        ] {
            assert_eq!(refused.problems[0].reason, "SingleCopy");
            assert_eq!(refused.actions, []);
        }
        for started in [
            planned(false, None, &[(".index", 2)]),
            planned(false, None, &[(".index", 1), ("", 2)]),
            planned(true, None, &[(".index", 1)]),
        ] {
            assert!(started.problems.is_empty(), "{started:?}");
            assert_eq!(started.actions, [Action::StartPulsarLog]);
        }
    }

    #[test]
    fn an_existing_log_keeps_running_and_reports_a_single_copy_until_it_is_raised_or_allowed() {
        for (is_allowed, ack_quorum, is_reported) in [(false, 1, true), (false, 2, false), (true, 1, false)] {
            let scan = Scan::Settings { position: 0, settings: Box::new(example().settings("cluster")) };
            let plan = planned(is_allowed, Some((ack_quorum, scan)), &[(".index", ack_quorum)]);
            assert!(plan.problems.is_empty() && plan.topic.is_some(), "{plan:?}");
            assert_eq!(plan.alerts.iter().any(|alert| alert.reason == "SingleCopy"), is_reported);
        }
    }

    #[test]
    fn missing_topics_and_limited_retention_are_fixed() {
        let pulsar = validated(|_| {}).unwrap();
        let log = "persistent://public/default/decree.a.b";
        let due = |retains_everything, exist: bool| {
            let topic = described("id".into(), retains_everything, 2);
            let other = exist.then(|| topic.clone());
            let log = Some((topic, Scan::None { next: 0 }));
            let mirrored = [("index".into(), other.clone())].into();
            to_provision(&pulsar, &ObservedTopics { brokers: 1, start: 0, log, heartbeats: other, mirrored })
        };
        assert_eq!(due(true, true), []);
        assert_eq!(
            due(false, true),
            [(log.into(), Retention::Unlimited), ("index".into(), Retention::Unlimited)]
        );
        let heartbeats = (format!("{log}.heartbeats"), HEARTBEATS_RETENTION);
        assert_eq!(due(true, false), [("index".into(), Retention::Unlimited), heartbeats]);
    }
}
