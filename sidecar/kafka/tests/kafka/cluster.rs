//! Fixture for the test cluster, with separate topics for each test.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use decree_kafka::{
    Admin, Connection, Error, Fetched, NewRecord, NewTopic, Producer, ProducerSettings, PropagationWaiter,
    Reader, ReaderSettings, Record,
};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) struct TestCluster {
    pub(crate) connection: Connection,
    pub(crate) admin: Admin,
    propagation: PropagationWaiter,
}

impl TestCluster {
    pub(crate) fn new() -> Self {
        let servers = std::env::var("DECREE_KAFKA").expect("DECREE_KAFKA names the bootstrap servers");
        let connection = Connection::plain(servers.split(','), "decree-kafka-test");
        let admin = Admin::open(&connection, TIMEOUT).expect("the settings are valid");
        let propagation = PropagationWaiter::open(&connection, TIMEOUT).expect("the settings are valid");
        Self { connection, admin, propagation }
    }

    /// Creates a topic with one partition. Names are unique, so it is never deleted.
    pub(crate) async fn topic(&self, test: &str) -> String {
        let name = unique(test);
        self.create_topic(&name, 1).await;
        name
    }

    pub(crate) async fn create_topic(&self, name: &str, partitions: i32) -> String {
        let topic = NewTopic { partitions, replication: 1, config: BTreeMap::new() };
        self.admin.create_topic(name, &topic).await.expect("create the topic");
        self.wait_created(name).await
    }

    /// Returns the topic's id once every broker knows the topic, since the next request may go to any of
    /// them.
    pub(crate) async fn wait_created(&self, name: &str) -> String {
        self.propagation.wait_created(name).await.expect("the creation propagates")
    }

    pub(crate) async fn wait_deleted(&self, name: &str) {
        self.propagation.wait_deleted(name).await.expect("the deletion propagates");
    }

    pub(crate) fn producer(&self) -> Producer {
        let settings = ProducerSettings { delivery_limit: TIMEOUT, ..ProducerSettings::default() };
        Producer::open(&self.connection, &settings).expect("the settings are valid")
    }

    pub(crate) async fn fill(&self, topic: &str, values: impl IntoIterator<Item = usize>) {
        let producer = self.producer();
        for value in values {
            producer.send(topic, &numbered(value)).await.expect("append");
        }
    }

    pub(crate) fn reader(&self, topic: &str, from: i64) -> Reader {
        Reader::open(&self.connection, ReaderSettings::new(topic, from, unique("group"))).expect("open")
    }
}

pub(crate) fn unique(test: &str) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_nanos();
    format!("decree-kafka-test.{test}.{now:x}")
}

pub(crate) fn numbered(value: usize) -> NewRecord {
    NewRecord { value: Some(value.to_string().into()), ..NewRecord::default() }
}

pub(crate) fn values(records: &[Record]) -> Vec<String> {
    let text =
        |record: &Record| String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned();
    records.iter().map(text).collect()
}

/// Reads until the reader has caught up. Returns all records and the last fetch result.
pub(crate) async fn read_all(reader: &mut Reader) -> (Vec<Record>, Fetched) {
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    let mut all = Vec::new();
    loop {
        assert!(tokio::time::Instant::now() < deadline, "did not catch up: read {}", all.len());
        match reader.next(100, 1 << 20, Duration::from_secs(1)).await {
            Ok(mut fetched) => {
                all.append(&mut fetched.records);
                if fetched.caught_up() {
                    return (all, fetched);
                }
            }
            Err(Error::Unreachable { .. }) => {} // the reader reconnects automatically
            Err(error) => panic!("read: {error}"),
        }
    }
}
