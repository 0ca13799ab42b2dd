//! Brokers that accept connections but never respond: every call times out, and memory stays bounded.
//!
//! This is a separate binary because it measures the memory of its process.
#![allow(clippy::panic)]

use std::time::Duration;

use decree_kafka::{
    Admin, Connection, Error, MultiReader, NewRecord, Producer, ProducerSettings, Reader, ReaderSettings,
};
use tokio::net::TcpListener;

/// Rounds before the first memory measurement, and between measurements.
const ROUNDS: usize = 15;
const TIMEOUT: Duration = Duration::from_millis(200);

/// Accepts connections and keeps them open without responding.
async fn unresponsive_server() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("listen");
    let address = listener.local_addr().expect("an address").to_string();
    tokio::spawn(async move {
        let mut held = Vec::new();
        while let Ok((connection, _)) = listener.accept().await {
            held.push(connection);
        }
    });
    address
}

fn resident_kbytes() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("VmRSS is reported");
    line.trim().trim_end_matches(" kB").trim().parse().expect("a number")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_to_unresponsive_brokers_time_out_and_memory_stays_bounded() {
    let connection = Connection::plain([unresponsive_server().await, "127.0.0.1:1".into()], "outage-test");
    let settings = ProducerSettings { delivery_limit: TIMEOUT, queue_records: 100, queue_kbytes: 256 };
    let admin = Admin::open(&connection, TIMEOUT).expect("open");
    let producer = Producer::open(&connection, &settings).expect("open");
    let mut reader = Reader::open(&connection, ReaderSettings::new("t", 0, "g")).expect("open");
    let multi = MultiReader::open(&connection, "g", 64).expect("open");
    let record = NewRecord { value: Some(vec![0; 1024].into()), ..NewRecord::default() };

    let mut full = 0;
    let mut measured = Vec::new();
    for round in 0..=3 * ROUNDS {
        let mut pending = Vec::new();
        for _ in 0..200 {
            match producer.enqueue("t", &record) {
                Ok(delivery) => pending.push(delivery),
                Err(Error::QueueFull { .. }) => full += 1,
                Err(error) => panic!("{error}"),
            }
        }
        for delivery in pending {
            let error = delivery.await.expect_err("no broker accepts the record");
            assert!(matches!(error, Error::NotDelivered { .. }), "it was never sent: {error:?}");
        }
        let error = admin.topic("t").await.expect_err("no broker responds");
        assert!(matches!(error, Error::Unreachable { .. } | Error::Timeout { .. }), "{error:?}");
        // Each call returns within its timeout, with either no records or an error.
        let _ = reader.next(1, 1, Duration::from_millis(1)).await;
        let _ = multi.next(1, Duration::from_millis(1)).await;
        if round > 0 && round % ROUNDS == 0 {
            measured.push(resident_kbytes());
        }
    }
    println!("{full} records found the queue full; resident: {measured:?} kB");
    assert!(full > 0, "the queue has no bound");
    assert!(measured[2] < measured[1] + 2048, "memory grows: {measured:?} kB");
}
