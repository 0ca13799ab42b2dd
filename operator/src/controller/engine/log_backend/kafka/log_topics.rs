//! Plans the log topic and the heartbeats topic on Kafka. No I/O.

use decree_crds::engine::status::TopicStatus;
use decree_wire::settings::Settings;

use crate::backend::kafka::topics::{NewTopic, Topic};
use crate::backend::kafka::{replication, topic_config};
use crate::controller::cache::engines::ObservedTopics;
use crate::controller::engine::observed::Fetched;
use crate::controller::engine::plan::action::{Action, Plan};
use crate::controller::engine::plan::log::{self, Evidence, Verdict};
use crate::controller::engine::plan::{import, settings, trim};
use crate::model::conditions::{Alert, Problem};
use crate::model::spec::{Engine, Kafka};

pub(super) fn plan(
    engine: &Engine,
    kafka: &Kafka,
    fetched: &Fetched,
    topics: &ObservedTopics,
    plan: &mut Plan,
) {
    let log = topics.log.as_ref().map(|(log, _)| log);
    let covered = log.and_then(|log| trim::covered_offset(engine, fetched, &log.id));
    let evidence = Evidence { covered, ..Evidence::of(engine, fetched, topics) };
    let verdict = log::classify(&engine.name, kafka, &fetched.cluster, &evidence);
    let verdict = import::check_topic(verdict, fetched, kafka.adopt, "spec.kafka.topic.adopt");
    let lacks_topic = matches!(verdict, Verdict::Absent) || topics.heartbeats.is_none();
    if lacks_topic && let Some(problem) = replication::insufficient_brokers(kafka, topics.brokers) {
        return plan.problems.push(problem);
    }
    if matches!(verdict, Verdict::Absent | Verdict::Ours { .. }) {
        let has_log = plan.topic.is_some() || matches!(verdict, Verdict::Ours { settings: Some(_), .. });
        if let Err(problem) = plan_heartbeats(kafka, topics.heartbeats.as_ref(), has_log, plan) {
            return plan.problems.push(problem);
        }
    }
    match verdict {
        Verdict::Absent => plan.actions.push(Action::CreateLog(topic_config::log(kafka))),
        Verdict::Reading(_) => plan.waiting = Some(log::SCANNING),
        Verdict::Refused(problem) => {
            // Still revert drift: the retention setting that trimmed the log would keep trimming it.
            let is_recorded = |log: &Topic| plan.topic.as_ref().is_some_and(|topic| topic.id == log.id);
            if let Some(log) = log.filter(|log| problem.reason == "LogTrimmed" && is_recorded(log)) {
                revert_drift(kafka, &kafka.topic, &topic_config::log(kafka), log, plan);
            }
            plan.problems.push(problem);
        }
        Verdict::Ours { topic, settings } => {
            if let Some(log) = log {
                revert_drift(kafka, &kafka.topic, &topic_config::log(kafka), log, plan);
                let single_copy = replication::single_copy(kafka, &kafka.topic, log);
                let is_new = settings.is_none() && topic.settings.is_none();
                if is_new && let Some(problem) = single_copy {
                    // The topic stays out of the status, so that replacing it does not count as losing a log.
                    return plan.problems.push(problem);
                }
                plan.alerts.extend(replication::drift(kafka, &kafka.topic, log));
                plan.alerts.extend(single_copy.map(Alert::from));
                plan.alerts.extend(log::missing_id_warning(&kafka.topic, log));
            }
            plan_entries(engine, fetched, topic, settings, topics.start, plan);
        }
    }
}

fn plan_heartbeats(
    kafka: &Kafka,
    topic: Option<&Topic>,
    has_log: bool,
    plan: &mut Plan,
) -> Result<(), Problem> {
    let wanted = topic_config::heartbeats(kafka);
    let Some(topic) = topic else {
        plan.actions.push(Action::CreateTopic(kafka.heartbeats.clone(), wanted));
        return Ok(());
    };
    // This engine would have created the topic with the desired configuration. If it differs before the engine
    // has a log, the topic belongs to someone else.
    let drift = topic_config::drift(&wanted.config, &topic.config);
    if topic.partitions != 1 || (!has_log && drift.keys().any(|key| !topic_config::is_preferred(kafka, key)))
    {
        return Err(Problem::needs_action(
            "TopicConflict",
            format!(
                "Topic {} is needed for heartbeats, but it exists and does not belong to this engine. Using it \
                 would delete its records after one hour. Delete the topic, or recreate the engine with a \
                 different spec.kafka.topic.name.",
                kafka.heartbeats
            ),
        ));
    }
    revert_drift(kafka, &kafka.heartbeats, &wanted, topic, plan);
    Ok(())
}

/// Plans the settings entry and the trim of the engine's own log, whose first settings entry is `first`.
fn plan_entries(
    engine: &Engine,
    fetched: &Fetched,
    topic: TopicStatus,
    first: Option<(u64, Box<Settings>)>,
    start: u64,
    plan: &mut Plan,
) {
    // If the topic was trimmed past its settings entries, the recorded one takes their place.
    let cluster = topic.cluster.as_ref().unwrap_or(&fetched.cluster);
    let placeholder = || (start, Box::new(Settings { level: None, ..engine.settings(cluster) }));
    let first = first.or_else(|| (start > 0).then(placeholder));
    let has_settings = first.is_some();
    let effective = settings::plan_topic(engine, fetched, topic, first, plan);
    if has_settings {
        trim::plan(engine, fetched, start, effective, plan);
    }
}

fn revert_drift(kafka: &Kafka, name: &str, wanted: &NewTopic, topic: &Topic, plan: &mut Plan) {
    let drift = topic_config::config_drift(kafka, wanted, topic);
    if !drift.is_empty() {
        plan.actions.push(Action::SetConfig(name.to_owned(), drift));
    }
}
