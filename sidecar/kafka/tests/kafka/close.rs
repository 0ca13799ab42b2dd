//! A dropped client shuts down, whatever it was doing.

use std::time::{Duration, Instant};

use crate::cluster::{Bed, numbered};

/// Closing one client takes milliseconds, and closing a hundred at once takes a few seconds.
const LIMIT: Duration = Duration::from_secs(60);
const AT_ONCE: u64 = 16;
const ROUNDS: u64 = 100;

/// An outdated fetched message may hold the last reference to its partition. Releasing it writes a log line,
/// which must not block on the thread that releases it.
#[test]
#[ignore = "needs Kafka: cargo verify"]
fn readers_are_closed_at_any_moment() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("a runtime");
    runtime.block_on(async {
        let bed = Bed::new();
        let topic = bed.topic("closed").await;
        let (producer, written) = (bed.producer(), topic.clone());
        // Keep records in flight to the readers being closed.
        tokio::spawn(async move {
            for value in 0.. {
                producer.send(&written, &numbered(value)).await.expect("append");
            }
        });
        for round in 0..ROUNDS {
            let readers = (0..AT_ONCE).map(|n| {
                let mut reader = bed.reader(&topic, 0);
                tokio::spawn(async move {
                    // Close some readers before their first record and others after several.
                    let until = Instant::now() + Duration::from_millis((round + 5 * n) % 80);
                    while Instant::now() < until {
                        let _ = reader.next(1000, 1 << 20, Duration::from_millis(1)).await;
                    }
                })
            });
            for reader in readers.collect::<Vec<_>>() {
                reader.await.expect("no reader panics");
            }
        }
    });
    let begun = Instant::now();
    runtime.shutdown_timeout(LIMIT);
    assert!(begun.elapsed() < LIMIT, "readers were not closed within {LIMIT:?}");
}
