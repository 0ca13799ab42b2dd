//! Reads a topic with the official CloudEvents SDK for Python.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use serde_json::Value;

use crate::cluster::TestCluster;

const TIMEOUT: Duration = Duration::from_secs(120);
/// The SDK invents a missing ID, so the script compares it with the header.
const READ: &str = r#"
import json, sys
from cloudevents.kafka import KafkaMessage, from_binary
from kafka import KafkaConsumer, TopicPartition
brokers, topic = sys.argv[1], TopicPartition(sys.argv[2], 0)
consumer = KafkaConsumer(bootstrap_servers=brokers.split(","), auto_offset_reset="earliest",
                         isolation_level="read_committed")
consumer.assign([topic])
end = consumer.end_offsets([topic])[topic]
while consumer.position(topic) < end:
    for record in consumer.poll(1000).get(topic, []):
        headers = dict(record.headers)
        if "decree-proposal" not in headers:
            message = KafkaMessage(headers, record.key, record.value)
            event = from_binary(message, data_unmarshaller=lambda data: json.loads(data) if data else None)
            assert event["id"] == headers["ce_id"].decode(), record
            data = (record.value or b"").decode(errors="replace")
            print(json.dumps({"data": data, **event.get_attributes()}, default=bytes.decode))
"#;

/// The event types in a whole topic. Fails on a record that is not a CloudEvent, unless it was ingested from a
/// client's own record.
pub fn event_types(cluster: &TestCluster, topic: &str) -> Result<BTreeSet<String>> {
    Ok(events(cluster, topic)?.iter().filter_map(|event| event["type"].as_str()).map(str::to_owned).collect())
}

/// The attributes of each committed event in a topic, with its data as the text `data`.
pub fn events(cluster: &TestCluster, topic: &str) -> Result<Vec<Value>> {
    let output = cluster.kafka_python(READ, &[topic], TIMEOUT)?;
    Ok(output.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}
