//! Baseline without Decree: a librdkafka producer, and one consumer per replica that reads the whole topic.

use std::time::Instant;

use anyhow::{Context, Result};
use decree_bench::receiver::{Arrivals, record_arrival};
use rdkafka::consumer::{Consumer, StreamConsumer};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use tokio::sync::mpsc;

use crate::load::{PAYLOAD, Tally};

/// A librdkafka producer with the sidecar's settings.
pub(crate) fn producer(brokers: &str) -> Result<FutureProducer> {
    ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("acks", "all")
        .set("max.in.flight.requests.per.connection", "1")
        .set("linger.ms", "0")
        .create()
        .context("create a producer")
}

/// Produces each queued command immediately.
pub(crate) fn produce(producer: FutureProducer, topic: &str, mut work: mpsc::Receiver<usize>, tally: Tally) {
    let topic = topic.to_owned();
    tokio::spawn(async move {
        let payload = vec![7_u8; PAYLOAD];
        while let Some(n) = work.recv().await {
            let key = tally.id(n);
            let record = FutureRecord::to(&topic).partition(0).key(&key).payload(&payload);
            match producer.send_result(record) {
                Ok(delivery) => {
                    let tally = tally.clone();
                    tokio::spawn(async move {
                        match delivery.await {
                            Ok(Ok(_)) => tally.ordered(n),
                            _ => tally.refused(),
                        }
                    });
                }
                Err(_) => tally.refused(),
            }
        }
    });
}

/// A consumer with default settings, which starts after the log's settings entry.
pub(crate) fn consumer(brokers: &str, topic: &str) -> Result<StreamConsumer> {
    let consumer: StreamConsumer = ClientConfig::new()
        .set("bootstrap.servers", brokers)
        .set("group.id", "bench")
        .set("enable.auto.commit", "false")
        .create()
        .context("create a consumer")?;
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(topic, 0, Offset::Offset(1))?;
    consumer.assign(&partitions)?;
    Ok(consumer)
}

/// Consumes the topic until the process exits, and records arrival times.
pub(crate) fn consume(brokers: &str, topic: &str) -> Result<Arrivals> {
    let consumer = consumer(brokers, topic)?;
    let arrivals = Arrivals::default();
    let shared = arrivals.clone();
    tokio::spawn(async move {
        loop {
            if let Ok(message) = consumer.recv().await {
                let now = Instant::now();
                let key = message.key().and_then(|key| std::str::from_utf8(key).ok()?.parse().ok());
                if let Some(id) = key {
                    record_arrival(&shared, id, now);
                }
            }
        }
    });
    Ok(arrivals)
}
