//! Readers report unavailable brokers and resume automatically when the brokers return.

use std::time::Duration;

use decree_kafka::{Connection, Error, MultiReader, Producer, ProducerSettings, Reader, ReaderSettings};
use rdkafka::mocking::MockCluster;

use crate::cluster::{TIMEOUT, numbered, read_all, values};

#[tokio::test]
async fn reading_without_brokers_fails_as_unreachable() {
    let connection = Connection::plain(["127.0.0.1:1"], "test");
    let mut reader = Reader::open(&connection, ReaderSettings::new("t", 0, "g")).expect("open");
    let error = reader.next(1, 1, TIMEOUT).await.expect_err("no broker is listening");
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
    assert!(error.retryable());
    let multi = MultiReader::open(&connection, "g", 64).expect("open");
    let error = multi.next(1, TIMEOUT).await.expect_err("no broker is listening");
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_resumes_after_a_broker_outage() {
    let cluster = MockCluster::new(1).expect("a mock cluster");
    cluster.create_topic("t", 1, 1).expect("a topic");
    let connection = Connection::plain(cluster.bootstrap_servers().split(','), "test");
    let producer = Producer::open(&connection, &ProducerSettings::default()).expect("open");
    producer.send("t", &numbered(0)).await.expect("append");
    let mut reader = Reader::open(&connection, ReaderSettings::new("t", 0, "g")).expect("open");
    assert_eq!(values(&read_all(&mut reader).await.0), ["0"]);

    cluster.broker_down(1).expect("down");
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let error = loop {
        assert!(tokio::time::Instant::now() < deadline, "the outage was not reported");
        match reader.next(10, 1000, Duration::from_millis(200)).await {
            Err(error) => break error,
            Ok(fetched) => assert!(fetched.records.is_empty()),
        }
    };
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");

    cluster.broker_up(1).expect("up");
    producer.send("t", &numbered(1)).await.expect("append");
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut all = Vec::new();
    let caught_up = loop {
        assert!(tokio::time::Instant::now() < deadline, "did not recover: {all:?}");
        match reader.next(10, 1000, Duration::from_millis(200)).await {
            Ok(mut fetched) => {
                all.append(&mut fetched.records);
                if !all.is_empty() && fetched.caught_up() {
                    break fetched;
                }
            }
            Err(error) => assert!(matches!(error, Error::Unreachable { .. }), "{error:?}"),
        }
    };
    assert_eq!((values(&all), caught_up.next), (vec!["1".to_owned()], 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_detects_the_outage_and_recovery_of_the_partition_leader() {
    let cluster = MockCluster::new(3).expect("a mock cluster");
    cluster.create_topic("t", 1, 3).expect("a topic");
    cluster.partition_leader("t", 0, Some(2)).expect("a leader");
    let connection = Connection::plain(cluster.bootstrap_servers().split(','), "test");
    let producer = Producer::open(&connection, &ProducerSettings::default()).expect("open");
    producer.send("t", &numbered(0)).await.expect("append");
    let mut reader = Reader::open(&connection, ReaderSettings::new("t", 0, "g")).expect("open");
    assert_eq!(values(&read_all(&mut reader).await.0), ["0"]);

    cluster.broker_down(2).expect("down");
    let mut wait_until_reachable = async |reachable: bool| {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        // The error is reported only periodically, so treat the leader as down until the end offset is known
        // again.
        while reader.next(10, 1000, Duration::from_millis(200)).await.is_ok_and(|read| read.caught_up())
            != reachable
        {
            assert!(
                tokio::time::Instant::now() < deadline,
                "the leader was never seen as reachable={reachable}"
            );
        }
    };
    wait_until_reachable(false).await;
    cluster.broker_up(2).expect("up");
    wait_until_reachable(true).await;
}
