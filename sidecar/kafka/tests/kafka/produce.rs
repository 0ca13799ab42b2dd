//! Produced records are read back unchanged, and failed deliveries report what is known about the record.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use decree_kafka::{Connection, Error, Header, NewRecord, NewTopic, Producer, ProducerSettings};

use crate::cluster::{TestCluster, numbered, read_all, unique, values};

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_produced_record_is_read_back_unchanged() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("roundtrip").await;
    let binary = (0..=255u8).collect::<Vec<_>>();
    let full = NewRecord {
        key: Some(Bytes::from_static(b"\x00key\xff")),
        value: Some(binary.clone().into()),
        headers: vec![
            Header::new("same", "1"),
            Header::new("other", binary),
            Header::new("same", "2"),
            Header::new("empty", ""),
            Header { name: "none".into(), value: None },
            Header::new("same", "1"),
        ],
        timestamp: Some(1_700_000_000_123),
    };
    let none = NewRecord::default();
    let empty = NewRecord { key: Some(Bytes::new()), value: Some(Bytes::new()), ..NewRecord::default() };
    let producer = kafka.producer();
    for (offset, record) in [&full, &none, &empty].into_iter().enumerate() {
        let sent = producer.send(&topic, record).await.expect("append");
        assert_eq!(sent.offset, offset as i64);
    }

    let (records, end) = read_all(&mut kafka.reader(&topic, 0)).await;
    assert_eq!((end.end, end.next), (Some(3), 3));
    let [first, second, third] = &records[..] else { panic!("{records:?}") };
    assert_eq!(first.key, full.key);
    assert_eq!(first.value, full.value);
    assert_eq!(first.headers, full.headers);
    assert_eq!(first.timestamp, 1_700_000_000_123);
    assert_eq!(first.leader_epoch, Some(0));
    assert_eq!((&second.key, &second.value, second.headers.len()), (&None, &None, 0));
    assert_eq!((&third.key, &third.value), (&Some(Bytes::new()), &Some(Bytes::new())));
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn log_append_time_replaces_the_producers_timestamp() {
    let kafka = TestCluster::new();
    let topic = unique("append-time");
    let config = BTreeMap::from([("message.timestamp.type".to_owned(), "LogAppendTime".to_owned())]);
    kafka
        .admin
        .create_topic(&topic, &NewTopic { partitions: 1, replication: 1, config })
        .await
        .expect("create");
    kafka.wait_created(&topic).await;
    let record = NewRecord { timestamp: Some(1), ..numbered(0) };
    let sent = kafka.producer().send(&topic, &record).await.expect("append");
    let (records, _) = read_all(&mut kafka.reader(&topic, 0)).await;
    assert!(sent.timestamp > 1_700_000_000_000, "{sent:?}");
    assert_eq!(records[0].timestamp, sent.timestamp);
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn enqueued_records_are_appended_in_order() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("order").await;
    let producer = kafka.producer();
    let deliveries = (0..500)
        .map(|value| producer.enqueue(&topic, &numbered(value)).expect("enqueue"))
        .collect::<Vec<_>>();
    producer.flush(Duration::from_secs(10)).await.expect("flush");
    assert_eq!(producer.outstanding(), 0);
    for (offset, delivery) in deliveries.into_iter().enumerate() {
        assert_eq!(delivery.await.expect("delivered").offset, offset as i64);
    }
    let (records, _) = read_all(&mut kafka.reader(&topic, 0)).await;
    assert_eq!(values(&records), (0..500).map(|value| value.to_string()).collect::<Vec<_>>());
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn oversized_records_invalid_headers_and_missing_topics_have_distinct_errors() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("refused").await;
    let producer = kafka.producer();
    let large = NewRecord { value: Some(vec![0; 2_000_000].into()), ..NewRecord::default() };
    let result = producer.send(&topic, &large).await;
    assert!(matches!(result, Err(Error::TooLarge { bytes: 2_000_000, .. })), "{result:?}");
    let nul = NewRecord { headers: vec![Header::new("a\0b", "")], ..NewRecord::default() };
    let result = producer.send(&topic, &nul).await;
    assert!(matches!(result, Err(Error::Invalid { .. })), "{result:?}");
    let missing = producer.send(&unique("missing"), &numbered(0)).await;
    assert!(matches!(missing, Err(Error::TopicMissing { .. })), "{missing:?}");
}

fn producer_without_brokers(queue_records: u32) -> Producer {
    let connection = Connection::plain(["127.0.0.1:1"], "test");
    let settings = ProducerSettings {
        delivery_limit: Duration::from_secs(1),
        queue_records,
        ..ProducerSettings::default()
    };
    Producer::open(&connection, &settings).expect("the settings are valid")
}

#[tokio::test]
async fn sending_without_brokers_fails_in_time_as_not_delivered() {
    let producer = producer_without_brokers(100);
    let record = numbered(0);
    let result = tokio::time::timeout(Duration::from_secs(60), producer.send("t", &record)).await;
    // If librdkafka overran the delivery limit, the producer's fallback timer would report `DeliveryUnknown`.
    assert!(matches!(result, Ok(Err(Error::NotDelivered { .. }))), "{result:?}");
}

#[tokio::test]
async fn enqueueing_fails_when_the_queue_is_full() {
    let producer = producer_without_brokers(2);
    let pending = [producer.enqueue("t", &numbered(0)), producer.enqueue("t", &numbered(1))];
    assert!(pending.iter().all(Result::is_ok));
    let third = producer.enqueue("t", &numbered(2)).map(|_| ());
    assert_eq!(third, Err(Error::QueueFull { topic: "t".into() }));
    let flushed = producer.flush(Duration::from_millis(100)).await;
    assert!(flushed.is_err());
}
