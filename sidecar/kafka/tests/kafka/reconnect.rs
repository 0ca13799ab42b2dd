//! Which addresses clients try after all brokers were down, on librdkafka's mock cluster.

use std::sync::Arc;
use std::time::Duration;

use decree_kafka::{Admin, Connection, Error, Producer, ProducerSettings, Reader, ReaderSettings};
use parking_lot::Mutex;
use rdkafka::mocking::{MockCluster, MockCoordinator};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::cluster::{TIMEOUT, numbered, values};

const CALL_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let polling = async {
        while !condition().await {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(TIMEOUT, polling).await.unwrap_or_else(|_| panic!("timed out: {what}"));
}

async fn until_read(reader: &mut Reader, value: &str) {
    until("the record is read", async || {
        let fetched = reader.next(10, 1000, POLL_INTERVAL).await;
        fetched.is_ok_and(|fetched| values(&fetched.records).iter().any(|read| read == value))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_known_brokers_are_tried_while_the_only_bootstrap_server_stays_down() {
    let cluster = MockCluster::new(2).unwrap();
    cluster.create_topic("t", 1, 2).unwrap();
    cluster.partition_leader("t", 0, Some(1)).unwrap();
    cluster.coordinator(MockCoordinator::Group("g".into()), 2).unwrap();
    let connection = Connection::plain(cluster.bootstrap_servers().split(',').take(1), "test");
    let settings = ProducerSettings { delivery_limit: CALL_TIMEOUT, ..ProducerSettings::default() };
    let open_reader = || Reader::open(&connection, ReaderSettings::new("t", 0, "g")).unwrap();
    let producer = Producer::open(&connection, &settings).unwrap();
    let admin = Admin::open(&connection, CALL_TIMEOUT).unwrap();
    let mut reader = open_reader();
    until("an append", async || producer.send("t", &numbered(0)).await.is_ok()).await;
    until("a response", async || admin.watermarks("t").await.is_ok()).await;
    until_read(&mut reader, "0").await;

    cluster.broker_down(1).unwrap();
    cluster.broker_down(2).unwrap();
    until("the outage is reported", async || {
        matches!(reader.next(10, 1000, POLL_INTERVAL).await, Err(Error::Unreachable { .. }))
    })
    .await;
    assert!(producer.send("t", &numbered(1)).await.is_err());
    assert!(admin.watermarks("t").await.is_err());

    cluster.partition_leader("t", 0, Some(2)).unwrap();
    cluster.broker_up(2).unwrap();
    until("an append after the outage", async || producer.send("t", &numbered(2)).await.is_ok()).await;
    until("a response after the outage", async || admin.watermarks("t").await.is_ok()).await;
    until("the committed offset", async || admin.committed("g", "t").await.is_ok()).await;
    until_read(&mut reader, "2").await;
    until_read(&mut open_reader(), "2").await;
}

/// Forwards connections to the current `target`, like a Service. Returns its own address.
async fn relay(target: Arc<Mutex<String>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen");
    let address = listener.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let target = target.lock().clone();
            tokio::spawn(async move {
                let mut broker = TcpStream::connect(target).await?;
                copy_bidirectional(&mut client, &mut broker).await
            });
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_that_have_all_moved_are_found_through_the_bootstrap_server() {
    let before = MockCluster::new(1).unwrap();
    let after = MockCluster::new(1).unwrap();
    before.create_topic("before", 1, 1).unwrap();
    after.create_topic("after", 1, 1).unwrap();
    let target = Arc::new(Mutex::new(before.bootstrap_servers()));
    let connection = Connection::plain([relay(target.clone()).await], "test");
    let admin = Admin::open(&connection, CALL_TIMEOUT).unwrap();
    until("a response", async || admin.watermarks("before").await.is_ok()).await;

    before.broker_down(1).unwrap();
    until("the outage is reported", async || admin.watermarks("before").await.is_err()).await;
    *target.lock() = after.bootstrap_servers();
    until("the moved brokers respond", async || admin.watermarks("after").await.is_ok()).await;
}
