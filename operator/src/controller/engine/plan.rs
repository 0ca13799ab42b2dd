//! Reconcile step 3: compares the desired and observed state and plans the actions. No I/O.

pub mod acls;
pub(super) mod action;
mod code;
pub(super) mod events;
mod generator;
pub mod group;
mod hooks;
pub(super) mod import;
mod level;
pub mod log;
pub mod mirror;
pub(super) mod read_only;
mod resync;
pub(super) mod rollout;
mod secret;
mod services;
pub mod settings;
pub mod skip;
mod snapshots;
pub(crate) mod trim;
pub mod version;

pub use self::action::{Action, Plan};
use self::rollout::RolloutPlan;
use super::log_backend::{self, LogPlan};
use super::observed::Fetched;
pub use super::observed::agents;
use crate::kubernetes::workloads::Workloads;
use crate::model::conditions::Alert;
use crate::model::spec::Engine;
use crate::model::validate::{enrichment_warnings, own_call_warnings, schedule_warnings};
use crate::remediation::detector::heartbeats::HeartbeatSettings;

/// Plans one round for an engine whose workloads are unknown.
pub fn plan(engine: &Engine, fetched: &Fetched) -> Plan {
    let rollouts = rollout::plan(engine, fetched, &Workloads::default());
    plan_with_rollouts(engine, fetched, &rollouts)
}

/// Plans one round for an engine.
pub(super) fn plan_with_rollouts(engine: &Engine, fetched: &Fetched, rollouts: &RolloutPlan) -> Plan {
    let mut plan = Plan::default();
    let locations = snapshots::locations(engine, fetched, &mut plan.alerts);
    let engine = &*locations.engine;
    let backend = log_backend::of(engine);
    let log = backend.plan(fetched, &mut plan);
    // The Secret depends on the log, but is written first so that an unavailable backend does not delay it.
    let log_actions = std::mem::take(&mut plan.actions);
    plan.follow = heartbeat_settings(engine, &log);
    report_credentials(fetched, &mut plan);
    plan.alerts.extend(import::pending(fetched));
    plan.alerts.extend(spec_alert("ScheduleSuspect", schedule_warnings(&fetched.object.spec), "; "));
    plan.alerts.extend(spec_alert("EnrichSkipped", enrichment_warnings(&fetched.object.spec), " "));
    plan.alerts.extend(spec_alert("ReceivesOwnCalls", own_call_warnings(&fetched.object), " "));
    plan.alerts.extend_from_slice(&rollouts.alerts);
    secret::plan(engine, fetched, backend.as_ref(), log, &locations, rollouts, &mut plan);
    services::plan(engine, fetched, &mut plan);
    plan.actions.extend(log_actions);
    plan
}

/// Reports the first of the warnings that `decree validate` also prints.
fn spec_alert(reason: &'static str, mut warnings: Vec<String>, separator: &str) -> Option<Alert> {
    const MAX_SHOWN: usize = 5;
    warnings.truncate(MAX_SHOWN);
    (!warnings.is_empty()).then(|| Alert { reason, message: warnings.join(separator) })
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

    pub(super) fn importing(first_position: Option<i64>, mut fetched: Fetched) -> Fetched {
        fetched.object.spec.import.get_or_insert_default().first_position = first_position;
        fetched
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

    /// An engine without a status. Its log began at level 2, and has the settings `last` at position 5.
    pub(super) fn with_last_settings(last: Settings) -> Fetched {
        let mut topics = provisioned();
        let settings = Box::new(Settings { level: None, ..example().settings("cluster") });
        topics.log.as_mut().unwrap().1 = Scan::Settings { position: 0, settings };
        let read = SettingsScan { last: Some((5, Box::new(last))), next: 6, end: true, unreadable: None };
        Fetched { read: Some(read), ..fetched(Some(Ok(topics))) }
    }

    /// The settings that the plan appends.
    pub(super) fn appended(plan: &Plan) -> Option<Settings> {
        plan.actions.iter().find_map(|action| match action {
            Action::AppendSettings(settings) => Some(Settings::clone(settings)),
            _ => None,
        })
    }

    /// Records what the plan has found out about the log in the status.
    pub(super) fn store(plan: &Plan, fetched: &mut Fetched) {
        let status = fetched.object.status.get_or_insert_default();
        status.topic.clone_from(&plan.topic);
        if let Some(generators) = &plan.generators {
            status.generators.clone_from(generators);
        }
    }

    /// Summarizes each action in a word.
    pub(super) fn action_names(plan: &Plan) -> Vec<&'static str> {
        let name = |action: &Action| match action {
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
        plan.actions.iter().map(name).collect()
    }

    /// The observed state after the plan's API server writes.
    fn after_writes(plan: &Plan, mut fetched: Fetched) -> Fetched {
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
    fn events_that_skip_an_enrichment_are_reported_until_the_spec_changes() {
        let spec = json!({
            "agents": [{"class": "a", "app": {"port": 80}, "apply": {"path": "/", "enrich": [{"into": "/risk"}]}}],
            "subscriptions": [{"name": "score", "from": {"class": "b"}, "to": {"class": "a"}}],
        });
        let mut state = fetched(None);
        state.object.spec = serde_json::from_value(spec).unwrap();
        let is_reported = |state: &Fetched| {
            plan(&example(), state).alerts.iter().any(|alert| alert.reason == "EnrichSkipped")
        };
        assert!(is_reported(&state));
        state.object.spec.subscriptions.clear();
        assert!(!is_reported(&state));
    }

    #[test]
    fn a_class_that_receives_its_own_calls_is_reported_until_it_has_a_filter() {
        let replicate =
            json!({"service": {"name": "b"}, "rules": [{"methods": ["POST"], "pathPrefix": "/"}]});
        let spec = json!({
            "upstreams": [{"name": "b", "url": "http://b", "record": true}],
            "agents": [{"class": "a", "app": {"port": 80}}, {"class": "b", "app": {"port": 80}, "replicate": replicate}],
        });
        let mut state = fetched(None);
        state.object.spec = serde_json::from_value(spec).unwrap();
        let is_reported = |state: &Fetched| {
            plan(&example(), state).alerts.iter().any(|alert| alert.reason == "ReceivesOwnCalls")
        };
        assert!(is_reported(&state));
        state.object.spec.agents[0].receive = Some(Default::default());
        assert!(!is_reported(&state));
    }

    #[test]
    fn the_secret_and_services_are_planned_while_kafka_is_unavailable() {
        let first = plan(&example(), &fetched(None));
        assert_eq!(action_names(&first), ["secret", "service"]);
        assert!(first.waiting.is_some() && first.problems.is_empty());
        let outage = plan(&example(), &fetched(Some(Err(Error::Unreachable("x".into())))));
        assert_eq!(action_names(&outage), ["secret", "service"]);
        assert_eq!(outage.problems[0].reason, "KafkaUnreachable");
        assert!(outage.problems[0].message.contains("kafka-0.kafka:9092"));
    }

    #[test]
    fn a_log_is_created_then_initialized_and_then_needs_no_actions() {
        let empty =
            ObservedTopics { brokers: 3, start: 0, log: None, heartbeats: None, mirrored: BTreeMap::new() };
        let state = fetched(Some(Ok(empty)));
        let creating = plan(&example(), &state);
        assert_eq!(action_names(&creating), ["secret", "service", "topic", "log"]);

        let mut topics = provisioned();
        topics.log.as_mut().unwrap().1 = Scan::None { next: 0 };
        // The response to the create request was lost.
        let state = Fetched { topics: Some(Ok(topics)), asked: true, ..after_writes(&creating, state) };
        let initializing = plan(&example(), &state);
        assert!(initializing.topic.as_ref().is_some_and(|topic| topic.created), "{:?}", initializing.topic);
        assert_eq!(
            action_names(&initializing),
            ["secret", "settings"],
            "the document now has the topic's id"
        );

        let state = Fetched { topics: Some(Ok(provisioned())), ..after_writes(&initializing, state) };
        let reading = plan(&example(), &state);
        assert_eq!(action_names(&reading), ["secret"], "the document now has the log's level");

        let state = after_writes(&reading, state);
        let settled = plan(&example(), &state);
        assert_eq!(settled.actions, []);
        assert!(settled.problems.is_empty() && settled.alerts.is_empty() && settled.waiting.is_none());
        let source = settled.follow.unwrap().source;
        assert!(matches!(source, Source::Topic { topic, .. } if topic == "decree.shop.policy.heartbeats"));
    }

    #[test]
    fn an_adopted_log_keeps_the_uid_of_its_original_cluster() {
        let mut adopting = example();
        let Backend::Kafka(kafka) = &mut adopting.order else { panic!("not the Kafka backend") };
        kafka.adopt = true;
        let mut topics = provisioned();
        let level = Some(decree_wire::OLDEST_WRITTEN_LEVEL);
        let settings = Box::new(decree_wire::settings::Settings { level, ..example().settings("lost") });
        topics.log.as_mut().unwrap().1 = Scan::Settings { position: 0, settings };
        let mut state = fetched(Some(Ok(topics.clone())));
        state.object.annotations_mut().insert(labels::ACCEPT_NEW_LOG.into(), "lost".into());
        let adopted = plan(&adopting, &state);
        assert_eq!(action_names(&adopted), ["secret", "service"], "the effective settings match the spec");
        let Some(Action::ApplySecret(secret)) = adopted.actions.first() else { panic!("no document") };
        let document = Document::read(&secret.data.as_ref().unwrap()[FILE].0).unwrap();
        assert_eq!(document.cluster, "lost");

        // A restarted operator, before and after its first Kafka query.
        let mut later = after_writes(&adopted, state);
        later.object.status =
            Some(DecisionEngineStatus { topic: adopted.topic, ..DecisionEngineStatus::default() });
        for response in [None, Some(Ok(topics))] {
            later.topics = response;
            let next = plan(&example(), &later);
            assert!(next.actions.is_empty() && next.problems.is_empty(), "{next:?}");
        }
    }

    #[test]
    fn a_recreated_engine_does_not_lower_the_logs_version() {
        let engine = Engine { version: Some(1), ..example() };
        let raised = Settings { version: Some(2), ..engine.settings("cluster") };
        let read =
            SettingsScan { last: Some((5, Box::new(raised))), end: true, next: 6, ..SettingsScan::default() };
        let state = Fetched { read: Some(read), ..fetched(Some(Ok(provisioned()))) };
        let planned = plan(&engine, &state);
        assert!(!action_names(&planned).contains(&"settings"), "{planned:?}");
        assert_eq!(planned.alerts[0].reason, "VersionBehindLog");
        let settings = planned.topic.and_then(|topic| topic.settings).unwrap();
        assert_eq!((settings.position, settings.version), (5, Some(2)));
        let unversioned = plan(&example(), &state);
        assert!(!action_names(&unversioned).contains(&"settings"), "{unversioned:?}");
    }

    #[test]
    fn a_new_hold_refreshes_the_mounts_and_later_rounds_change_nothing() {
        let mut state = fetched(Some(Ok(provisioned())));
        let log = Some(Incarnation("one".into()));
        let heartbeat = Heartbeat { incarnation: log, poisoned: Some(Position(7)), ..suspect::example("a") };
        let pod = "a".into();
        let class = "opa".into();
        let liveness = Liveness::Live;
        let agent = AgentView { pod, class, liveness, heartbeat: Some(heartbeat), lasting: vec![] };
        state.view.agents.insert("a".into(), agent);
        state.pods.push(Arc::new(pods::example("a", false)));
        state.object.annotations_mut().insert(labels::SKIP.into(), "7".into());
        let holding = plan(&example(), &state);
        assert_eq!(action_names(&holding), ["secret", "hurry", "service"]);
        let Some(Action::ApplySecret(secret)) = holding.actions.first() else { panic!("no document") };
        let document = Document::read(&secret.data.as_ref().unwrap()[FILE].0).unwrap();
        assert!(document.skips.holds_back(&Incarnation("one".into()), Position(7)));
        let later = Fetched { now: Timestamp::from_second(9).unwrap(), ..after_writes(&holding, state) };
        assert_eq!(action_names(&plan(&example(), &later)), [""; 0]);
    }

    #[test]
    fn too_few_brokers_block_only_the_creation_of_topics() {
        let empty =
            ObservedTopics { brokers: 1, start: 0, log: None, heartbeats: None, mirrored: BTreeMap::new() };
        let refused = plan(&example(), &fetched(Some(Ok(empty))));
        assert_eq!(refused.problems[0].reason, "InsufficientBrokers");
        assert!(refused.problems[0].message.contains("replicationFactor to 1 or less"), "{refused:?}");
        assert_eq!(action_names(&refused), ["secret", "service"]);
        let one_is_down = ObservedTopics { brokers: 2, ..provisioned() };
        assert!(plan(&example(), &fetched(Some(Ok(one_is_down)))).problems.is_empty());
    }

    #[test]
    fn no_topic_is_created_while_the_log_topic_is_foreign() {
        let mut topics = ObservedTopics { heartbeats: None, ..provisioned() };
        topics.log.as_mut().unwrap().0.partitions = 2;
        let refused = plan(&example(), &fetched(Some(Ok(topics))));
        assert_eq!(refused.problems[0].reason, "TopicConflict");
        assert_eq!(action_names(&refused), ["secret", "service"]);
    }

    #[test]
    fn a_foreign_heartbeats_topic_is_not_reconfigured() {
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
        assert_eq!(action_names(&refused), ["secret", "service"]);
        let drifted = ObservedTopics { heartbeats, ..provisioned() };
        let owned = plan(&example(), &fetched(Some(Ok(drifted))));
        assert_eq!(
            action_names(&owned),
            ["secret", "service", "config"],
            "the owner of the log also owns the heartbeats topic"
        );
    }

    #[test]
    fn configuration_drift_is_reverted_and_replication_drift_is_reported() {
        let mut topics = provisioned();
        let log = &mut topics.log.as_mut().unwrap().0;
        Arc::make_mut(&mut log.config).insert("retention.ms".into(), "1000".into());
        log.replication = 1;
        let drifted = plan(&example(), &fetched(Some(Ok(topics))));
        assert_eq!(action_names(&drifted), ["secret", "service", "config"]);
        assert_eq!(drifted.alerts[0].reason, "ReplicationDrift");
    }

    /// An engine without a status, whose log topic has these replicas and this `min.insync.replicas`.
    fn with_copies(replication: i32, in_sync: &str, is_empty: bool) -> Fetched {
        let mut topics = provisioned();
        let (log, scan) = topics.log.as_mut().unwrap();
        log.replication = replication;
        Arc::make_mut(&mut log.config).insert("min.insync.replicas".into(), in_sync.into());
        if is_empty {
            *scan = Scan::None { next: 0 };
        }
        fetched(Some(Ok(topics)))
    }

    #[test]
    fn a_new_log_starts_on_a_single_copy_only_if_the_engine_asks_for_it() {
        for (replication, actions) in
            [(1, vec!["secret", "service"]), (3, vec!["secret", "service", "config"])]
        {
            let refused = plan(&example(), &with_copies(replication, "1", true));
            assert_eq!(refused.problems[0].reason, "SingleCopy");
            assert_eq!(action_names(&refused), actions);
            assert!(refused.topic.is_none());
        }
        let raised = plan(&example(), &with_copies(3, "2", true));
        assert!(raised.problems.is_empty() && appended(&raised).is_some(), "{raised:?}");

        let mut asking = example();
        let Backend::Kafka(kafka) = &mut asking.order else { panic!("not the Kafka backend") };
        kafka.replication = 1;
        let accepted = plan(&asking, &with_copies(1, "1", true));
        assert!(accepted.problems.is_empty() && appended(&accepted).is_some(), "{accepted:?}");
    }

    #[test]
    fn an_existing_log_keeps_running_and_reports_a_single_copy_until_it_has_more() {
        for (replication, in_sync, is_reported) in [(1, "1", true), (3, "1", true), (3, "2", false)] {
            let planned = plan(&example(), &with_copies(replication, in_sync, false));
            assert!(planned.problems.is_empty() && planned.topic.is_some(), "{planned:?}");
            assert_eq!(planned.alerts.iter().any(|alert| alert.reason == "SingleCopy"), is_reported);
        }
    }

    #[test]
    fn foreign_objects_are_kept_and_obsolete_services_are_deleted() {
        let service = |name: &str, labels: serde_json::Value| {
            let service =
                json!({"metadata": {"name": name, "namespace": "shop", "uid": name, "labels": labels}});
            Arc::new(serde_json::from_value::<Service>(service).unwrap())
        };
        let owned = json!({"app.kubernetes.io/managed-by": "decree", "decree.dev/engine": "policy"});
        let services = vec![service("policy", json!({})), service("old", owned)];
        let secret = serde_json::from_value(json!({"metadata": {"name": "decree-policy"}})).unwrap();
        let state = Fetched { services, secret: Some(secret), ..fetched(None) };
        let conflicted = plan(&example(), &state);
        let reasons: Vec<_> = conflicted.problems.iter().map(|problem| problem.reason).collect();
        assert_eq!(reasons, ["SecretConflict", "ServiceConflict"]);
        assert_eq!(conflicted.actions, [Action::DeleteService { name: "old".into(), uid: "old".into() }]);
    }
}
