//! Reading an out-of-range offset returns an error with the valid range. It never resets to another offset.

use std::time::Duration;

use decree_kafka::{Error, Fetched, Reader, Watermarks, read_one};

use crate::cluster::{TIMEOUT, TestCluster, read_all, unique, values};

async fn first_error(reader: &mut Reader) -> Error {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    loop {
        match reader.next(10, 1000, Duration::from_secs(1)).await {
            Err(error) => return error,
            Ok(Fetched { records, .. }) => assert!(records.is_empty(), "{records:?}"),
        }
        assert!(tokio::time::Instant::now() < deadline, "no error was reported");
    }
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_trimmed_offset_is_out_of_range() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("trimmed").await;
    kafka.fill(&topic, 0..10).await;
    assert_eq!(kafka.admin.trim(&topic, 4).await, Ok(4));
    assert_eq!(kafka.admin.watermarks(&topic).await, Ok(Watermarks { low: 4, high: 10 }));

    let expected = Error::OutOfRange { topic: topic.clone(), asked: 2, low: 4, high: 10 };
    let mut reader = kafka.reader(&topic, 2);
    assert_eq!(first_error(&mut reader).await, expected);
    let again = reader.next(10, 1000, Duration::from_millis(10)).await;
    assert_eq!(again, Err(expected.clone()), "the error persists");
    assert_eq!(read_one(&kafka.connection, &topic, 2, TIMEOUT).await, Err(expected));

    reader.seek(4).expect("seek");
    let (records, _) = read_all(&mut reader).await;
    assert_eq!(values(&records), ["4", "5", "6", "7", "8", "9"]);
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn an_offset_past_the_end_is_out_of_range() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("past").await;
    kafka.fill(&topic, 0..3).await;
    let expected = Error::OutOfRange { topic: topic.clone(), asked: 50, low: 0, high: 3 };
    assert_eq!(first_error(&mut kafka.reader(&topic, 50)).await, expected);
    let (records, _) = read_all(&mut kafka.reader(&topic, 3)).await;
    assert!(records.is_empty());
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn resuming_before_a_trim_point_is_out_of_range() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("trimmed-ahead").await;
    kafka.fill(&topic, 0..3).await;
    let mut reader = kafka.reader(&topic, 0);
    read_all(&mut reader).await;
    drop(reader);
    kafka.fill(&topic, 3..9).await;
    kafka.admin.trim(&topic, 6).await.expect("trim");
    let error = first_error(&mut kafka.reader(&topic, 3)).await;
    assert!(matches!(error, Error::OutOfRange { asked: 3, low: 6, high: 9, .. }), "{error:?}");
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn reading_a_nonexistent_topic_fails_as_missing() {
    let kafka = TestCluster::new();
    let error = first_error(&mut kafka.reader(&unique("missing"), 0)).await;
    assert!(matches!(error, Error::TopicMissing { .. }), "{error:?}");
}
