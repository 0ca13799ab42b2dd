//! A dropped client shuts down, whatever it was doing.

use std::time::{Duration, Instant};

use crate::cluster::{TestCluster, numbered};

/// Closing one client takes milliseconds, and closing a hundred at once takes a few seconds.
const TIMEOUT: Duration = Duration::from_secs(60);
const READERS_PER_ROUND: u64 = 16;
const ROUNDS: u64 = 100;

/// An outdated fetched message may hold the last reference to its partition. Releasing it writes a log line,
/// which must not block on the thread that releases it.
#[test]
#[ignore = "needs Kafka: cargo verify"]
fn readers_dropped_while_fetching_shut_down_without_deadlock() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("a runtime");
    runtime.block_on(async {
        let kafka = TestCluster::new();
        let topic = kafka.topic("closed").await;
        let producer = kafka.producer();
        let written = topic.clone();
        // Keep records in flight to the readers being closed.
        tokio::spawn(async move {
            for value in 0.. {
                producer.send(&written, &numbered(value)).await.expect("append");
            }
        });
        for round in 0..ROUNDS {
            let readers = (0..READERS_PER_ROUND).map(|n| {
                let mut reader = kafka.reader(&topic, 0);
                tokio::spawn(async move {
                    // Close some readers before their first record and others after several.
                    let deadline = Instant::now() + Duration::from_millis((round + 5 * n) % 80);
                    while Instant::now() < deadline {
                        let _ = reader.next(1000, 1 << 20, Duration::from_millis(1)).await;
                    }
                })
            });
            for reader in readers.collect::<Vec<_>>() {
                reader.await.expect("no reader panics");
            }
        }
    });
    let started = Instant::now();
    runtime.shutdown_timeout(TIMEOUT);
    assert!(started.elapsed() < TIMEOUT, "readers were not closed within {TIMEOUT:?}");
}
