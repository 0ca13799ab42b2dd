//! Decides which of an engine's Pulsar topics to provision, and whether the log topic is the engine's. No I/O.

use decree_pulsar::Retention;
use decree_wire::document::{Document, FILE};
use k8s_openapi::api::core::v1::Secret;

use crate::backend::log::Topic;
use crate::backend::pulsar::retains_everything;
use crate::controller::cache::engines::ObservedTopics;
use crate::controller::engine::observed::Fetched;
use crate::controller::engine::plan::action::{Action, Plan};
use crate::controller::engine::plan::log::{self, Evidence, TopicSpec, Verdict};
use crate::controller::engine::plan::{import, settings};
use crate::model::conditions::Alert;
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
        Verdict::Absent => plan.actions.extend(provision.chain([Action::StartPulsarLog])),
        Verdict::Reading(_) => plan.waiting = Some(log::SCANNING),
        Verdict::Refused(problem) => plan.problems.push(problem),
        Verdict::Ours { topic, settings } => {
            plan.actions.extend(provision);
            settings::plan_topic(engine, fetched, topic, settings, plan);
        }
    }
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

    #[test]
    fn missing_topics_and_limited_retention_are_fixed() {
        let pulsar = validated(|_| {}).unwrap();
        let log = "persistent://public/default/decree.a.b";
        let due = |retains_everything, exist: bool| {
            let topic = described("id".into(), retains_everything);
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
