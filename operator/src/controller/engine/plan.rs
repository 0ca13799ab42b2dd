//! Reconcile step 3: compares the desired and observed state and plans the actions. No I/O.

pub mod acls;
mod events;
pub mod group;
mod level;
pub mod log;
pub mod mirror;
mod pulsar;
pub mod settings;
pub mod skip;
mod snapshots;
mod trim;
pub mod version;

use std::collections::BTreeMap;
use std::sync::Arc;

use decree_crds::engine::status::{LogStatus, PlaceStatus, SettingsStatus, TopicStatus};
use decree_crds::labels;
use decree_kafka::Connection;
use decree_pulsar::Retention;
use decree_wire::document::extensions::Extensions;
use decree_wire::document::group::Group;
use decree_wire::document::skips::Skips;
use decree_wire::document::{Document, FILE};
use decree_wire::position::{Incarnation, Position};
use decree_wire::settings::{Settings, TOTALS_LEVEL, VERSION_LEVEL};
use decree_wire::shown::shown;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource, ResourceExt};

use self::log::Evidence;
use self::settings::Step;
use super::bound_group::GroupView;
use super::fetch::Fetched;
use super::mirror::{GroupTopics, wanted};
use crate::backend::kafka::replication;
use crate::backend::kafka::topic_config;
use crate::backend::kafka::topics::{NewTopic, Topic};
use crate::backend::raft::client::Agent;
use crate::controller::cache::acls::AclCheck;
use crate::controller::cache::engines::ObservedTopics;
use crate::model::conditions::{Alert, Problem};
use crate::model::credentials::Data;
use crate::model::extensions;
use crate::model::sidecar_config::Log;
use crate::model::spec::{Backend, Engine, Kafka, Pulsar};
use crate::remediation::detector::heartbeats::{HeartbeatSettings, Source};
use crate::remediation::detector::leader_poll;
use crate::remediation::outdated;
use crate::resources::{self, revoked};

/// A change or log read for the apply step to execute.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Write the sidecar configuration Secret.
    ApplySecret(Box<Secret>),
    /// Prompt kubelets to refresh the mounted Secret immediately.
    Hurry,
    /// Write a Service.
    ApplyService(Box<Service>),
    /// Delete a Service that is no longer in the spec.
    DeleteService {
        /// The Service's name.
        name: String,
        /// Its UID, used as a precondition.
        uid: String,
    },
    /// Create the log topic.
    CreateLog(NewTopic),
    /// Create any other topic.
    CreateTopic(String, NewTopic),
    /// Revert drift in a topic's configuration.
    SetConfig(String, BTreeMap<String, String>),
    /// Create the Pulsar log topic and start its log.
    StartPulsarLog,
    /// Create a Pulsar topic unless it exists, and set its retention.
    ProvisionPulsarTopic(String, Retention),
    /// Append a settings entry, which initializes the log or changes its settings from that position on.
    AppendSettings(Box<Settings>),
    /// Delete the records at the start of the log topic.
    TrimLog {
        /// The topic ID.
        id: String,
        /// The first position to keep.
        before: u64,
    },
    /// Scan the log for later settings entries.
    ReadSettings {
        /// The log epoch.
        id: String,
        /// The position to start at.
        from: u64,
    },
    /// Scan a group's log for its first settings entry.
    FindSettings {
        /// The log epoch.
        id: String,
        /// The position to start at, or `None` for the start of the log.
        from: Option<u64>,
    },
}

/// The actions for one round, and the findings that go into the status.
#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    /// The actions in execution order. Those that do not need the backend come first.
    pub actions: Vec<Action>,
    /// Why the engine is not ready.
    pub problems: Vec<Problem>,
    /// Warnings that do not affect readiness.
    pub alerts: Vec<Alert>,
    /// The log topic to record in the status (Kafka and Pulsar backends).
    pub topic: Option<TopicStatus>,
    /// The group's log to record in the status (Raft backend).
    pub log: Option<LogStatus>,
    /// Skipped commands. `None` keeps the previous value.
    pub skipped: Option<Vec<PlaceStatus>>,
    /// The highest position that any agent has ever reported. `None` keeps the previous value.
    pub passed: Option<PlaceStatus>,
    /// The group's leader.
    pub leader: Option<Agent>,
    /// The heartbeat source to subscribe to.
    pub follow: Option<HeartbeatSettings>,
    /// The operator's Kafka connection settings.
    pub connection: Option<Connection>,
    /// The ACL check to run with the agents' credentials.
    pub rights: Option<AclCheck>,
    /// A progress message, set while more information is needed from Kafka.
    pub waiting: Option<&'static str>,
    /// Whether the settings entry to append only repeats the effective one, so that the log can be trimmed.
    pub renews_settings: bool,
}

/// Plans one round for an engine.
#[must_use]
pub fn plan(engine: &Engine, fetched: &Fetched) -> Plan {
    let mut plan = Plan::default();
    let locations = snapshots::locations(engine, fetched, &mut plan.alerts);
    let engine = &*locations.engine;
    let (mut order, mut mirror) = (Vec::new(), GroupTopics::default());
    let source = match &engine.order {
        Backend::Kafka(kafka) => plan_kafka(engine, kafka, fetched, &mut plan, &mut order),
        Backend::Pulsar(pulsar) => plan_pulsar(engine, pulsar, fetched, &mut plan, &mut order),
        Backend::Group(name) => {
            // Topics come first: with `Published` durability, the settings entry cannot commit without the
            // decisions topic.
            mirror = plan_group_topics(engine, fetched, &mut plan, &mut order);
            plan_raft(engine, name, fetched, &mut plan, &mut order);
            Some(Source::Leader(plan.leader.clone()))
        }
    };
    add_topic_steps(events::steps(engine, &mirror, fetched), &mut plan, &mut order);
    plan.rights = acls::acl_check(engine, &mirror, fetched);
    credentials(engine, fetched, &mut plan);
    secret(engine, fetched, (&mirror, &locations), &mut plan);
    services(engine, fetched, &mut plan);
    plan.actions.append(&mut order);
    plan.follow = source.map(|source| {
        let interval = match &source {
            Source::Topic { .. } | Source::Pulsar { .. } => engine.heartbeat,
            // The operator polls the leader, so heartbeats cannot arrive faster than the poll interval.
            Source::Leader(_) => engine.heartbeat.max(leader_poll::POLL_INTERVAL),
        };
        HeartbeatSettings { source, interval, misses: engine.suspect_after, max_lag: engine.max_lag }
    });
    plan
}

/// Plans for the Kafka backend and returns the heartbeat source.
fn plan_kafka(
    engine: &Engine,
    kafka: &Kafka,
    fetched: &Fetched,
    plan: &mut Plan,
    actions: &mut Vec<Action>,
) -> Option<Source> {
    plan.topic = fetched.object.status.as_ref().and_then(|status| status.topic.clone());
    plan.connection = fetched.credentials.operator.as_ref().and_then(|way| way.as_ref().ok().cloned());
    match &fetched.topics {
        None => plan.waiting = Some("Fetching topic metadata from Kafka."),
        Some(Err(error)) => plan.problems.push(Problem::kafka(error, &kafka.servers)),
        Some(Ok(found)) => topics((engine, kafka), fetched, found, plan, actions),
    }
    let heard_before = matches!(&fetched.topics, Some(Ok(ObservedTopics { heartbeats: Some(_), .. })));
    let connection = plan.connection.clone().filter(|_| plan.topic.is_some() || heard_before);
    connection.map(|connection| Source::Topic { connection, topic: kafka.heartbeats.clone() })
}

/// Plans for the Pulsar backend and returns the heartbeat source.
fn plan_pulsar(
    engine: &Engine,
    of: &Pulsar,
    fetched: &Fetched,
    plan: &mut Plan,
    actions: &mut Vec<Action>,
) -> Option<Source> {
    plan.topic = fetched.object.status.as_ref().and_then(|status| status.topic.clone());
    plan.alerts.extend(pulsar::shared_token_warning(of));
    match &fetched.topics {
        None => plan.waiting = Some("Fetching topic metadata from Pulsar."),
        Some(Err(error)) => plan.problems.push(Problem::pulsar(error)),
        Some(Ok(found)) => {
            let provision = pulsar::to_provision(of, found).into_iter();
            let provision = provision.map(|(name, retention)| Action::ProvisionPulsarTopic(name, retention));
            match pulsar::classify(engine, of, fetched, found) {
                log::Verdict::Absent => actions.extend(provision.chain([Action::StartPulsarLog])),
                log::Verdict::Reading(_) => {
                    plan.waiting = Some("Scanning the log topic for its settings entry.")
                }
                log::Verdict::Refused(problem) => plan.problems.push(problem),
                log::Verdict::Ours { mut topic, settings } => {
                    actions.extend(provision);
                    if let Some((position, first)) = settings {
                        let known = (topic.id.as_str(), topic.settings.take());
                        topic.settings =
                            plan_settings(engine, fetched, (position, &first), known, plan, actions).0;
                    } else {
                        actions.push(Action::AppendSettings(level::first_settings(engine, fetched)));
                    }
                    plan.topic = Some(topic);
                }
            }
        }
    }
    let connection = fetched.credentials.pulsar.clone()?.ok().filter(|_| plan.topic.is_some())?;
    Some(Source::Pulsar { connection, topic: of.heartbeats.clone() })
}

/// Plans for the Raft backend. The actions go to the group's leader.
fn plan_raft(engine: &Engine, name: &str, fetched: &Fetched, plan: &mut Plan, actions: &mut Vec<Action>) {
    plan.log = fetched.object.status.as_ref().and_then(|status| status.log.clone());
    let none = GroupView::default();
    let ledger = fetched.group.as_ref().unwrap_or(&none);
    let verdict = group::classify(engine, &fetched.cluster, name, ledger);
    if let group::Verdict::Refused(problem) = verdict {
        plan.problems.push(problem);
        return;
    }
    plan.leader.clone_from(&ledger.leader);
    let Some(begun) = &ledger.begun else { return };
    let id = begun.incarnation.0.clone();
    // Discard settings recorded for another epoch.
    let settings = plan.log.take().filter(|log| log.incarnation == id).and_then(|log| log.settings);
    let settings = match verdict {
        group::Verdict::Settled(position, first) => {
            plan_settings(engine, fetched, (position, &first), (&id, settings), plan, actions).0
        }
        group::Verdict::Unsettled => {
            actions.push(Action::AppendSettings(level::first_settings(engine, fetched)));
            settings
        }
        group::Verdict::Reading(from) => {
            actions.push(Action::FindSettings { id: id.clone(), from });
            settings
        }
        group::Verdict::Unled | group::Verdict::Refused(_) => settings,
    };
    plan.log = Some(LogStatus { incarnation: id, settings });
}

/// Plans a group's proposals and decisions topics, and returns which they are.
fn plan_group_topics(
    engine: &Engine,
    fetched: &Fetched,
    plan: &mut Plan,
    actions: &mut Vec<Action>,
) -> GroupTopics {
    let (Some(kafka), Some(group)) = (engine.kafka(), &fetched.group) else { return GroupTopics::default() };
    let mirror = wanted(&engine.name, group);
    plan.connection = fetched.credentials.operator.as_ref().and_then(|way| way.as_ref().ok().cloned());
    add_topic_steps(mirror::steps(kafka, &mirror, fetched), plan, actions);
    mirror
}

fn add_topic_steps(steps: mirror::Steps, plan: &mut Plan, actions: &mut Vec<Action>) {
    let mirror::Steps { steps, mut problems, alerts, waiting } = steps;
    problems.retain(|problem| !plan.problems.contains(problem));
    plan.problems.extend(problems);
    plan.alerts.extend(alerts);
    plan.waiting = plan.waiting.or(waiting);
    actions.extend(steps.into_iter().map(|(name, step)| match step {
        mirror::Step::Make(topic) => Action::CreateTopic(name, topic),
        mirror::Step::PutBack(entries) => Action::SetConfig(name, entries),
    }));
}

fn topics(
    (engine, of): (&Engine, &Kafka),
    fetched: &Fetched,
    found: &ObservedTopics,
    plan: &mut Plan,
    kafka: &mut Vec<Action>,
) {
    let wanted = topic_config::log(of);
    let known = Evidence {
        remembered: plan.topic.as_ref(),
        found: found.log.as_ref(),
        start: found.start,
        accepted: fetched.object.annotations().get(labels::ACCEPT_NEW_LOG).map(String::as_str),
        asked: fetched.asked,
        snapshots: engine.features.snapshots.is_some(),
        covered: found.log.as_ref().and_then(|(log, _)| trim::covered(engine, &fetched.view, &log.id)),
    };
    let verdict = log::classify(&engine.name, of, &fetched.cluster, &known);
    let missing = matches!(verdict, log::Verdict::Absent) || found.heartbeats.is_none();
    if let Some(problem) = replication::insufficient_brokers(of, found.brokers).filter(|_| missing) {
        plan.problems.push(problem);
        return;
    }
    let usable = matches!(verdict, log::Verdict::Absent | log::Verdict::Ours { .. });
    match &found.heartbeats {
        _ if !usable => {}
        None => kafka.push(Action::CreateTopic(of.heartbeats.clone(), topic_config::heartbeats(of))),
        Some(topic) => {
            let wanted = topic_config::heartbeats(of);
            let drift = topic_config::drift(&wanted.config, &topic.config);
            // This engine would have created the topic with the desired configuration. If it differs before
            // the engine has a log, the topic belongs to someone else.
            let ours =
                plan.topic.is_some() || matches!(verdict, log::Verdict::Ours { settings: Some(_), .. });
            if topic.partitions != 1
                || (!ours && drift.keys().any(|key| !topic_config::is_preferred(of, key)))
            {
                plan.problems.push(Problem::person(
                    "TopicConflict",
                    format!(
                        "Topic {} is needed for heartbeats, but it exists and does not belong to this \
                         engine. Using it would delete its records after one hour. Delete the topic, or \
                         recreate the engine with a different spec.kafka.topic.name.",
                        of.heartbeats
                    ),
                ));
                return;
            }
            revert_drift(of, &of.heartbeats, &wanted, topic, kafka);
        }
    }
    match verdict {
        log::Verdict::Absent => kafka.push(Action::CreateLog(wanted)),
        log::Verdict::Reading(_) => plan.waiting = Some("Scanning the log topic for its settings entry."),
        log::Verdict::Refused(problem) => {
            // Still revert drift: the retention setting that trimmed the log would keep trimming it.
            let ours = |log: &Topic| plan.topic.as_ref().is_some_and(|topic| topic.id == log.id);
            if let Some((log, _)) =
                found.log.as_ref().filter(|(log, _)| problem.reason == "LogTrimmed" && ours(log))
            {
                revert_drift(of, &of.topic, &wanted, log, kafka);
            }
            plan.problems.push(problem);
        }
        log::Verdict::Ours { topic, settings } => {
            // If the topic was trimmed past its settings entries, the recorded one takes their place.
            let cluster = topic.cluster.as_ref().unwrap_or(&fetched.cluster);
            let deleted = || (found.start > 0).then(|| (found.start, Box::new(engine.settings(cluster))));
            let settings = settings.or_else(deleted);
            plan.topic = Some(topic);
            if let Some((log, _)) = &found.log {
                revert_drift(of, &of.topic, &wanted, log, kafka);
                plan.alerts.extend(replication::drift(of, &of.topic, log));
                plan.alerts.extend(log::missing_id_warning(&of.topic, log));
            }
            match settings {
                None => kafka.push(Action::AppendSettings(level::first_settings(engine, fetched))),
                Some((position, first)) => {
                    let Some(TopicStatus { id, settings, .. }) = plan.topic.clone() else { return };
                    let known = (id.as_str(), settings);
                    let (settings, settled) =
                        plan_settings(engine, fetched, (position, &first), known, plan, kafka);
                    plan.topic.iter_mut().for_each(|topic| topic.settings.clone_from(&settings));
                    plan_trim(engine, fetched, found.start, settled, plan, kafka);
                }
            }
        }
    }
}

/// Plans the next step in trimming the log. `settled` holds the effective settings if they equal the spec.
pub(crate) fn plan_trim(
    engine: &Engine,
    fetched: &Fetched,
    start: u64,
    settled: Option<Settings>,
    plan: &mut Plan,
    actions: &mut Vec<Action>,
) {
    let Some(topic) = &mut plan.topic else { return };
    let position = |position: i64| u64::try_from(position).unwrap_or(0);
    let stored = fetched.object.status.as_ref().and_then(|status| status.topic.as_ref());
    let recorded = stored.filter(|stored| stored.id == topic.id).and_then(|stored| stored.trimmed);
    let recorded = recorded.map_or(0, position);
    let failure = fetched.trims.failure.as_ref().filter(|_| engine.trim_log && recorded > start);
    plan.alerts.extend(failure.map(|error| trim::warning(&topic.name, error)));
    let (Some(settled), Some(entry)) = (settled, &topic.settings) else { return };
    let bound = trim::bound(engine, &fetched.view, &topic.id);
    let positions = trim::Positions { start, recorded, settings: position(entry.position), bound };
    match trim::step(positions, &fetched.trims) {
        None => {}
        Some(trim::Step::RenewSettings) => {
            actions.push(Action::AppendSettings(Box::new(settled)));
            topic.settings = topic.settings.take().map(SettingsStatus::doubted);
            plan.renews_settings = true;
        }
        Some(trim::Step::Record(before)) => topic.trimmed = topic.trimmed.max(i64::try_from(before).ok()),
        Some(trim::Step::Delete(before)) => actions.push(Action::TrimLog { id: topic.id.clone(), before }),
    }
}

/// Reconciles the log's effective settings with the spec. Returns what to record in the status, and the
/// effective settings if they are known to equal the spec.
fn plan_settings(
    engine: &Engine,
    fetched: &Fetched,
    first: (u64, &Settings),
    (id, remembered): (&str, Option<SettingsStatus>),
    plan: &mut Plan,
    actions: &mut Vec<Action>,
) -> (Option<SettingsStatus>, Option<Settings>) {
    let read = fetched.read.as_ref();
    // In a trimmed log, the first entry can be the only one that has the version and the level.
    let known = version::known(remembered.as_ref(), read).max(first.1.version);
    // If the log already has a version, every agent that follows it supports versions.
    let supported = outdated::level(&fetched.view, &fetched.pods).max(known.map_or(0, |_| VERSION_LEVEL));
    let (version, version_alert) = version::next(engine, fetched, supported, known);
    let known_level = level::known(remembered.as_ref(), read).max(first.1.level);
    let (level, level_alert) = level::next(engine, fetched, known_level);
    let totals = engine.totals.clone().filter(|_| level >= Some(TOTALS_LEVEL));
    let wanted = Settings { version, totals, ..engine.settings_at(&first.1.cluster, level) };
    let step = settings::step(&wanted, first, remembered.as_ref(), read);
    // The log's version and level are unknown until the scan finishes.
    if !matches!(step, Step::Read(_)) {
        plan.alerts.extend(version_alert.into_iter().chain(level_alert));
    }
    match step {
        Step::Settled => return (remembered, Some(wanted)),
        Step::Remember(status) => return (Some(status), Some(wanted)),
        Step::Read(from) => actions.push(Action::ReadSettings { id: id.to_owned(), from }),
        Step::Append => {
            actions.push(Action::AppendSettings(Box::new(wanted)));
            return (remembered.map(SettingsStatus::doubted), None);
        }
        Step::Refused(problem) => plan.problems.push(problem),
    }
    (remembered, None)
}

fn revert_drift(of: &Kafka, name: &str, wanted: &NewTopic, topic: &Topic, kafka: &mut Vec<Action>) {
    let drift = topic_config::config_drift(of, wanted, topic);
    if !drift.is_empty() {
        kafka.push(Action::SetConfig(name.to_owned(), drift));
    }
}

/// Reports problems with the agents' credentials. Those with the operator's were already reported as a Kafka
/// error.
fn credentials(engine: &Engine, fetched: &Fetched, plan: &mut Plan) {
    let told =
        |plan: &Plan, problem: &Problem| plan.problems.iter().any(|each| each.message == problem.message);
    for problem in &fetched.credentials.problems {
        if !told(plan, problem) {
            plan.problems.push(problem.clone());
        }
    }
    if engine.kafka().is_some_and(|kafka| kafka.admin.is_none() && kafka.access.has_name()) {
        plan.alerts.push(Alert {
            reason: "AdminCredentialsShared",
            message: "The operator manages topics with the agents' credentials, so any of the engine's \
                      pods could delete them. Give the operator its own credentials in spec.kafka.admin."
                .into(),
        });
    }
    plan.alerts.extend(fetched.refusal.as_ref().and_then(Alert::agents));
    if let Some(why) = &fetched.deaf {
        plan.alerts.push(Alert { reason: "HeartbeatsUnheard", message: why.clone() });
    }
}

fn secret(
    engine: &Engine,
    fetched: &Fetched,
    (mirror, locations): (&GroupTopics, &snapshots::Locations<'_>),
    plan: &mut Plan,
) {
    let (log, certified) = match (&engine.order, &fetched.group) {
        (Backend::Group(name), Some(found)) => {
            let pods =
                revoked::CertifiedPods::remembered(fetched.secret.as_ref()).after(&fetched.pods, fetched.now);
            let (ingest, publish) = mirror::sidecar_topics(mirror, fetched);
            let group = Group { gone: pods.gone(), ingest, publish, ..found.document(name) };
            (Log::Group(Box::new(group)), pods.text())
        }
        _ => (Log::Topic(plan.topic.as_ref().map(|topic| topic.id.clone())), None),
    };
    // Use the cluster UID recorded in the log, even while Kafka is unavailable.
    let began = plan.topic.as_ref().and_then(|topic| topic.cluster.as_ref());
    let document = crate::model::sidecar_config::render(engine, began.unwrap_or(&fetched.cluster), log);
    let told = resources::secret::skips(&engine.name.name, fetched.secret.as_ref());
    let document = Document { skips: skips(engine, fetched, &told, plan), ..document };
    let (mut extensions, mut files) = (extensions::render(&fetched.object), files(&document, fetched));
    extensions.previous_buckets.clone_from(&locations.previous);
    files.extend(locations.files.clone());
    plan.alerts.extend(invalid_acceptance(fetched));
    let mut desired =
        match resources::secret::secret_with_extensions(engine, (&document, &extensions), &files) {
            Ok(desired) => desired,
            Err(error) => {
                let message = format!("Failed to render the sidecar configuration: {error}");
                plan.problems.push(Problem::person("InvalidSpec", message));
                return;
            }
        };
    let certified = certified.map(|text| BTreeMap::from([(labels::CERTIFIED.to_owned(), text)]));
    desired.metadata.annotations = certified;
    let before = fetched.secret.as_ref().and_then(|secret| secret.metadata.owner_references.as_deref());
    let owners = desired.metadata.owner_references.get_or_insert_default();
    owners.extend(secret_owners(&fetched.pods));
    // Keep the existing order, as the API server does, so that the comparison below is stable.
    owners.sort_by_key(|owner| {
        before.and_then(|before| before.iter().position(|old| old.uid == owner.uid)).unwrap_or(usize::MAX)
    });
    match &fetched.secret {
        Some(existing) if !resources::belongs_to(&existing.metadata, &engine.name.name) => {
            plan.problems.push(Problem::person("SecretConflict", conflict("Secret", &existing.name_any())));
        }
        Some(existing) if resources::is_up_to_date(&desired, existing) => {}
        Some(_) | None => {
            plan.actions.push(Action::ApplySecret(Box::new(desired)));
            // Agents are blocked until they see the new skip state, an accepted replay, or the Pulsar log's ID.
            let is_urgent = document.skips != told
                || extensions.accept_replay != stored_acceptance(fetched)
                || pulsar::has_new_id(&document, fetched.secret.as_ref());
            plan.actions.extend(is_urgent.then_some(Action::Hurry));
        }
    }
}

fn stored_acceptance(fetched: &Fetched) -> Option<Position> {
    Extensions::read(&fetched.secret.as_ref()?.data.as_ref()?.get(FILE)?.0).ok()?.accept_replay
}

fn invalid_acceptance(fetched: &Fetched) -> Option<Alert> {
    let value = extensions::accepted_replay(&fetched.object)?.err()?;
    let message = format!(
        "The annotation {} has the value {:?}, which is not a log position. Use the position shown in the \
         AgentHalted condition.",
        labels::ACCEPT_REPLAY,
        shown(value)
    );
    Some(Alert { reason: "AcceptRefused", message })
}

/// Plans the next skip state and adds its warnings to the plan.
pub(crate) fn skips(engine: &Engine, fetched: &Fetched, told: &Skips, plan: &mut Plan) -> Skips {
    let topic = plan.topic.as_ref().map(|topic| Incarnation(topic.id.clone()));
    let begun = fetched.group.as_ref().and_then(|group| group.begun.as_ref());
    let log = match begun {
        Some(begun) => Some(skip::Log { own: &begun.incarnation, ancestors: &begun.ancestors }),
        None => topic.as_ref().map(|own| skip::Log { own, ancestors: &[] }),
    };
    let skip::SkipPlan { skips, alerts } = skip::next(engine, fetched, told, log);
    plan.alerts.extend(alerts);
    plan.passed = log.and_then(|log| skip::passed(fetched, log)).as_ref().map(skip::status);
    plan.skipped = Some(skip::skipped_status(&skips));
    skips
}

/// The files stored next to the sidecar configuration. A file whose source is unavailable keeps its previous
/// content.
fn files(document: &Document, fetched: &Fetched) -> Data {
    let written = fetched.secret.as_ref().and_then(|secret| secret.data.as_ref());
    let file = |name: &String| {
        let kept = || written?.get(name).map(|bytes| bytes.0.clone());
        Some((name.clone(), fetched.credentials.files.get(name).cloned().or_else(kept)?))
    };
    document.files().filter_map(file).collect()
}

/// Additional owners of the Secret. They keep it from being garbage collected, so that agents can restart
/// after their engine is deleted. Controllers are preferred to pods, because otherwise each new pod would
/// cause a write.
fn secret_owners(pods: &[Arc<Pod>]) -> Vec<OwnerReference> {
    let mut owners = BTreeMap::new();
    for pod in agents(pods) {
        let controller = pod.owner_references().iter().find(|owner| owner.controller == Some(true)).cloned();
        let owner = controller.or_else(|| pod.owner_ref(&())).map(|owner| OwnerReference {
            controller: None,
            block_owner_deletion: None,
            ..owner
        });
        owners.extend(owner.map(|owner| (owner.uid.clone(), owner)));
    }
    owners.into_values().collect()
}

fn services(engine: &Engine, fetched: &Fetched, plan: &mut Plan) {
    let mut wanted = Vec::new();
    for desired in engine.classes.iter().filter_map(|class| resources::service::service(engine, class)) {
        let name = desired.name_any();
        match fetched.services.iter().find(|service| service.name_any() == name) {
            Some(existing) if !resources::belongs_to(&existing.metadata, &engine.name.name) => {
                plan.problems.push(Problem::person("ServiceConflict", conflict("Service", &name)));
            }
            Some(existing) if resources::is_up_to_date(&desired, existing) => {}
            Some(_) | None => plan.actions.push(Action::ApplyService(Box::new(desired))),
        }
        wanted.push(name);
    }
    for service in &fetched.services {
        let name = service.name_any();
        if resources::belongs_to(&service.metadata, &engine.name.name) && !wanted.contains(&name) {
            plan.actions.push(Action::DeleteService { name, uid: service.uid().unwrap_or_default() });
        }
    }
}

fn conflict(kind: &str, name: &str) -> String {
    let field = match kind {
        "Service" => "choose a different replicate.service.name",
        _ => "recreate the engine under a different name",
    };
    format!(
        "{kind} {name} exists and does not belong to this engine, so it was not changed. Delete it, or \
         {field}."
    )
}

/// The pods that count as agents: those that are neither terminating nor finished.
pub fn agents(pods: &[Arc<Pod>]) -> impl Iterator<Item = &Pod> {
    pods.iter().map(AsRef::as_ref).filter(|pod| {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        pod.metadata.deletion_timestamp.is_none() && !matches!(phase, Some("Succeeded" | "Failed"))
    })
}

#[cfg(test)]
mod tests {
    use decree_crds::engine::status::DecisionEngineStatus;
    use decree_wire::document::FILE;
    use decree_wire::heartbeat::Heartbeat;
    use decree_wire::position::Position;
    use k8s_openapi::jiff::Timestamp;
    use serde_json::json;

    use super::*;
    use crate::backend::kafka::topic_config;
    use crate::backend::kafka::topics::{Error, Scan};
    use crate::controller::cache::engines::SettingsScan;
    use crate::kubernetes::pods;
    use crate::model::spec::{example, example_kafka};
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
