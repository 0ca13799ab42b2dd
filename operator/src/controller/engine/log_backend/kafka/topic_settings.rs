//! Creates and reconfigures topics on brokers that may not support every preferred setting.

use decree_wire::position::EngineName;

use crate::backend::kafka::topic_config::is_preferred;
use crate::backend::kafka::topics::{Config, Error, NewTopic, Topic, Topics};
use crate::controller::cache::engines::EngineCache;
use crate::model::spec::Kafka;

/// Creates the topic, without the preferred settings if the brokers refuse it with them. [`restore`] then adds those
/// that they do support.
///
/// # Errors
/// Same as [`Topics::create`].
pub(super) async fn create(
    cluster: &dyn Topics,
    kafka: &Kafka,
    name: &str,
    new: &NewTopic,
) -> Result<Topic, Error> {
    let mut required = new.clone();
    required.config.retain(|key, _| !is_preferred(kafka, key));
    match cluster.create(name, new).await {
        Err(Error::Invalid(_)) if required != *new => cluster.create(name, &required).await,
        created => created,
    }
}

/// Sets `entries`, and returns the Events to report. An unsupported preferred setting is reported once, and is not
/// tried again until the spec changes or the operator restarts.
///
/// # Errors
/// Same as [`Topics::set_config`].
pub(super) async fn restore(
    cluster: &dyn Topics,
    engine: &EngineName,
    kafka: &Kafka,
    name: &str,
    entries: &Config,
    cache: &EngineCache,
) -> Result<Vec<(&'static str, String)>, Error> {
    let (preferred, mut restored): (Config, Config) =
        entries.clone().into_iter().partition(|(key, _)| is_preferred(kafka, key));
    if !restored.is_empty() {
        cluster.set_config(name, &restored).await?;
    }
    let mut unsupported = Vec::new();
    let mut events = Vec::new();
    for (key, value) in preferred.into_iter().filter(|(key, _)| !cache.is_unsupported(engine, name, key)) {
        match try_setting(cluster, name, &key, &value).await? {
            None => drop(restored.insert(key, value)),
            Some(reason) => unsupported.push((key, value, reason)),
        }
    }
    for (key, value, reason) in unsupported {
        let message = format!(
            "The brokers do not support {key}={value} on topic {name}: {reason}. The engine runs without it. See the \
             topic settings in docs/how-to/kafka.md for what that affects."
        );
        events.push(("TopicSettingUnsupported", message));
        cache.record_unsupported(engine, name, key);
    }
    if !restored.is_empty() {
        let entries: Vec<String> = restored.iter().map(|(key, value)| format!("{key}={value}")).collect();
        events.push(("TopicConfigReverted", format!("Restored {} on topic {name}.", entries.join(", "))));
    }
    Ok(events)
}

/// Sets one entry. Returns the reason if the brokers do not support it.
async fn try_setting(
    cluster: &dyn Topics,
    name: &str,
    key: &str,
    value: &str,
) -> Result<Option<String>, Error> {
    match cluster.set_config(name, &[(key.to_owned(), value.to_owned())].into()).await {
        Err(Error::Invalid(reason)) => return Ok(Some(reason)),
        set => set?,
    }
    // Only the key is checked. A lagging broker may still report the old value.
    let is_ignored = cluster.topic(name).await?.is_some_and(|topic| !topic.config.contains_key(key));
    Ok(is_ignored.then(|| "they accept the setting and ignore it".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::kafka::topic_config::{drift, log};
    use crate::backend::kafka::topics::memory::MemoryTopics;
    use crate::model::spec::example_kafka;

    const UNCLEAN: &str = "unclean.leader.election.enable";

    #[tokio::test]
    async fn an_unsupported_preferred_setting_is_reported_once_and_the_others_are_set() {
        for is_refused in [true, false] {
            let topics = MemoryTopics::default();
            let cache = EngineCache::default();
            let kafka = example_kafka();
            let engine = EngineName { namespace: "a".into(), name: "b".into() };
            cache.observe_generation(&engine, &("uid".into(), 1));
            topics.set_unsupported(UNCLEAN, is_refused);
            let wanted = log(&kafka);
            create(&topics, &kafka, "log", &wanted).await.unwrap();
            let differences =
                async || drift(&wanted.config, &topics.topic("log").await.unwrap().unwrap().config);
            let reconcile =
                async || restore(&topics, &engine, &kafka, "log", &differences().await, &cache).await;

            let events = reconcile().await.unwrap();
            assert!(events[0].0 == "TopicSettingUnsupported" && events[0].1.contains(UNCLEAN), "{events:?}");
            assert_eq!(differences().await.into_keys().collect::<Vec<_>>(), [UNCLEAN]);
            assert_eq!(reconcile().await.unwrap(), []);
        }
    }

    #[tokio::test]
    async fn a_required_setting_or_one_from_the_user_is_never_dropped() {
        let mut kafka = example_kafka();
        kafka.config.insert("min.insync.replicas".into(), "3".into());
        for key in ["retention.ms", "min.insync.replicas"] {
            let topics = MemoryTopics::default();
            topics.set_unsupported(key, true);
            let refused = create(&topics, &kafka, "log", &log(&kafka)).await.unwrap_err();
            assert!(refused.to_string().contains(key), "{refused}");
        }
    }
}
