//! Checks the replication factor against the broker count and existing topics. No I/O.

use crate::backend::kafka::topics::Topic;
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
