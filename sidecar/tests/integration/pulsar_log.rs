//! The Pulsar backend against a real broker, whose ledgers roll over every few entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use decree_pulsar::{Admin, Connection, Index, LogTopic, Producer, Retention, Token};
use decree_sidecar::backend::pulsar::PulsarLog;
use decree_sidecar::log::conformance::{self, Factory};
use decree_sidecar::log::{Error, Log, NewEntry, StoredEntry};
use decree_wire::command::Command;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::record::Record;
use parking_lot::Mutex;
use pulsar::compression::Compression;
use pulsar::{ProducerOptions, Pulsar, TokioExecutor};
use tokio::task::block_in_place;
use tokio::time::sleep;

use crate::support::pulsar::{Broker, ENTRIES_PER_LEDGER, start_log};
use crate::wait::Deadline;

const TIMEOUT: Duration = Duration::from_secs(120);

struct Topics {
    broker: Broker,
    connection: Connection,
    admin: Admin,
    /// The topic that was created last.
    topic: Mutex<String>,
}

impl Topics {
    async fn start() -> Self {
        let broker = block_in_place(Broker::start);
        let connection = broker.connection();
        let admin = Admin::new(&broker.admin_url(), &connection).await.unwrap();
        Self { broker, connection, admin, topic: Mutex::default() }
    }

    fn topic(&self) -> String {
        self.topic.lock().clone()
    }

    fn log(&self) -> Arc<dyn Log> {
        Arc::new(PulsarLog::new(self.connection.clone(), self.topic(), None))
    }

    async fn start_log(&self) -> Arc<dyn Log> {
        start_log(&self.admin, &self.connection, &self.topic()).await;
        self.log()
    }

    fn delete(&self, suffix: &str) {
        let (status, body) =
            block_in_place(|| self.broker.admin("DELETE", &format!("{}{suffix}", self.topic())));
        assert_eq!(status, 204, "{body}");
    }
}

#[async_trait]
impl Factory for Topics {
    async fn create(&self) -> Arc<dyn Log> {
        *self.topic.lock() = format!("persistent://public/default/log-{}", uuid::Uuid::new_v4());
        self.start_log().await
    }

    async fn recreate(&self, log: Arc<dyn Log>) -> Arc<dyn Log> {
        drop(log);
        self.delete("?force=true");
        self.start_log().await
    }

    async fn plain(&self, log: &Arc<dyn Log>, record: Record) -> Position {
        Producer::new(self.connection.clone(), self.topic()).send(record).await.unwrap();
        Position(log.head().await.unwrap().0 - 1)
    }

    fn supports_trim(&self) -> bool {
        false
    }
}

fn command(payload: &str) -> NewEntry {
    NewEntry::Command(Command { payload: payload.to_owned().into(), ..Command::default() })
}

fn payload(stored: &StoredEntry) -> String {
    let Body::Command(command) = &stored.entry.body else { panic!("{stored:?}") };
    String::from_utf8(command.payload.to_vec()).unwrap()
}

/// Reads the positions `from..to`, through one reader and across outages.
async fn read(log: &Arc<dyn Log>, from: u64, to: u64) -> Vec<StoredEntry> {
    let mut reader = log.read(Position(from)).await.unwrap();
    let mut all = Vec::new();
    let deadline = Deadline::after(TIMEOUT * 3);
    while (all.len() as u64) < to - from {
        deadline.check(&format!("only {} entries arrived", all.len()));
        match reader.next(Duration::from_millis(500)).await {
            Ok(batch) => all.extend(batch.entries),
            Err(Error::Unreachable(_)) => sleep(Duration::from_millis(100)).await,
            Err(error) => panic!("{error}"),
        }
    }
    all.truncate(usize::try_from(to - from).unwrap());
    assert!(all.iter().map(|stored| stored.entry.position.0).eq(from..to));
    all
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Pulsar: cargo verify"]
async fn the_pulsar_log_conforms_and_keeps_acknowledged_entries_across_a_broker_kill() {
    let mut topics = Topics::start().await;
    conformance::all(&topics).await;

    const BEFORE: u64 = 3 * ENTRIES_PER_LEDGER;
    let log = topics.create().await;
    let stop = Arc::new(AtomicBool::new(false));
    let id = log.incarnation().await.unwrap();
    let acknowledged = Arc::new(Mutex::new(BTreeMap::new()));
    let writers: Vec<_> = (0..4)
        .map(|writer| {
            let log = topics.log();
            let stop = stop.clone();
            let acknowledged = acknowledged.clone();
            tokio::spawn(async move {
                let mut refused = Vec::new();
                for text in
                    (0..).map(|n| format!("{writer}-{n}")).take_while(|_| !stop.load(Ordering::SeqCst))
                {
                    match log.append(&command(&text)).await {
                        Ok(position) => {
                            assert_eq!(acknowledged.lock().insert(position.0, text), None)
                        }
                        Err(Error::Unknown(_)) => {}
                        Err(Error::Unreachable(_)) => refused.push(text),
                        Err(error) => panic!("{error}"),
                    }
                    sleep(Duration::from_millis(20)).await;
                }
                refused
            })
        })
        .collect();
    let following = tokio::spawn({
        let log = log.clone();
        async move { read(&log, 0, 4 * BEFORE).await }
    });
    read(&log, 0, BEFORE).await;
    topics.broker.kill();
    assert!(matches!(log.head().await, Err(Error::Unreachable(_))));
    assert!(matches!(log.append(&command("refused")).await, Err(Error::Unreachable(_))));
    block_in_place(|| topics.broker.restart());
    let followed = following.await.unwrap();
    stop.store(true, Ordering::SeqCst);
    let mut refused: Vec<String> = futures::future::try_join_all(writers).await.unwrap().concat();
    refused.push("refused".into());

    let reopened = topics.log();
    let end = reopened.head().await.unwrap().0;
    assert_eq!(reopened.incarnation().await.unwrap(), id);
    let all = read(&reopened, 0, end).await;
    assert_eq!(all[..followed.len()], followed);
    for (position, text) in &*acknowledged.lock() {
        assert_eq!(payload(&all[usize::try_from(*position).unwrap()]), *text, "at {position}");
    }
    assert_eq!(all.iter().map(payload).find(|text| refused.contains(text)), None);
    conformance::all(&topics).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Pulsar: cargo verify"]
async fn the_pulsar_log_handles_foreign_batches_replaced_topics_and_bad_tokens() {
    let topics = Topics::start().await;
    batches_are_commands_and_get_indexed(&topics).await;
    runs_of_large_and_small_commands_are_read_once_and_in_order(&topics).await;
    a_truncated_or_recreated_topic_is_another_log(&topics).await;
    unusable_tokens_and_topics_are_refused(&topics).await;
}

async fn batches_are_commands_and_get_indexed(topics: &Topics) {
    const EACH: u64 = 1500;
    let log = topics.create().await;
    let client = Pulsar::builder(&topics.connection.service_url, TokioExecutor).build().await.unwrap();
    let codecs =
        [None, Some(Compression::Lz4(Default::default())), Some(Compression::Zstd(Default::default()))];
    for (first, compression) in (0..).step_by(EACH as usize).zip(codecs) {
        let options = ProducerOptions {
            batch_size: Some(70),
            compression,
            block_queue_if_full: true,
            ..Default::default()
        };
        let mut producer =
            Box::pin(client.producer().with_topic(topics.topic()).with_options(options).build())
                .await
                .unwrap();
        let receipts =
            Box::pin(producer.send_all((first..first + EACH).map(|n| n.to_string()))).await.unwrap();
        producer.send_batch().await.unwrap();
        futures::future::try_join_all(receipts).await.unwrap();
    }
    let end = 3 * EACH;
    assert_eq!(log.append(&command(&end.to_string())).await.unwrap(), Position(end));
    let assert_from = async |log: &Arc<dyn Log>, from| {
        assert!(read(log, from, end + 1).await.iter().map(payload).eq((from..=end).map(|n| n.to_string())));
    };
    assert_from(&log, 0).await;
    assert_from(&log, 2 * EACH + 33).await;

    let deadline = Deadline::after(TIMEOUT).with_interval(Duration::from_millis(500));
    let found = LogTopic::find(&topics.connection, &topics.topic()).await.unwrap();
    while Index::load(found.clone()).await.unwrap().reader(end).counted() != end {
        deadline.tick("a cursor is stored").await;
    }
    let later = topics.log();
    assert_eq!(later.head().await.unwrap(), Position(end + 1));
    assert_from(&later, end).await;
    assert_from(&later, 17).await;
}

/// The reader subscribes again with another prefetch in each run.
async fn runs_of_large_and_small_commands_are_read_once_and_in_order(topics: &Topics) {
    let log = topics.create().await;
    let padding = |n| if (60..70).contains(&n) { 900_000 } else { 0 };
    let texts: Vec<_> = (0..200).map(|n| format!("{n}{}", " ".repeat(padding(n)))).collect();
    for text in &texts {
        log.append(&command(text)).await.unwrap();
    }
    assert!(read(&log, 0, 200).await.iter().map(payload).eq(texts));
}

async fn a_truncated_or_recreated_topic_is_another_log(topics: &Topics) {
    for suffix in ["/truncate", "?force=true"] {
        let log = topics.create().await;
        for n in 0..3 * ENTRIES_PER_LEDGER {
            log.append(&command(&n.to_string())).await.unwrap();
        }
        let id = log.incarnation().await.unwrap();
        topics.delete(suffix);
        topics.start_log().await;
        assert_ne!(log.incarnation().await.unwrap(), id, "{suffix}");
        assert!(matches!(log.head().await, Err(Error::Replaced(_))), "{suffix}");
        let first = log.read(Position(0)).await.unwrap().next(TIMEOUT).await;
        assert!(matches!(first, Err(Error::Replaced(_))), "{suffix}: {first:?}");
        let pinned = PulsarLog::new(topics.connection.clone(), topics.topic(), Some(id.0));
        assert!(matches!(pinned.append(&command("late")).await, Err(Error::Replaced(_))), "{suffix}");
    }
}

async fn unusable_tokens_and_topics_are_refused(topics: &Topics) {
    use decree_pulsar::Error::{Invalid, Refused};
    let log = topics.create().await;
    let large = log.append(&command(&"x".repeat(5 << 20))).await;
    assert!(matches!(large, Err(Error::TooLarge(_))), "{large:?}");
    assert_eq!(log.append(&command(&"x".repeat(4 << 20))).await.unwrap(), Position(0));

    let unauthorized = Connection { token: Some(Token("not.a.token".into())), ..topics.connection.clone() };
    let found = LogTopic::find(&unauthorized, &topics.topic()).await;
    assert!(matches!(found, Err(Refused(_))), "{found:?}");
    let created = topics.admin.provision("persistent://public/missing/log", Retention::Unlimited).await;
    assert!(matches!(created, Err(Invalid(_))), "{created:?}");
}
