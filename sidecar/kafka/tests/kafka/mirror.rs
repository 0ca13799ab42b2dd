//! Mirror takeover: the new mirror fences the old one and aborts its open transaction.

use decree_kafka::{Error, Guarantee, Mirror};

use crate::cluster::{Bed, LIMIT, numbered, read_all, unique, values};

fn mirror(bed: &Bed, topic: &str, id: &str) -> Mirror {
    Mirror::open(&bed.connection, topic, &Guarantee::ExactlyOnce(id.to_owned()), LIMIT).expect("open")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn the_younger_one_fences_the_older_and_what_that_left_open_is_gone() {
    let bed = Bed::new();
    let (topic, id) = (bed.topic("mirror").await, unique("id"));
    let older = mirror(&bed, &topic, &id);
    older.take_over().await.expect("take over");
    let first = older.write(&[numbered(0), numbered(1)]).await.expect("write").expect("a record");
    assert_eq!(first.offset, 0);
    older.commit().await.expect("commit");
    older.write(&[numbered(2)]).await.expect("write");

    let younger = mirror(&bed, &topic, &id);
    younger.take_over().await.expect("take over");
    let (records, end) = read_all(&mut bed.reader(&topic, 0)).await;
    assert_eq!((values(&records), end.next), (vec!["0".to_owned(), "1".to_owned()], 5), "with two markers");
    younger.write(&[numbered(3)]).await.expect("write");
    younger.commit().await.expect("commit");

    let late = older.commit().await;
    assert!(matches!(late, Err(Error::Fenced { .. })), "{late:?}");
    let later = older.write(&[numbered(4)]).await;
    assert!(later.is_err(), "{later:?}");
    let (records, _) = read_all(&mut bed.reader(&topic, 0)).await;
    assert_eq!(values(&records), ["0", "1", "3"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn what_is_aborted_is_read_by_nobody_and_the_next_transaction_follows() {
    let bed = Bed::new();
    let topic = bed.topic("aborted").await;
    let mirror = mirror(&bed, &topic, &unique("id"));
    mirror.take_over().await.expect("take over");
    mirror.write(&[numbered(0)]).await.expect("write");
    mirror.abort().await.expect("abort");
    mirror.write(&[numbered(1)]).await.expect("write");
    mirror.commit().await.expect("commit");
    let (records, _) = read_all(&mut bed.reader(&topic, 0)).await;
    assert_eq!(values(&records), ["1"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn without_transactions_records_stand_in_their_order() {
    let bed = Bed::new();
    let topic = bed.topic("plain").await;
    let mirror = Mirror::open(&bed.connection, &topic, &Guarantee::AtLeastOnce, LIMIT).expect("open");
    mirror.take_over().await.expect("nothing to take over");
    let all: Vec<_> = (0..500).map(numbered).collect();
    for some in all.chunks(100) {
        mirror.write(some).await.expect("write");
    }
    let (records, _) = read_all(&mut bed.reader(&topic, 0)).await;
    assert_eq!(values(&records), (0..500).map(|n| n.to_string()).collect::<Vec<_>>());
}
