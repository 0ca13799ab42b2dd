//! The desired configuration of an engine's Kafka topics, and drift detection.

use std::collections::BTreeMap;

use crate::backend::kafka::topics::{NewTopic, Topic};
use crate::model::spec::Kafka;

const TEN_MINUTES: &str = "600000";
const HOUR: &str = "3600000";
const WEEK: &str = "604800000";
pub(super) const IN_SYNC: &str = "min.insync.replicas";
const MAX_RECORD: &str = "max.message.bytes";
/// Kafka's default `max.message.bytes`.
const PROPOSAL_BYTES: &str = "1048588";
/// The proposal limit plus space for the metadata that a decision adds.
const DECISION_BYTES: usize = 1_114_112;
/// Makes the broker decompress records, so that `max.message.bytes` bounds what consumers receive. A megabyte
/// of gzip could otherwise expand to a gigabyte in every agent.
const UNCOMPRESSED: (&str, &str) = ("compression.type", "uncompressed");

/// The log topic. The brokers must never expire, lose or reorder its records.
pub fn log(kafka: &Kafka) -> NewTopic {
    let mut config = entries([(IN_SYNC, in_sync(kafka.replication)), UNCOMPRESSED]);
    config.extend(kafka.max_record.map(|bytes| (MAX_RECORD.to_owned(), bytes.to_string())));
    config.extend(kafka.config.clone());
    config.extend(entries([
        ("cleanup.policy", "delete"),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("unclean.leader.election.enable", "false"),
        ("message.timestamp.type", "LogAppendTime"),
    ]));
    NewTopic { replication: kafka.replication, config }
}

/// The heartbeats topic. Retention is short, because old heartbeats are useless.
pub fn heartbeats(kafka: &Kafka) -> NewTopic {
    let config =
        entries([("cleanup.policy", "delete"), ("retention.ms", HOUR), ("segment.ms", HOUR), UNCOMPRESSED]);
    NewTopic { replication: kafka.replication, config }
}

/// The decisions topic: configured like the log, with space for each record's metadata.
pub fn decisions(kafka: &Kafka) -> NewTopic {
    let NewTopic { replication, mut config } = log(kafka);
    config.insert(MAX_RECORD.to_owned(), DECISION_BYTES.max(kafka.max_record.unwrap_or(0)).to_string());
    NewTopic { replication, config }
}

/// The proposals topic at creation. The user may change its retention afterward.
pub fn proposals(kafka: &Kafka) -> NewTopic {
    let NewTopic { replication, mut config } = enforced_proposals(kafka);
    config.extend(entries([("cleanup.policy", "delete"), ("retention.ms", WEEK)]));
    NewTopic { replication, config }
}

/// The enforced settings of the proposals topic. An acknowledged proposal must survive until it is ingested,
/// and must fit into a decision.
pub(crate) fn enforced_proposals(kafka: &Kafka) -> NewTopic {
    let config = entries([
        (IN_SYNC, in_sync(kafka.replication)),
        ("unclean.leader.election.enable", "false"),
        (MAX_RECORD, PROPOSAL_BYTES),
        UNCOMPRESSED,
    ]);
    NewTopic { replication: kafka.replication, config }
}

/// The events topic at creation. The user may change its retention afterward.
pub(crate) fn events(kafka: &Kafka) -> NewTopic {
    let NewTopic { replication, mut config } = enforced_events(kafka);
    config.extend(entries([
        ("cleanup.policy", "delete"),
        ("retention.ms", WEEK),
        (MAX_RECORD, PROPOSAL_BYTES),
    ]));
    NewTopic { replication, config }
}

/// The enforced settings of the events topic. A committed event must not be lost.
pub(crate) fn enforced_events(kafka: &Kafka) -> NewTopic {
    let config =
        entries([(IN_SYNC, in_sync(kafka.replication)), ("unclean.leader.election.enable", "false")]);
    NewTopic { replication: kafka.replication, config }
}

/// The cursors topic, which keeps the last record of each key forever. Every agent reads all of it at startup, and
/// only closed segments are compacted.
pub(crate) fn cursors(kafka: &Kafka) -> NewTopic {
    let NewTopic { replication, mut config } = enforced_events(kafka);
    config.extend(entries([("cleanup.policy", "compact"), ("segment.ms", TEN_MINUTES)]));
    NewTopic { replication, config }
}

/// The default `min.insync.replicas`. With fewer than two, losing one broker can lose acknowledged records.
fn in_sync(replication: i32) -> &'static str {
    if replication == 1 { "1" } else { "2" }
}

/// The settings of `topic` that must be corrected. The default `min.insync.replicas` follows the topic's
/// actual replication factor, which may differ from the spec because the operator does not reassign replicas.
pub(crate) fn config_drift(kafka: &Kafka, wanted: &NewTopic, topic: &Topic) -> BTreeMap<String, String> {
    let mut config = wanted.config.clone();
    if let Some(value) = config.get_mut(IN_SYNC)
        && !kafka.config.contains_key(IN_SYNC)
    {
        in_sync(topic.replication).clone_into(value);
    }
    // A lower `maxBodySize` must not block the publication of an entry that was committed under the earlier one.
    let size = |config: &BTreeMap<String, String>| config.get(MAX_RECORD)?.parse::<usize>().ok();
    if *wanted == decisions(kafka) && size(&topic.config) > size(&config) {
        config.remove(MAX_RECORD);
    }
    drift(&config, &topic.config)
}

/// Settings that some Kafka services forbid or ignore, because they manage replication and storage themselves.
const PREFERRED_KEYS: [&str; 4] = [UNCOMPRESSED.0, IN_SYNC, "segment.ms", "unclean.leader.election.enable"];

/// Whether an engine can run without the setting. One that the user sets is required.
pub(crate) fn is_preferred(kafka: &Kafka, key: &str) -> bool {
    PREFERRED_KEYS.contains(&key) && !kafka.config.contains_key(key)
}

/// Every setting that the operator itself configures. Other settings need not be cached unless the user sets
/// them.
const MANAGED_KEYS: [&str; 9] = [
    "cleanup.policy",
    "compression.type",
    "max.message.bytes",
    "message.timestamp.type",
    "min.insync.replicas",
    "retention.bytes",
    "retention.ms",
    "segment.ms",
    "unclean.leader.election.enable",
];

/// Whether the operator itself configures `key` on any topic.
pub fn is_managed(key: &str) -> bool {
    MANAGED_KEYS.contains(&key)
}

/// The entries of `desired` that are missing or different in `existing`.
pub fn drift(
    desired: &BTreeMap<String, String>,
    existing: &BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    let differs = |(key, value): &(&String, &String)| match existing.get(*key) {
        // Redpanda's name for it.
        Some(actual) if actual == "none" && (key.as_str(), value.as_str()) == UNCOMPRESSED => false,
        actual => actual != Some(value),
    };
    desired.iter().filter(differs).map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn entries<const N: usize>(entries: [(&str, &str); N]) -> BTreeMap<String, String> {
    entries.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::spec::example_kafka;

    #[test]
    fn every_default_setting_is_a_managed_key() {
        let kafka = example_kafka();
        for topic in [
            log(&kafka),
            heartbeats(&kafka),
            decisions(&kafka),
            proposals(&kafka),
            enforced_proposals(&kafka),
        ] {
            for key in topic.config.keys().filter(|key| !kafka.config.contains_key(*key)) {
                assert!(is_managed(key), "{key}");
            }
        }
    }

    #[test]
    fn user_settings_override_defaults_but_not_retention() {
        let mut kafka = example_kafka();
        assert_eq!(log(&kafka).config["min.insync.replicas"], "2");
        kafka.config = entries([("min.insync.replicas", "3"), ("retention.ms", "1"), ("x", "y")]);
        let config = log(&kafka).config;
        assert_eq!(config["min.insync.replicas"], "3");
        assert_eq!(config["retention.ms"], "-1");
        assert_eq!(config["x"], "y");
        assert_eq!(config["compression.type"], "uncompressed");
        let single = Kafka { replication: 1, config: BTreeMap::new(), ..kafka };
        assert_eq!(log(&single).config["min.insync.replicas"], "1");
    }

    #[test]
    fn drift_has_only_desired_settings_that_are_missing_or_different() {
        let desired = log(&example_kafka()).config;
        let mut existing = desired.clone();
        existing.insert("somebody.elses".into(), "1".into());
        existing.insert("compression.type".into(), "none".into());
        assert!(drift(&desired, &existing).is_empty());
        existing.insert("retention.ms".into(), "604800000".into());
        existing.remove("cleanup.policy");
        assert_eq!(
            drift(&desired, &existing),
            entries([("retention.ms", "-1"), ("cleanup.policy", "delete")])
        );
    }
}
