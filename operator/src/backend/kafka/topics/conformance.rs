//! The conformance suite for implementations of [`Topics`].
#![allow(clippy::unwrap_used, clippy::missing_panics_doc, clippy::panic)] // Test code, though not `cfg(test)`.

use std::collections::BTreeMap;

use decree_kafka::Right;
use decree_wire::position::EngineName;
use decree_wire::settings::Settings;

use super::{Error, NewTopic, Scan, TRIM_UNSUPPORTED, Topic, Topics};

/// The topics that [`all`] creates. They must not exist beforehand.
pub fn names(prefix: &str) -> [String; 2] {
    ["config", "settings"].map(|name| format!("{prefix}-{name}"))
}

/// Runs the whole suite against `topics`. Panics at the first violation.
pub async fn all(topics: &dyn Topics, prefix: &str) {
    let [config, settings] = names(prefix);
    assert!(topics.brokers().await.unwrap() >= 1);
    a_topic_is_created_once_and_can_be_configured(topics, &config).await;
    the_first_settings_entry_is_found(topics, &settings).await;
    missing_consumer_groups_are_not_an_error(topics, prefix).await;
}

async fn missing_consumer_groups_are_not_an_error(topics: &dyn Topics, prefix: &str) {
    assert_eq!(topics.groups(prefix).await, Ok(vec![]));
    let gone = [format!("decree.{prefix}.gone")];
    assert_eq!(topics.committed(&gone, prefix).await, Ok(vec![]));
    assert_eq!(topics.delete_groups(&gone).await, Ok(()));
}

async fn a_topic_is_created_once_and_can_be_configured(topics: &dyn Topics, name: &str) {
    assert_eq!(topics.topic(name).await, Ok(None));
    let missing = topics.set_config(name, &entries([("retention.ms", "1")])).await;
    assert_eq!(missing, Err(Error::Missing(name.to_owned())));
    let created = create(topics, name).await;
    assert_eq!((created.partitions, created.replication), (1, 1));
    assert_converges(async || topics.topic(name).await, &Ok(Some(created))).await;
    assert_converges(async || topics.may(name, &[Right::Read, Right::Write]).await, &Ok(())).await;
    let duplicate = topics.create(name, &new()).await;
    assert_eq!(duplicate, Err(Error::Exists(name.to_owned())), "a topic is never created twice");

    topics.set_config(name, &entries([("retention.ms", "7200000")])).await.unwrap();
    let retention =
        async || Ok(topics.topic(name).await?.and_then(|t| t.config.get("retention.ms").cloned()));
    assert_converges(retention, &Ok(Some("7200000".to_owned()))).await;
    let config = topics.topic(name).await.unwrap().unwrap().config;
    assert_eq!(
        config.get("retention.bytes").map(String::as_str),
        Some("12345"),
        "other settings are unchanged"
    );
}

/// Waits until `query` consistently returns `wanted`, because metadata reaches brokers at different times.
async fn assert_converges<T: PartialEq + std::fmt::Debug>(
    query: impl AsyncFn() -> Result<T, Error>,
    wanted: &Result<T, Error>,
) {
    // Require enough consecutive matches to have reached every broker.
    let mut matches = 0;
    for _ in 0..200 {
        matches = if query().await == *wanted { matches + 1 } else { 0 };
        if matches == 10 {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    assert_eq!(&query().await, wanted);
}

async fn the_first_settings_entry_is_found(topics: &dyn Topics, name: &str) {
    let created = create(topics, name).await;
    assert_converges(async || topics.scan(name, &created.id, None).await, &Ok(Scan::None { next: 0 })).await;
    topics.append_settings(name, &settings("first")).await.unwrap();
    topics.append_settings(name, &settings("second")).await.unwrap();
    let found = topics.scan(name, &created.id, None).await;
    assert_eq!(found, Ok(Scan::Settings { position: 0, settings: Box::new(settings("first")) }));
    let second = topics.scan(name, &created.id, Some(1)).await;
    assert_eq!(second, Ok(Scan::Settings { position: 1, settings: Box::new(settings("second")) }));
    let later = topics.scan(name, &created.id, Some(2)).await;
    assert_eq!(later, Ok(Scan::None { next: 2 }), "a scan at the end returns the next position");
    assert_eq!(topics.start(name).await, Ok(0), "nothing was dropped");
    let other = topics.scan(name, "bm90IHRoaXMgb25lIQ", None).await;
    assert_eq!(other, Err(Error::Replaced(name.to_owned())), "another incarnation is not read");
    trimming_deletes_only_earlier_records(topics, name, &created.id).await;
    let other = topics.delete(name, Some("bm90IHRoaXMgb25lIQ")).await;
    assert_eq!(other, Err(Error::Replaced(name.to_owned())), "another incarnation is not deleted");
    topics.delete(name, Some(&created.id)).await.unwrap();
    let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(10);
    while topics.topic(name).await != Ok(None) {
        assert!(tokio::time::Instant::now() < deadline, "the deleted topic disappears");
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    assert_eq!(topics.delete(name, Some(&created.id)).await, Ok(()), "deletion is idempotent");
}

/// Expects a topic with the settings entries `first` and `second`. Passes if trimming is not implemented.
async fn trimming_deletes_only_earlier_records(topics: &dyn Topics, name: &str, id: &str) {
    let other = topics.trim(name, "bm90IHRoaXMgb25lIQ", 2).await;
    if other == Err(Error::Invalid(TRIM_UNSUPPORTED.into())) {
        return;
    }
    assert_eq!(other, Err(Error::Replaced(name.to_owned())), "another incarnation is not trimmed");
    topics.trim(name, id, 1).await.unwrap();
    assert_eq!(topics.trim(name, id, 0).await, Ok(()), "deleted records are no error");
    assert!(topics.trim(name, id, 3).await.is_err(), "the position is past the end");
    assert_converges(async || topics.start(name).await, &Ok(1)).await;
    for from in [None, Some(0)] {
        let second = Scan::Settings { position: 1, settings: Box::new(settings("second")) };
        assert_eq!(topics.scan(name, id, from).await, Ok(second), "a scan skips deleted records");
    }
}

async fn create(topics: &dyn Topics, name: &str) -> Topic {
    topics.create(name, &new()).await.unwrap()
}

fn new() -> NewTopic {
    NewTopic { replication: 1, config: entries([("retention.ms", "3600000"), ("retention.bytes", "12345")]) }
}

fn entries<const N: usize>(entries: [(&str, &str); N]) -> BTreeMap<String, String> {
    entries.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn settings(name: &str) -> Settings {
    Settings {
        engine: EngineName { namespace: "suite".into(), name: name.into() },
        cluster: "cluster".into(),
        ..Settings::default()
    }
}
