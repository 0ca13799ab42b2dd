//! Readers detect a deleted or recreated topic and never continue as if it were the original.

use std::time::Duration;

use decree_kafka::{Error, Reader, ReaderSettings};

use crate::cluster::{TIMEOUT, TestCluster, read_all, unique};

/// Reads until an error occurs. Panics if a record arrives.
async fn error_without_a_record(reader: &mut Reader) -> Error {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        match reader.next(100, 1 << 20, Duration::from_secs(1)).await {
            Err(error @ Error::Unreachable { .. }) => eprintln!("meanwhile: {error}"),
            Err(error) => return error,
            Ok(fetched) => {
                assert!(fetched.records.is_empty(), "read records of another topic: {:?}", fetched.records)
            }
        }
        assert!(tokio::time::Instant::now() < deadline, "no error was reported");
    }
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_reader_learns_the_topic_id_and_rejects_an_unexpected_one() {
    let kafka = TestCluster::new();
    let topic = unique("incarnation");
    let id = kafka.create_topic(&topic, 1).await;
    let mut reader = kafka.reader(&topic, 0);
    read_all(&mut reader).await;
    assert_eq!(reader.topic_id(), Some(id.as_str()));

    let settings = ReaderSettings::new(&topic, 0, "g").with_topic_id("JG-s6QZmTZ2FXgzXRaqcdQ");
    let mut other = Reader::open(&kafka.connection, settings).expect("open");
    let error = error_without_a_record(&mut other).await;
    assert!(matches!(&error, Error::TopicReplaced { found, .. } if *found == id), "{error:?}");
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_recreated_topic_is_detected_even_if_it_has_more_records() {
    let kafka = TestCluster::new();
    let topic = unique("replaced");
    let id = kafka.create_topic(&topic, 1).await;
    kafka.fill(&topic, 0..5).await;
    let settings = ReaderSettings::new(&topic, 0, unique("group")).with_topic_id(&id);
    let mut reader = Reader::open(&kafka.connection, settings).expect("open");
    read_all(&mut reader).await;

    kafka.admin.delete_topic(&topic).await.expect("delete");
    kafka.wait_deleted(&topic).await;
    let found = kafka.create_topic(&topic, 1).await;
    kafka.fill(&topic, 100..120).await;

    let mut error = error_without_a_record(&mut reader).await;
    if matches!(error, Error::TopicMissing { .. }) {
        reader.seek(5).expect("seek");
        error = error_without_a_record(&mut reader).await;
    }
    assert_eq!(error, Error::TopicReplaced { topic: topic.clone(), expected: id, found });
    reader.seek(5).expect("seek");
    let after_seek = error_without_a_record(&mut reader).await;
    assert_eq!(after_seek.reason(), "LogReplaced", "the error persists after a seek");
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_topic_deleted_while_reading_is_reported_as_missing() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("deleted").await;
    kafka.fill(&topic, 0..5).await;
    let mut reader = kafka.reader(&topic, 0);
    read_all(&mut reader).await;
    kafka.admin.delete_topic(&topic).await.expect("delete");
    let error = error_without_a_record(&mut reader).await;
    assert!(matches!(error, Error::TopicMissing { .. }), "{error:?}");
}
