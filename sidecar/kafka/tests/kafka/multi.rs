//! One client reads many topics, each from its own start position, and reports failures per topic.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_kafka::{Error, MultiReader, Start, TopicEvent};

use crate::cluster::{TIMEOUT, TestCluster, unique};

/// Reads until `is_done` returns true. Returns the values received, by topic.
async fn read_until(
    reader: &MultiReader,
    is_done: impl Fn(&BTreeMap<String, Vec<String>>) -> bool,
) -> BTreeMap<String, Vec<String>> {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut received = BTreeMap::<String, Vec<String>>::new();
    while !is_done(&received) {
        assert!(tokio::time::Instant::now() < deadline, "received only {received:?}");
        for item in reader.next(100, Duration::from_millis(200)).await.expect("read") {
            match item {
                TopicEvent::Record { topic, record } => {
                    let value = String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned();
                    received.entry(topic).or_default().push(value);
                }
                // Brokers learn of a new topic one by one. Reading resumes once all of them know it.
                TopicEvent::Failed { error: Error::TopicMissing { .. }, .. } => {}
                TopicEvent::Failed { topic, error } => panic!("{topic}: {error}"),
            }
        }
    }
    received
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn topics_can_be_added_at_any_start_position_and_removed() {
    let kafka = TestCluster::new();
    let tail = kafka.topic("tail").await;
    let ago = kafka.topic("ago").await;
    let end = kafka.topic("end").await;
    for topic in [&tail, &ago, &end] {
        kafka.fill(topic, 0..5).await;
    }
    let reader = MultiReader::open(&kafka.connection, "listener", 64).expect("open");
    reader.add(&tail, Start::Tail(2)).await.expect("add");
    reader.add(&ago, Start::Ago(Duration::from_secs(3600))).await.expect("add");
    reader.add(&end, Start::End).await.expect("add");
    let received = read_until(&reader, |received| received.values().map(Vec::len).sum::<usize>() >= 7).await;
    assert_eq!(received[&tail], ["3", "4"]);
    assert_eq!(received[&ago], ["0", "1", "2", "3", "4"]);
    assert!(!received.contains_key(&end), "{received:?}");

    reader.remove(&tail).expect("remove");
    reader.remove(&tail).expect("removing is idempotent");
    // The client resolves the end offset at an unknown moment, so keep producing until a record arrives.
    let filling = async {
        loop {
            kafka.fill(&end, 5..6).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let received = tokio::select! {
        received = read_until(&reader, |received| received.contains_key(&end)) => received,
        () = filling => unreachable!("the producer loop never ends"),
    };
    assert!(received[&end].iter().all(|value| value == "5"), "{received:?}");
    for topic in [&tail, &ago] {
        kafka.fill(topic, 5..6).await;
    }
    let received = read_until(&reader, |received| received.contains_key(&ago)).await;
    assert_eq!(received[&ago], ["5"]);
    assert!(!received.contains_key(&tail), "{received:?}");

    reader.add(&ago, Start::Tail(1)).await.expect("adding an assigned topic seeks");
    assert_eq!(read_until(&reader, |received| received.contains_key(&ago)).await[&ago], ["5"]);
}

#[tokio::test]
#[ignore = "needs Kafka: cargo verify"]
async fn a_missing_topic_does_not_block_others_and_is_read_once_created() {
    let kafka = TestCluster::new();
    let existing = kafka.topic("existing").await;
    let missing = unique("missing");
    kafka.fill(&existing, 0..1).await;
    let reader = MultiReader::open(&kafka.connection, "listener", 64).expect("open");
    reader.add(&missing, Start::End).await.expect("a missing topic can be added");
    reader.add(&existing, Start::Tail(1)).await.expect("add");
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut failed = false;
    let mut received = false;
    while !(failed && received) {
        assert!(tokio::time::Instant::now() < deadline, "failed {failed}, received {received}");
        for item in reader.next(100, Duration::from_millis(200)).await.expect("read") {
            match item {
                TopicEvent::Record { topic, .. } => received |= topic == existing,
                TopicEvent::Failed { topic, error } => {
                    assert_eq!(topic, missing);
                    assert!(matches!(error, Error::TopicMissing { .. }), "{error:?}");
                    failed = true;
                }
            }
        }
    }
    kafka.create_topic(&missing, 1).await;
    reader.add(&missing, Start::Tail(10)).await.expect("add");
    kafka.fill(&missing, 7..8).await;
    assert_eq!(read_until(&reader, |received| !received.is_empty()).await[&missing], ["7"]);
}
