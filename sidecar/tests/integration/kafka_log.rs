//! Runs the log conformance suite against the Kafka backend. `DECREE_KAFKA` names the bootstrap servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_kafka::{
    Admin, Connection, Header, NewRecord, NewTopic, Producer, ProducerSettings, PropagationWaiter,
};
use decree_sidecar::backend::kafka::{KafkaLog, Settings};
use decree_sidecar::log::conformance::{self, Factory};
use decree_sidecar::log::failures::BlockedOperations;
use decree_sidecar::log::{Log, NewEntry, Reader};
use decree_wire::command::Command;
use decree_wire::position::Position;
use decree_wire::record::Record;
use tokio::sync::Mutex;
use uuid::Uuid;

use crate::support::kafka::bootstrap_servers;
use crate::wait::Deadline;

const KAFKA_TIMEOUT: Duration = Duration::from_secs(30);

/// Creates the test's topics and deletes them afterwards.
#[derive(Debug)]
struct Topics {
    connection: Connection,
    admin: Admin,
    propagation: PropagationWaiter,
    producer: Producer,
    created: Mutex<Vec<String>>,
}

impl Topics {
    fn new() -> Self {
        let servers = bootstrap_servers();
        let connection = Connection::plain(servers.split(','), "decree-kafka-log-test");
        Self {
            admin: Admin::open(&connection, KAFKA_TIMEOUT).unwrap(),
            propagation: PropagationWaiter::open(&connection, KAFKA_TIMEOUT).unwrap(),
            producer: Producer::open(&connection, &ProducerSettings::default()).unwrap(),
            created: Mutex::default(),
            connection,
        }
    }

    async fn create_topic(&self, topic: &str) {
        let config = [("retention.ms", "-1"), ("message.timestamp.type", "LogAppendTime")];
        let config = BTreeMap::from(config.map(|(key, value)| (key.to_owned(), value.to_owned())));
        self.admin.create_topic(topic, &NewTopic { partitions: 1, replication: 1, config }).await.unwrap();
        self.propagation.wait_created(topic).await.unwrap();
    }

    fn log(&self, topic: &str) -> KafkaLog {
        let connection = self.connection.clone();
        let topic = topic.to_owned();
        let blocked = BlockedOperations::default();
        KafkaLog::new(Settings { connection, group: topic.clone(), topic, refusals: blocked }).unwrap()
    }

    async fn clean(self) {
        for topic in self.created.into_inner() {
            self.admin.delete_topic(&topic).await.unwrap();
        }
    }
}

#[async_trait]
impl Factory for Topics {
    async fn create(&self) -> Arc<dyn Log> {
        let topic = format!("sidecar-log-{}", Uuid::new_v4());
        self.create_topic(&topic).await;
        self.created.lock().await.push(topic.clone());
        Arc::new(self.log(&topic))
    }

    async fn recreate(&self, log: Arc<dyn Log>) -> Arc<dyn Log> {
        drop(log);
        let topic = self.created.lock().await.last().unwrap().clone();
        self.admin.delete_topic(&topic).await.unwrap();
        self.propagation.wait_deleted(&topic).await.unwrap();
        self.create_topic(&topic).await;
        Arc::new(self.log(&topic))
    }

    async fn plain(&self, _: &Arc<dyn Log>, record: Record) -> Position {
        let topic = self.created.lock().await.last().unwrap().clone();
        let headers =
            record.headers.into_iter().map(|(name, value)| Header { name, value }).collect::<Vec<_>>();
        let record = NewRecord { value: record.value, headers, ..NewRecord::default() };
        let sent = self.producer.send(&topic, &record).await.unwrap();
        Position(u64::try_from(sent.offset).unwrap())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Kafka: cargo verify"]
async fn the_kafka_log_passes_the_conformance_suite() {
    let topics = Topics::new();
    conformance::all(&topics).await;
    topics.clean().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Kafka: cargo verify"]
async fn a_reader_commits_its_offset_to_its_consumer_group() {
    let topics = Topics::new();
    let log = topics.create().await;
    for _ in 0..3 {
        log.append(&NewEntry::Command(Command::default())).await.unwrap();
    }
    let mut reader = log.read(Position(0)).await.unwrap();
    let batch = next(reader.as_mut()).await;
    reader.commit(batch).await.unwrap();
    let topic = topics.created.lock().await[0].clone();
    let deadline = Deadline::after(KAFKA_TIMEOUT);
    while topics.admin.committed(&topic, &topic).await.unwrap() != Some(batch.0 as i64) {
        deadline.check("nothing was committed");
        // Keep polling, as a replica does, because commits are sent during polls.
        reader.next(Duration::from_millis(100)).await.unwrap();
    }
    topics.clean().await;
}

async fn next(reader: &mut dyn Reader) -> Position {
    let mut batch = reader.next(KAFKA_TIMEOUT).await.unwrap();
    while batch.entries.is_empty() {
        batch = reader.next(KAFKA_TIMEOUT).await.unwrap();
    }
    batch.next
}
