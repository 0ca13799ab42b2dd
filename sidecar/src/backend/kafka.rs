//! The Kafka backend: a log on a single-partition topic.
//!
//! The broker assigns the order. Readers assign the partition directly, so there are no consumer group
//! rebalances.
//!
//! Kafka orders records only within a partition, which is why the log has only one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use decree_kafka::{Admin, Connection, HeadReader, NO_TOPIC_ID, Producer, ProducerSettings, ReaderSettings};
use decree_wire::control::{Barrier, Control};
use decree_wire::entry::Entry;
use decree_wire::position::{Incarnation, Position};
use decree_wire::record;
use decree_wire::record::{CONTROL_SOURCE, event_identity};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::log::failures::{BlockedOperations, Operation};
use crate::log::{Batch, EntryFingerprint, Error, Log, NewEntry, Reader, StoredEntry};

mod convert;
mod error;
pub mod heartbeat;

/// Timeout for admin requests to the brokers.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a reader waits for entries that are known to be committed, before it reconnects.
const STALL_LIMIT: Duration = Duration::from_secs(5);
/// Size limits of one read batch.
const BATCH_RECORDS: usize = 500;
const BATCH_BYTES: usize = 1 << 20;
/// Size limit of the producer's queue. It fits the largest command beside ordinary ones.
const QUEUE_KBYTES: u32 = 24 << 10;

/// The topic and client settings of a Kafka log.
#[derive(Clone, Debug)]
pub struct Settings {
    /// How to connect to the brokers.
    pub connection: Connection,
    /// The engine's topic.
    pub topic: String,
    /// The consumer group that offsets are committed to, for monitoring only:
    /// `decree.<namespace>.<engine>.<pod>`.
    pub group: String,
    /// Records authentication, authorization and TLS failures.
    pub refusals: BlockedOperations,
}

/// A [`Log`] backed by a Kafka topic.
#[derive(Debug)]
pub struct KafkaLog {
    settings: Settings,
    admin: Admin,
    producer: Producer,
    heads: HeadReader,
    /// `heads` does not work with these brokers.
    appends_for_reads: AtomicBool,
    /// The end of the log, as the last append or confirmed head showed it.
    known_end: Arc<AtomicI64>,
    /// The most recently fetched topic ID. Readers are pinned to it.
    id: Mutex<Option<String>>,
}

impl KafkaLog {
    /// Creates the clients. They connect in the background, so this succeeds while the brokers are
    /// unavailable. Must be called inside a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the settings are invalid.
    pub fn new(settings: Settings) -> Result<Self, Error> {
        let admin = Admin::open(&settings.connection, ADMIN_TIMEOUT).map_err(error::error)?;
        let limits = ProducerSettings { queue_kbytes: QUEUE_KBYTES, ..ProducerSettings::default() };
        let producer = Producer::open(&settings.connection, &limits).map_err(error::error)?;
        let heads = HeadReader::new(settings.connection.clone(), settings.topic.clone(), ADMIN_TIMEOUT);
        let appends_for_reads = AtomicBool::new(false);
        Ok(Self {
            settings,
            admin,
            producer,
            heads,
            appends_for_reads,
            known_end: Arc::default(),
            id: Mutex::new(None),
        })
    }

    /// Returns the producer so that other writers to the same brokers can share its threads and buffers.
    pub fn producer(&self) -> Producer {
        self.producer.clone()
    }

    fn cached_id(&self) -> Option<String> {
        self.id.lock().clone()
    }

    async fn id(&self) -> Result<String, Error> {
        let topic = &self.settings.topic;
        let found = self.admin.topic(topic).await.map_err(error::error)?;
        let found = found.ok_or_else(|| {
            Error::Missing(format!("topic {topic} was not found on {}", self.settings.connection.brokers()))
        })?;
        if found.id == NO_TOPIC_ID && self.cached_id().is_some_and(|cached| cached != NO_TOPIC_ID) {
            return Err(Error::Unreachable(format!("a broker reported no ID for topic {topic}")));
        }
        *self.id.lock() = Some(found.id.clone());
        Ok(found.id)
    }
}

#[async_trait]
impl Log for KafkaLog {
    async fn append(&self, entry: &NewEntry) -> Result<Position, Error> {
        let mut record = entry.record()?;
        if let NewEntry::Control(_) = entry {
            record.headers.extend(event_identity(CONTROL_SOURCE, &uuid::Uuid::now_v7().to_string()));
        }
        let record = convert::to_kafka(record);
        let sent = self.producer.send(&self.settings.topic, &record).await;
        // Other failures say nothing about permissions, so they leave the recorded state unchanged.
        match &sent {
            Ok(_) => self.settings.refusals.record(Operation::Append, None),
            Err(error) => error::on_access_error(error, |why| {
                self.settings.refusals.record(Operation::Append, Some(why))
            }),
        }
        let sent = sent.map_err(error::error)?;
        self.known_end.store(sent.offset.saturating_add(1), Ordering::Relaxed);
        // The record was delivered, but a broker that deduplicated a retry may not return the original
        // offset.
        convert::position(sent.offset).map_err(|error| Error::Unknown(error.to_string()))
    }

    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error> {
        let id = match self.cached_id() {
            Some(id) => id,
            None => self.id().await?,
        };
        let Settings { connection, topic, group, refusals: blocked } = &self.settings;
        let (connection, topic, group) = (connection.clone(), topic.clone(), group.clone());
        let open = Box::new(move |offset| {
            let settings = ReaderSettings::new(&topic, offset, &group).with_topic_id(id.clone());
            decree_kafka::Reader::open(&connection, settings).map_err(error::error)
        });
        Ok(Box::new(KafkaReader {
            reader: open(convert::offset(from)?)?,
            open,
            known_end: Arc::clone(&self.known_end),
            stalled_since: None,
            blocked: blocked.clone(),
            commit_failed: false,
        }))
    }

    async fn earliest(&self) -> Result<Position, Error> {
        let watermarks = self.admin.watermarks(&self.settings.topic).await.map_err(error::error)?;
        convert::position(watermarks.low)
    }

    async fn head(&self) -> Result<Position, Error> {
        let watermarks = self.admin.watermarks(&self.settings.topic).await.map_err(error::error)?;
        convert::position(watermarks.high)
    }

    async fn confirmed_head(&self) -> Result<Position, Error> {
        use decree_kafka::Error::{Invalid, Untrusted, Unusable};
        if !self.appends_for_reads.load(Ordering::Relaxed) {
            match self.heads.read().await {
                // librdkafka accepts more than that client does, such as a certificate with only a common name.
                Err(error @ (Untrusted { .. } | Unusable { .. } | Invalid { .. })) => {
                    self.head().await?;
                    tracing::warn!(%error, "cannot confirm the log's head, so reads append barrier entries");
                    self.appends_for_reads.store(true, Ordering::Relaxed);
                }
                head => {
                    let head = head.map_err(error::error)?;
                    self.known_end.store(head, Ordering::Relaxed);
                    return convert::position(head);
                }
            }
        }
        let barrier = Barrier { agent: self.settings.connection.client_id.clone() };
        Ok(self.append(&NewEntry::Control(Control::Barrier(barrier))).await?.next())
    }

    async fn incarnation(&self) -> Result<Incarnation, Error> {
        self.id().await.map(Incarnation)
    }

    async fn trim(&self, before: Position) -> Result<(), Error> {
        let offset = convert::offset(before)?;
        self.admin.trim(&self.settings.topic, offset).await.map_err(error::error)?;
        Ok(())
    }
}

struct KafkaReader {
    reader: decree_kafka::Reader,
    open: Box<dyn Fn(i64) -> Result<decree_kafka::Reader, Error> + Send + Sync>,
    known_end: Arc<AtomicI64>,
    /// Since when the broker has reported an end before `known_end`, and sent no records.
    stalled_since: Option<Instant>,
    blocked: BlockedOperations,
    /// Whether the last offset commit failed.
    commit_failed: bool,
}

impl KafkaReader {
    /// A leader that is cut off from the other brokers answers fetches with no records and no error, so librdkafka stays
    /// with it. A new client looks the leader up again.
    fn reopen_if_stalled(&mut self, has_records: bool, next: i64) -> Result<(), Error> {
        let is_behind =
            self.reader.head().is_some_and(|head| head.max(next) < self.known_end.load(Ordering::Relaxed));
        if has_records || !is_behind {
            self.stalled_since = None;
        } else if self.stalled_since.get_or_insert_with(Instant::now).elapsed() >= STALL_LIMIT {
            tracing::warn!(next, "the broker lacks committed entries, so the log's reader reconnects");
            self.reader = (self.open)(next)?;
            self.stalled_since = None;
        }
        Ok(())
    }
}

#[async_trait]
impl Reader for KafkaReader {
    async fn next(&mut self, wait: Duration) -> Result<Batch, Error> {
        let fetched = self.reader.next(BATCH_RECORDS, BATCH_BYTES, wait).await;
        if let Some(error) = self.reader.take_commit_error() {
            self.commit_failed = true;
            error::on_access_error(&error, |why| self.blocked.record(Operation::Commit, Some(why)));
        }
        let fetched = fetched.map_err(error::error)?;
        self.reopen_if_stalled(!fetched.records.is_empty(), fetched.next)?;
        let entries = fetched.records.into_iter().map(stored).collect::<Result<_, _>>()?;
        // An open transaction from any producer holds the last stable offset below the real end of the log.
        let end = fetched.end.map(|end| self.reader.head().map_or(end, |head| head.max(end)));
        let end = end.map(convert::position).transpose()?;
        Ok(Batch { entries, next: convert::position(fetched.next)?, end })
    }

    async fn commit(&mut self, next: Position) -> Result<(), Error> {
        // Only failures are reported. Commits are a second apart, so no failure since the last one means
        // success.
        if !std::mem::take(&mut self.commit_failed) {
            self.blocked.record(Operation::Commit, None);
        }
        self.reader.commit(convert::offset(next)?).map_err(error::error)
    }
}

fn stored(record: decree_kafka::Record) -> Result<StoredEntry, Error> {
    let position = convert::position(record.offset)?;
    let log_time = record.timestamp;
    let leader_epoch = record.leader_epoch;
    let record = convert::from_kafka(record);
    Ok(StoredEntry {
        mark: EntryFingerprint::of(&record, log_time, leader_epoch),
        entry: Entry { position, log_time, body: record::decode(&record) },
    })
}
