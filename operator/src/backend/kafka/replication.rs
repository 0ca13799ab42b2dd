//! Checks the replication factor against the broker count and existing topics. No I/O.

use crate::backend::kafka::topic_config::IN_SYNC;
use crate::backend::kafka::topics::{Config, Topic};
use crate::model::conditions::{Alert, Problem};
use crate::model::spec::Kafka;

/// Reports a problem if there are fewer brokers than the replication factor.
pub(crate) fn insufficient_brokers(kafka: &Kafka, brokers: usize) -> Option<Problem> {
    let replication = usize::try_from(kafka.replication).unwrap_or(usize::MAX);
    (brokers < replication).then(|| {
        Problem::transient(
            "InsufficientBrokers",
            format!(
                "spec.kafka.replicationFactor is {replication}, but the Kafka cluster has {brokers} \
                 broker(s). Add brokers, or set spec.kafka.replicationFactor to {brokers} or less."
            ),
        )
    })
}

/// Warns if a topic's replication factor differs from the spec.
pub fn drift(kafka: &Kafka, name: &str, topic: &Topic) -> Option<Alert> {
    (topic.replication != kafka.replication).then(|| Alert {
        reason: "ReplicationDrift",
        message: format!(
            "spec.kafka.replicationFactor is {}, but topic {name} has {} replica(s). The operator does not \
             reassign replicas. Use Kafka's partition reassignment tool, or set the field to match the \
             topic.",
            kafka.replication, topic.replication
        ),
    })
}

/// Reports a topic that acknowledges a write with one copy, unless the spec asks for that. Brokers that report no
/// `min.insync.replicas` replicate in their own way, so only their replica count is checked.
pub(crate) fn single_copy(kafka: &Kafka, name: &str, topic: &Topic) -> Option<Problem> {
    let needs_one_in_sync =
        |config: &Config| config.get(IN_SYNC).is_some_and(|count| count.parse::<i32>() == Ok(1));
    if kafka.replication == 1 || needs_one_in_sync(&kafka.config) {
        return None;
    }
    if topic.replication == 1 {
        let message = format!(
            "Topic {name} has one replica, so losing a broker loses acknowledged records. Add replicas with \
             Kafka's partition reassignment tool, or set spec.kafka.replicationFactor to 1 to accept that."
        );
        return Some(Problem::needs_action("SingleCopy", message));
    }
    needs_one_in_sync(&topic.config).then(|| {
        let message = format!(
            "Topic {name} has {IN_SYNC}=1, so losing a broker can lose acknowledged records. The operator \
             raises it if the brokers allow that. If this persists, raise the brokers' default."
        );
        Problem::transient("SingleCopy", message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::conditions::Resolution;
    use crate::model::spec::example_kafka;

    fn config(in_sync: Option<&str>) -> Config {
        in_sync.map(|count| (IN_SYNC.to_owned(), count.to_owned())).into_iter().collect()
    }

    #[test]
    fn a_single_copy_is_reported_unless_the_spec_asks_for_it() {
        let one_replica = Kafka { replication: 1, ..example_kafka() };
        let one_in_sync = Kafka { config: config(Some("1")), ..example_kafka() };
        for (replication, in_sync, expected) in [
            (3, Some("2"), None),
            (3, None, None),
            (3, Some("1"), Some(Resolution::Time)),
            (1, Some("1"), Some(Resolution::Person)),
            (1, None, Some(Resolution::Person)),
        ] {
            let topic =
                Topic { id: "one".into(), partitions: 1, replication, config: config(in_sync).into() };
            let resolution = |kafka: &Kafka| single_copy(kafka, "t", &topic).map(|problem| problem.cure);
            assert_eq!(resolution(&example_kafka()), expected, "{topic:?}");
            assert_eq!(resolution(&one_replica), None);
            assert_eq!(resolution(&one_in_sync), None);
        }
    }
}
