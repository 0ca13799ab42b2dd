//! Mirror takeover: the new mirror fences the old one and aborts its open transaction.

use decree_kafka::{Error, Guarantee, Mirror};

use crate::cluster::{TIMEOUT, TestCluster, numbered, read_all, unique, values};

fn mirror(kafka: &TestCluster, topic: &str, id: &str) -> Mirror {
    Mirror::open(&kafka.connection, topic, &Guarantee::ExactlyOnce(id.to_owned()), TIMEOUT).expect("open")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn a_new_mirror_fences_the_old_one_and_aborts_its_open_transaction() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("mirror").await;
    let id = unique("id");
    let older = mirror(&kafka, &topic, &id);
    older.take_over().await.expect("take over");
    let first = older.write(&[numbered(0), numbered(1)]).await.expect("write").expect("a record");
    assert_eq!(first.offset, 0);
    older.commit().await.expect("commit");
    older.write(&[numbered(2)]).await.expect("write");

    let newer = mirror(&kafka, &topic, &id);
    newer.take_over().await.expect("take over");
    let (records, end) = read_all(&mut kafka.reader(&topic, 0)).await;
    assert_eq!((values(&records), end.next), (vec!["0".to_owned(), "1".to_owned()], 5), "with two markers");
    newer.write(&[numbered(3)]).await.expect("write");
    newer.commit().await.expect("commit");

    let late = older.commit().await;
    assert!(matches!(late, Err(Error::Fenced { .. })), "{late:?}");
    let later = older.write(&[numbered(4)]).await;
    assert!(later.is_err(), "{later:?}");
    let (records, _) = read_all(&mut kafka.reader(&topic, 0)).await;
    assert_eq!(values(&records), ["0", "1", "3"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn aborted_records_are_not_read_and_the_next_transaction_commits() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("aborted").await;
    let mirror = mirror(&kafka, &topic, &unique("id"));
    mirror.take_over().await.expect("take over");
    mirror.write(&[numbered(0)]).await.expect("write");
    mirror.abort().await.expect("abort");
    mirror.write(&[numbered(1)]).await.expect("write");
    mirror.commit().await.expect("commit");
    let (records, _) = read_all(&mut kafka.reader(&topic, 0)).await;
    assert_eq!(values(&records), ["1"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn records_keep_their_order_without_transactions() {
    let kafka = TestCluster::new();
    let topic = kafka.topic("plain").await;
    let mirror = Mirror::open(&kafka.connection, &topic, &Guarantee::AtLeastOnce, TIMEOUT).expect("open");
    mirror.take_over().await.expect("nothing to take over");
    let all: Vec<_> = (0..500).map(numbered).collect();
    for batch in all.chunks(100) {
        mirror.write(batch).await.expect("write");
    }
    let (records, _) = read_all(&mut kafka.reader(&topic, 0)).await;
    assert_eq!(values(&records), (0..500).map(|n| n.to_string()).collect::<Vec<_>>());
}
