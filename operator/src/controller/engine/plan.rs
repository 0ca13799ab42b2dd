//! Reconcile step 3: compares the desired and observed state and plans the actions. No I/O.

pub mod acls;
pub(super) mod action;
pub(super) mod events;
pub mod group;
pub(super) mod level;
pub mod log;
pub mod mirror;
mod secret;
mod services;
pub mod settings;
pub mod skip;
mod snapshots;
pub(crate) mod trim;
pub mod version;

pub use self::action::{Action, Plan};
use super::log_backend::{self, LogPlan};
use super::observed::Fetched;
pub use super::observed::agents;
use crate::model::conditions::Alert;
use crate::model::spec::Engine;
use crate::remediation::detector::heartbeats::HeartbeatSettings;

/// Plans one round for an engine.
#[must_use]
pub fn plan(engine: &Engine, fetched: &Fetched) -> Plan {
    let mut plan = Plan::default();
    let locations = snapshots::locations(engine, fetched, &mut plan.alerts);
    let engine = &*locations.engine;
    let backend = log_backend::of(engine);
    let log = backend.plan(fetched, &mut plan);
    // The Secret depends on the log, but is written first so that an unavailable backend does not delay it.
    let log_actions = std::mem::take(&mut plan.actions);
    plan.follow = heartbeat_settings(engine, &log);
    report_credentials(fetched, &mut plan);
    secret::plan(engine, fetched, (backend.as_ref(), log), &locations, &mut plan);
    services::plan(engine, fetched, &mut plan);
    plan.actions.extend(log_actions);
    plan
}

fn heartbeat_settings(engine: &Engine, log: &LogPlan) -> Option<HeartbeatSettings> {
    Some(HeartbeatSettings {
        source: log.heartbeats.clone()?,
        interval: engine.heartbeat.max(log.min_heartbeat_interval),
        misses: engine.suspect_after,
        max_lag: engine.max_lag,
    })
}

/// Reports problems with the credentials, except those that the backend has already reported.
fn report_credentials(fetched: &Fetched, plan: &mut Plan) {
    for problem in &fetched.credentials.problems {
        if plan.problems.iter().all(|reported| reported.message != problem.message) {
            plan.problems.push(problem.clone());
        }
    }
    plan.alerts.extend(fetched.refusal.as_ref().and_then(Alert::agents));
    plan.alerts.extend(fetched.deaf.clone().map(|message| Alert { reason: "HeartbeatsUnheard", message }));
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use decree_crds::engine::status::DecisionEngineStatus;
    use decree_crds::labels;
    use decree_wire::document::{Document, FILE};
    use decree_wire::heartbeat::Heartbeat;
    use decree_wire::position::{Incarnation, Position};
    use decree_wire::settings::Settings;
    use k8s_openapi::api::core::v1::Service;
    use k8s_openapi::jiff::Timestamp;
    use kube::ResourceExt;
    use serde_json::json;

    use super::*;
    use crate::backend::kafka::topic_config;
    use crate::backend::kafka::topics::{Error, NewTopic, Scan, Topic};
    use crate::controller::cache::engines::{ObservedTopics, SettingsScan};
    use crate::kubernetes::pods;
    use crate::model::spec::{Backend, example, example_kafka};
    use crate::remediation::detector::heartbeats::Source;
    use crate::remediation::detector::suspect::{self, AgentView, Liveness};

    pub(super) fn fetched(topics: Option<Result<ObservedTopics, Error>>) -> Fetched {
        let object = json!({
            "apiVersion": "decree.dev/v1alpha1", "kind": "DecisionEngine",
            "metadata": {"name": "policy", "namespace": "shop", "uid": "engine-uid"},
            "spec": {"kafka": {"bootstrapServers": ["kafka-0.kafka:9092"]}, "agents": []},
        });
        let read = Some(SettingsScan { end: true, next: 1, ..SettingsScan::default() });
        Fetched { topics, read, ..Fetched::empty(serde_json::from_value(object).unwrap()) }
    }

    pub(super) fn provisioned() -> ObservedTopics {
        let kafka = example_kafka();
        let topic = |id: &str, new: NewTopic| Topic {
            id: id.into(),
            partitions: 1,
            replication: new.replication,
            config: new.config.into(),
        };
        let log = topic("one", topic_config::log(&kafka));
        let settings = Scan::Settings { position: 0, settings: Box::new(example().settings("cluster")) };
        let heartbeats = Some(topic("two", topic_config::heartbeats(&kafka)));
        ObservedTopics {
            brokers: 3,
            start: 0,
            log: Some((log, settings)),
            heartbeats,
            mirrored: BTreeMap::new(),
        }
    }

    /// Summarizes each action in a word.
    pub(super) fn deeds(plan: &Plan) -> Vec<&'static str> {
        let word = |action: &Action| match action {
            Action::ApplySecret(_) => "secret",
            Action::Hurry => "hurry",
            Action::ApplyService(_) => "service",
            Action::DeleteService { .. } => "delete service",
            Action::CreateLog(_) | Action::StartPulsarLog => "log",
            Action::CreateTopic(..) | Action::ProvisionPulsarTopic(..) => "topic",
            Action::SetConfig(..) => "config",
            Action::AppendSettings(_) => "settings",
            Action::TrimLog { .. } => "trim",
            Action::ReadSettings { .. } => "read",
            Action::FindSettings { .. } => "find",
        };
        plan.actions.iter().map(word).collect()
    }

    /// The observed state after the plan's API server writes.
    fn carried_out(plan: &Plan, mut fetched: Fetched) -> Fetched {
        for action in &plan.actions {
            match action {
                Action::ApplySecret(secret) => fetched.secret = Some(secret.as_ref().clone()),
                Action::ApplyService(service) => fetched.services.push(Arc::new(service.as_ref().clone())),
                _ => {}
            }
        }
        fetched
    }

    #[test]
    fn what_needs_no_kafka_comes_first_and_happens_without_it() {
        let first = plan(&example(), &fetched(None));
        assert_eq!(deeds(&first), ["secret", "service"]);
        assert!(first.waiting.is_some() && first.problems.is_empty());
        let away = plan(&example(), &fetched(Some(Err(Error::Unreachable("x".into())))));
        assert_eq!(deeds(&away), ["secret", "service"]);
        assert_eq!(away.problems[0].reason, "KafkaUnreachable");
        assert!(away.problems[0].message.contains("kafka-0.kafka:9092"));
    }

    #[test]
    fn a_log_is_made_begun_and_then_left_alone() {
        let none =
            ObservedTopics { brokers: 3, start: 0, log: None, heartbeats: None, mirrored: BTreeMap::new() };
        let state = fetched(Some(Ok(none)));
        let made = plan(&example(), &state);
        assert_eq!(deeds(&made), ["secret", "service", "topic", "log"]);

        let mut found = provisioned();
        found.log.as_mut().unwrap().1 = Scan::None { next: 0 };
        // The response to the create request was lost.
        let state = Fetched { topics: Some(Ok(found)), asked: true, ..carried_out(&made, state) };
        let begun = plan(&example(), &state);
        assert!(begun.topic.as_ref().is_some_and(|topic| topic.created), "{:?}", begun.topic);
        assert_eq!(deeds(&begun), ["secret", "settings"], "the document now has the topic's id");

        let state = Fetched { topics: Some(Ok(provisioned())), ..carried_out(&begun, state) };
        let settled = plan(&example(), &state);
        assert_eq!(settled.actions, []);
        assert!(settled.problems.is_empty() && settled.alerts.is_empty() && settled.waiting.is_none());
        let followed = settled.follow.unwrap().source;
        assert!(matches!(followed, Source::Topic { topic, .. } if topic == "decree.shop.policy.heartbeats"));
    }

    #[test]
    fn a_log_that_was_adopted_goes_on_under_the_name_of_the_cluster_that_is_lost() {
        let mut adopting = example();
        let Backend::Kafka(kafka) = &mut adopting.order else { panic!("a group orders") };
        kafka.adopt = true;
        let mut found = provisioned();
        let settings = Box::new(example().settings("lost"));
        found.log.as_mut().unwrap().1 = Scan::Settings { position: 0, settings };
        let mut state = fetched(Some(Ok(found.clone())));
        state.object.annotations_mut().insert(labels::ACCEPT_NEW_LOG.into(), "lost".into());
        let adopted = plan(&adopting, &state);
        assert_eq!(deeds(&adopted), ["secret", "service"], "the settings in force are the engine's own");
        let Some(Action::ApplySecret(secret)) = adopted.actions.first() else { panic!("no document") };
        let document = Document::read(&secret.data.as_ref().unwrap()[FILE].0).unwrap();
        assert_eq!(document.cluster, "lost");

        // A restarted operator, before and after its first Kafka query.
        let mut later = carried_out(&adopted, state);
        later.object.status =
            Some(DecisionEngineStatus { topic: adopted.topic, ..DecisionEngineStatus::default() });
        for topics in [None, Some(Ok(found))] {
            later.topics = topics;
            let next = plan(&example(), &later);
            assert!(next.actions.is_empty() && next.problems.is_empty(), "{next:?}");
        }
    }

    #[test]
    fn an_engine_that_is_applied_again_does_not_lower_the_logs_version() {
        let engine = Engine { version: Some(1), ..example() };
        let raised = Settings { version: Some(2), ..engine.settings("cluster") };
        let read =
            SettingsScan { last: Some((5, Box::new(raised))), end: true, next: 6, ..SettingsScan::default() };
        let state = Fetched { read: Some(read), ..fetched(Some(Ok(provisioned()))) };
        let planned = plan(&engine, &state);
        assert!(!deeds(&planned).contains(&"settings"), "{planned:?}");
        assert_eq!(planned.alerts[0].reason, "VersionBehindLog");
        let settings = planned.topic.and_then(|topic| topic.settings).unwrap();
        assert_eq!((settings.position, settings.version), (5, Some(2)));
        let silent = plan(&example(), &state);
        assert!(!deeds(&silent).contains(&"settings"), "{silent:?}");
    }

    #[test]
    fn agents_read_at_once_that_a_command_is_withheld_and_later_looks_leave_it_so() {
        let mut state = fetched(Some(Ok(provisioned())));
        let log = Some(Incarnation("one".into()));
        let heartbeat = Heartbeat { incarnation: log, poisoned: Some(Position(7)), ..suspect::example("a") };
        let (pod, class, liveness) = ("a".into(), "opa".into(), Liveness::Live);
        let agent = AgentView { pod, class, liveness, heartbeat: Some(heartbeat), lasting: vec![] };
        state.view.agents.insert("a".into(), agent);
        state.pods.push(Arc::new(pods::example("a", false)));
        state.object.annotations_mut().insert(labels::SKIP.into(), "7".into());
        let asked = plan(&example(), &state);
        assert_eq!(deeds(&asked), ["secret", "hurry", "service"]);
        let Some(Action::ApplySecret(secret)) = asked.actions.first() else { panic!("no document") };
        let document = Document::read(&secret.data.as_ref().unwrap()[FILE].0).unwrap();
        assert!(document.skips.holds_back(&Incarnation("one".into()), Position(7)));
        let later = Fetched { now: Timestamp::from_second(9).unwrap(), ..carried_out(&asked, state) };
        assert_eq!(deeds(&plan(&example(), &later)), [""; 0]);
    }

    #[test]
    fn too_few_brokers_make_nothing_and_leave_what_is_there() {
        let none =
            ObservedTopics { brokers: 1, start: 0, log: None, heartbeats: None, mirrored: BTreeMap::new() };
        let few = plan(&example(), &fetched(Some(Ok(none))));
        assert_eq!(few.problems[0].reason, "InsufficientBrokers");
        assert!(few.problems[0].message.contains("replicationFactor to 1 or less"), "{few:?}");
        assert_eq!(deeds(&few), ["secret", "service"]);
        let one_is_down = ObservedTopics { brokers: 2, ..provisioned() };
        assert!(plan(&example(), &fetched(Some(Ok(one_is_down)))).problems.is_empty());
    }

    #[test]
    fn next_to_somebody_elses_topic_nothing_is_made() {
        let mut found = ObservedTopics { heartbeats: None, ..provisioned() };
        found.log.as_mut().unwrap().0.partitions = 2;
        let refused = plan(&example(), &fetched(Some(Ok(found))));
        assert_eq!(refused.problems[0].reason, "TopicConflict");
        assert_eq!(deeds(&refused), ["secret", "service"]);
    }

    #[test]
    fn somebody_elses_topic_of_heartbeats_is_not_touched() {
        let mut heartbeats = provisioned().heartbeats;
        Arc::make_mut(&mut heartbeats.as_mut().unwrap().config).insert("retention.ms".into(), "-1".into());
        let foreign = ObservedTopics {
            brokers: 3,
            start: 0,
            log: None,
            heartbeats: heartbeats.clone(),
            mirrored: BTreeMap::new(),
        };
        let refused = plan(&example(), &fetched(Some(Ok(foreign))));
        assert_eq!(refused.problems[0].reason, "TopicConflict");
        assert_eq!(deeds(&refused), ["secret", "service"]);
        let drifted = ObservedTopics { heartbeats, ..provisioned() };
        let ours = plan(&example(), &fetched(Some(Ok(drifted))));
        assert_eq!(deeds(&ours), ["secret", "service", "config"], "beside a log of ours it is ours");
    }

    #[test]
    fn drift_is_put_back_and_copies_are_reported() {
        let mut found = provisioned();
        let log = &mut found.log.as_mut().unwrap().0;
        Arc::make_mut(&mut log.config).insert("retention.ms".into(), "1000".into());
        log.replication = 1;
        let drifted = plan(&example(), &fetched(Some(Ok(found))));
        assert_eq!(deeds(&drifted), ["secret", "service", "config"]);
        assert_eq!(drifted.alerts[0].reason, "ReplicationDrift");
    }

    #[test]
    fn what_is_somebody_elses_is_left_and_what_is_ours_and_unwanted_goes() {
        let service = |name: &str, labels: serde_json::Value| {
            let service =
                json!({"metadata": {"name": name, "namespace": "shop", "uid": name, "labels": labels}});
            Arc::new(serde_json::from_value::<Service>(service).unwrap())
        };
        let ours = json!({"app.kubernetes.io/managed-by": "decree", "decree.dev/engine": "policy"});
        let services = vec![service("policy", json!({})), service("old", ours)];
        let secret = serde_json::from_value(json!({"metadata": {"name": "decree-policy"}})).unwrap();
        let state = Fetched { services, secret: Some(secret), ..fetched(None) };
        let conflicted = plan(&example(), &state);
        let reasons: Vec<_> = conflicted.problems.iter().map(|problem| problem.reason).collect();
        assert_eq!(reasons, ["SecretConflict", "ServiceConflict"]);
        assert_eq!(conflicted.actions, [Action::DeleteService { name: "old".into(), uid: "old".into() }]);
    }
}
