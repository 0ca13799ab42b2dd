//! Reading from any offset, tracking the end offset, and cancellation safety.

use std::time::Duration;

use decree_kafka::{Connection, Reader, ReaderSettings, read_one};
use rdkafka::ClientConfig;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{FutureProducer, FutureRecord};

use crate::cluster::{TIMEOUT, TestCluster, numbered, read_all, unique, values};

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_reader_starts_at_any_offset_and_tracks_the_end() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("middle").await;
    kafka.fill(&topic, 0..10).await;
    let mut reader = kafka.reader(&topic, 6);
    let (records, end) = read_all(&mut reader).await;
    assert_eq!(values(&records), ["6", "7", "8", "9"]);
    assert_eq!((end.end, end.next, reader.head()), (Some(10), 10, Some(10)));

    let idle = reader.next(10, 1000, Duration::from_millis(50)).await.expect("read");
    assert!(idle.records.is_empty() && idle.caught_up(), "{idle:?}");
    kafka.fill(&topic, 10..12).await;
    let (mut records, mut end) = read_all(&mut reader).await;
    while end.next < 12 {
        // A pending fetch returns with the first new record and the end offset at that moment.
        let (more, now) = read_all(&mut reader).await;
        records.extend(more);
        end = now;
    }
    assert_eq!((values(&records), end.end), (vec!["10".to_owned(), "11".to_owned()], Some(12)));

    reader.seek(3).expect("seek");
    assert_eq!(values(&reader.next(2, 1000, TIMEOUT).await.expect("read").records), ["3", "4"]);
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_reader_reports_the_end_of_an_empty_topic() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("empty").await;
    let (records, end) = read_all(&mut kafka.reader(&topic, 0)).await;
    assert_eq!((records.len(), end.end, end.next), (0, Some(0), 0));
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_fetch_respects_its_byte_limit() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("bounds").await;
    kafka.fill(&topic, 0..20).await;
    let mut reader = kafka.reader(&topic, 0);
    let mut all = Vec::new();
    while all.len() < 20 {
        let mut fetched = reader.next(3, 2, TIMEOUT).await.expect("read");
        assert!(fetched.records.len() <= 2, "one byte each, with a limit of two bytes: {fetched:?}");
        all.append(&mut fetched.records);
    }
    assert_eq!(values(&all), (0..20).map(|value| value.to_string()).collect::<Vec<_>>());
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn cancelling_a_read_loses_no_records() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("interrupted").await;
    let producer = kafka.producer();
    let mut reader = kafka.reader(&topic, 0);
    let writing = tokio::spawn(async move {
        for value in 0..300 {
            producer.send(&topic, &numbered(value)).await.expect("append");
        }
    });
    let mut all = Vec::new();
    while all.len() < 300 {
        tokio::select! {
            biased;
            () = tokio::time::sleep(Duration::from_micros(300)) => (),
            fetched = reader.next(7, 1 << 20, TIMEOUT) => all.append(&mut fetched.expect("read").records),
        }
    }
    writing.await.expect("written");
    assert_eq!(values(&all), (0..300).map(|value| value.to_string()).collect::<Vec<_>>());
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_committed_offset_is_visible_until_its_group_is_deleted() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("commit").await;
    kafka.fill(&topic, 0..5).await;
    let group = unique("group");
    assert_eq!(kafka.admin.committed(&group, &topic).await, Ok(None));
    let settings = ReaderSettings::new(&topic, 0, &group);
    let mut reader = decree_kafka::Reader::open(&kafka.connection, settings).expect("open");
    read_all(&mut reader).await;
    reader.commit(4).expect("commit");
    let mut committed = None;
    for _ in 0..100 {
        // The commit goes through as long as the reader is polled occasionally.
        reader.next(1, 1, Duration::from_millis(50)).await.expect("read");
        committed = kafka.admin.committed(&group, &topic).await.expect("query the committed offset");
        if committed.is_some() {
            break;
        }
    }
    assert_eq!(committed, Some(4));
    drop(reader);
    assert!(kafka.admin.groups().await.expect("list").contains(&group), "the group is not listed");
    kafka.admin.delete_group(&group).await.expect("delete the group");
    assert!(!kafka.admin.groups().await.expect("list").contains(&group), "the group is still listed");
    assert_eq!(kafka.admin.committed(&group, &topic).await, Ok(None));
    kafka.admin.delete_group(&group).await.expect("deleting a missing group succeeds");
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn read_one_returns_the_record_at_an_offset_or_none_at_the_end() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("one").await;
    kafka.fill(&topic, 0..3).await;
    let record =
        read_one(&kafka.connection, &topic, 1, TIMEOUT).await.expect("read").expect("the record exists");
    assert_eq!((record.offset, values(&[record])), (1, vec!["1".to_owned()]));
    assert_eq!(read_one(&kafka.connection, &topic, 3, TIMEOUT).await, Ok(None));
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_read_with_every_compression_codec() {
    let cluster = MockCluster::new(1).expect("a mock cluster");
    let codecs = ["none", "gzip", "snappy", "lz4", "zstd"];
    for codec in codecs {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", cluster.bootstrap_servers()).set("compression.type", codec);
        let producer: FutureProducer = config.create().unwrap_or_else(|error| panic!("{codec}: {error}"));
        // Short values are sent uncompressed.
        let value = codec.repeat(1000);
        let record = FutureRecord::<(), _>::to("t").partition(0).payload(&value);
        producer.send(record, TIMEOUT).await.unwrap_or_else(|(error, _)| panic!("{codec}: {error}"));
    }
    let connection = Connection::plain(cluster.bootstrap_servers().split(','), "test");
    let mut reader = Reader::open(&connection, ReaderSettings::new("t", 0, "g")).expect("open");
    let mut all = Vec::new();
    while all.len() < codecs.len() {
        all.extend(reader.next(10, 1 << 20, TIMEOUT).await.expect("read").records);
    }
    assert_eq!(values(&all), codecs.map(|codec| codec.repeat(1000)));
}
