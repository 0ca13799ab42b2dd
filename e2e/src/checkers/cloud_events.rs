//! Reads a topic with the official CloudEvents SDK for Python.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;

use crate::cluster::TestCluster;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The SDK invents a missing ID, so the script compares it with the header.
const READ: &str = r#"
import sys
from cloudevents.kafka import KafkaMessage, from_binary
from kafka import KafkaConsumer, TopicPartition
brokers, topic = sys.argv[1], TopicPartition(sys.argv[2], 0)
consumer = KafkaConsumer(bootstrap_servers=brokers.split(","), auto_offset_reset="earliest")
consumer.assign([topic])
end = consumer.end_offsets([topic])[topic]
while consumer.position(topic) < end:
    for record in consumer.poll(1000).get(topic, []):
        headers = dict(record.headers)
        if "decree-proposal" not in headers:
            event = from_binary(KafkaMessage(headers, record.key, record.value))
            assert event["id"] == headers["ce_id"].decode(), record
            print(event["type"])
"#;

/// The event types in a whole topic. Fails on a record that is not a CloudEvent, unless it was ingested from a
/// client's own record.
pub fn event_types(cluster: &TestCluster, topic: &str) -> Result<BTreeSet<String>> {
    Ok(cluster.kafka_python(READ, &[topic], TIMEOUT)?.lines().map(str::to_owned).collect())
}
