//! Transaction markers and aborted records occupy offsets. Readers still find the end, and wait for open
//! transactions.

use std::time::Duration;

use decree_kafka::read_one;
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::cluster::{TIMEOUT, TestCluster, read_all, unique, values};

/// A third-party transactional producer.
fn transactional_producer(kafka: &TestCluster) -> BaseProducer {
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", kafka.connection.brokers())
        .set("transactional.id", unique("producer"))
        .create()
        .expect("a producer");
    producer.init_transactions(TIMEOUT).expect("init");
    producer
}

fn write(producer: &BaseProducer, topic: &str, values: &[&str]) {
    for value in values {
        let record = BaseRecord::<(), str>::to(topic).payload(*value).partition(0);
        producer.send(record).expect("enqueue");
    }
    producer.flush(TIMEOUT).expect("flush");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn a_reader_skips_trailing_markers_and_aborted_records() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("markers").await;
    kafka.fill(&topic, 0..2).await;
    let producer = transactional_producer(&kafka);
    producer.begin_transaction().expect("begin");
    write(&producer, &topic, &["committed"]); // 2, marker 3
    producer.commit_transaction(TIMEOUT).expect("commit");

    // The commit returns before its markers are written.
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while kafka.admin.watermarks(&topic).await.expect("watermarks").high < 4 {
        assert!(tokio::time::Instant::now() < deadline, "the commit marker was not written");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let mut reader = kafka.reader(&topic, 0);
    let (records, end) = read_all(&mut reader).await;
    assert_eq!(values(&records), ["0", "1", "committed"]);
    assert_eq!((end.end, end.next), (Some(4), 4));

    producer.begin_transaction().expect("begin");
    write(&producer, &topic, &["aborted", "aborted"]); // 4, 5, marker 6
    producer.abort_transaction(TIMEOUT).expect("abort");
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut fetched = reader.next(10, 1000, Duration::from_millis(100)).await.expect("read");
    while fetched.next < 7 {
        assert!(tokio::time::Instant::now() < deadline, "{fetched:?}");
        assert!(fetched.records.is_empty(), "{fetched:?}");
        fetched = reader.next(10, 1000, Duration::from_millis(100)).await.expect("read");
    }
    assert_eq!((fetched.end, fetched.next), (Some(7), 7));
    assert_eq!(kafka.admin.watermarks(&topic).await.expect("watermarks").high, 7);

    // Reading can also start at a marker.
    for from in [3, 4, 5, 6, 7] {
        let (records, end) = read_all(&mut kafka.reader(&topic, from)).await;
        assert_eq!((records.len(), end.end, end.next), (0, Some(7), 7), "from {from}");
        assert_eq!(read_one(&kafka.connection, &topic, from, TIMEOUT).await, Ok(None), "offset {from}");
    }
    kafka.fill(&topic, [9]).await;
    let (records, end) = read_all(&mut reader).await;
    assert_eq!((values(&records), records[0].offset, end.next), (vec!["9".to_owned()], 7, 8));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn an_open_transaction_hides_later_records_until_it_commits() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("open").await;
    kafka.fill(&topic, 0..1).await;
    let producer = transactional_producer(&kafka);
    producer.begin_transaction().expect("begin");
    write(&producer, &topic, &["open"]); // 1
    kafka.fill(&topic, 2..3).await; // 2

    let mut reader = kafka.reader(&topic, 0);
    let (records, end) = read_all(&mut reader).await;
    assert_eq!((values(&records), end.end, end.next), (vec!["0".to_owned()], Some(1), 1));
    assert_eq!(kafka.admin.watermarks(&topic).await.expect("watermarks").high, 1, "the last stable offset");
    assert_eq!(reader.head(), Some(3), "the high watermark");

    producer.commit_transaction(TIMEOUT).expect("commit");
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut all = Vec::new();
    while all.len() < 2 {
        assert!(tokio::time::Instant::now() < deadline, "{all:?}");
        all.append(&mut reader.next(10, 1000, Duration::from_secs(1)).await.expect("read").records);
    }
    assert_eq!(values(&all), ["open", "2"]);
}
