//! Executes the planned actions on an engine's Kafka topics.

use std::time::Instant;

use decree_crds::engine::status::TopicStatus;
use decree_kafka::NO_TOPIC_ID;

use super::{create_log, topic_settings};
use crate::backend::log::Error;
use crate::controller::cache::engines::CreateRequest;
use crate::controller::engine::apply::applied::Applied;
use crate::controller::engine::log_backend::interface::Round;
use crate::controller::engine::plan::action::Action;
use crate::model::spec::Kafka;

/// Executes one action on the brokers.
pub(crate) async fn execute(
    kafka: &Kafka,
    action: &Action,
    round: Round<'_>,
    applied: &mut Applied,
) -> Result<(), Error> {
    let Round { name: engine, plan, context, .. } = round;
    let cache = round.context.engine_cache();
    let Some(connection) = &plan.connection else { return Ok(()) }; // no Kafka actions were planned
    if matches!(action, Action::AppendSettings(_)) && cache.has_unread_settings(engine, Instant::now()) {
        // The previous entry is not readable yet. Scan for it again soon instead of appending another.
        cache.record_append_attempt(engine);
        cache.schedule_recheck(engine, Instant::now());
        return Ok(());
    }
    let cluster = context.clusters.at(connection)?;
    let log = &kafka.topic;
    // A reverted setting is not checked until the next resync. Otherwise a broker that normalizes the value
    // would cause an endless loop. A trim updates the cache itself.
    applied.look_again |= !matches!(action, Action::SetConfig(..) | Action::TrimLog { .. });
    match action {
        Action::CreateLog(new) => {
            let request = CreateRequest::new(connection, plan.topic.as_ref());
            let created =
                create_log::create_log_topic(engine, kafka, log, new, request, cluster.as_ref(), cache)
                    .await?;
            applied.told.push(("TopicCreated", format!("Created topic {log} with ID {}.", created.id)));
            let name = log.clone();
            let id = created.id;
            let status = TopicStatus { name, id, created: true, ..TopicStatus::default() };
            applied.made = (status.id != NO_TOPIC_ID).then_some(status);
        }
        Action::CreateTopic(name, new) => {
            topic_settings::create(cluster.as_ref(), kafka, name, new).await?;
        }
        Action::SetConfig(name, entries) => {
            let events =
                topic_settings::restore(cluster.as_ref(), engine, kafka, name, entries, cache).await?;
            applied.told.extend(events);
        }
        Action::AppendSettings(settings) => {
            // Record this first: the append may succeed even if the call fails, so the log must be rescanned.
            cache.record_append_attempt(engine);
            cluster.append_settings(log, settings).await?;
            cache.record_append_acknowledged(engine, Instant::now());
            applied.told.push(("SettingsAppended", format!("Appended a settings entry to topic {log}.")));
        }
        Action::TrimLog { id, before } => {
            // A failure becomes a warning in the next plan. It does not affect readiness.
            let result = cluster.trim(log, id, *before).await;
            if result.is_ok() {
                let message = format!("Deleted the records of topic {log} before offset {before}.");
                applied.told.push(("TopicTrimmed", message));
            }
            cache.record_trim(engine, result.map(|()| *before), Instant::now());
            applied.requeue_after_trim();
        }
        Action::ReadSettings { id, from } => {
            let scan = cluster.scan(log, id, Some(*from)).await?;
            cache.advance_settings_scan(engine, id, scan);
        }
        _ => {} // not a Kafka action
    }
    Ok(())
}
