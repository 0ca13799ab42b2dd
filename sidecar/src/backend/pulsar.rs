//! The Pulsar backend: a log on a non-partitioned topic. See [`decree_pulsar`] for how positions are assigned.
//!
//! Every proposal waits until its agent has read it back, so the brokers' `managedLedgerNewEntriesCheckDelayInMillis`
//! adds to its latency.
//!
//! The Java client does not finish its ZLIB stream. Such a message or batch cannot be decompressed, and becomes one
//! void entry.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_pulsar::{Connection, LogMessage, LogReader, LogTopic, Producer, Tail};
use decree_wire::entry::{Body, Entry};
use decree_wire::position::{Incarnation, Position};
use decree_wire::record::{self, CONTROL_SOURCE, Record, event_identity};
use tokio::sync::{OnceCell, mpsc};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::log::{Batch, EntryFingerprint, Error, Log, NewEntry, Reader, StoredEntry};
use crate::util::task;

mod heartbeat;

pub(crate) use heartbeat::HeartbeatPublisher;

/// Timeout for finding the log and reading its index.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);

/// A [`Log`] backed by a Pulsar topic. It connects on first use.
#[derive(Debug)]
pub struct PulsarLog {
    connection: Connection,
    topic: String,
    expected_id: Option<String>,
    producer: Producer,
    tail: OnceCell<Arc<Tail>>,
}

impl PulsarLog {
    /// A handle to the log with `expected_id`, or to the first one that it finds in the topic. It never reads or
    /// acknowledges an entry of another log.
    pub fn new(connection: Connection, topic: String, expected_id: Option<String>) -> Self {
        let producer = Producer::new(connection.clone(), topic.clone());
        Self { connection, topic, expected_id, producer, tail: OnceCell::new() }
    }

    async fn tail(&self) -> Result<&Arc<Tail>, Error> {
        let open = self.tail.get_or_try_init(async || {
            let found = LogTopic::find(&self.connection, &self.topic).await?;
            if self.expected_id.as_ref().is_some_and(|expected| *expected != found.id) {
                return Err(decree_pulsar::Error::Replaced(self.topic.clone()));
            }
            Tail::start(found).await.map(Arc::new)
        });
        let timed_out = |_| Error::Unreachable(format!("topic {} could not be opened in time", self.topic));
        Ok(timeout(OPEN_TIMEOUT, open).await.map_err(timed_out)??)
    }
}

#[async_trait]
impl Log for PulsarLog {
    async fn append(&self, entry: &NewEntry) -> Result<Position, Error> {
        let mut record = entry.record()?;
        if let NewEntry::Control(_) = entry {
            record.headers.extend(event_identity(CONTROL_SOURCE, &uuid::Uuid::now_v7().to_string()));
        }
        let tail = self.tail().await?;
        let id = self.producer.send(record).await?;
        tail.position_of(id).await.map(Position).map_err(|error| Error::Unknown(error.to_string()))
    }

    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error> {
        let tail = self.tail().await?;
        if tail.end() < Some(from.0) {
            let end = Position(tail.head().await?);
            if end < from {
                return Err(Error::LostEnd { asked: from, end });
            }
        }
        let (sender, batches) = mpsc::channel(1);
        let task = AbortOnDropHandle::new(task::spawn(read_ahead(tail.reader(from.0), sender)));
        Ok(Box::new(PulsarReader { tail: tail.clone(), batches, next: from, _task: task }))
    }

    async fn earliest(&self) -> Result<Position, Error> {
        Ok(Position(0))
    }

    async fn head(&self) -> Result<Position, Error> {
        Ok(Position(self.tail().await?.head().await?))
    }

    async fn confirmed_head(&self) -> Result<Position, Error> {
        Ok(Position(self.tail().await?.probed_head().await?))
    }

    async fn incarnation(&self) -> Result<Incarnation, Error> {
        Ok(Incarnation(LogTopic::find(&self.connection, &self.topic).await?.id))
    }

    async fn trim(&self, _: Position) -> Result<(), Error> {
        Err(Error::Invalid("a Pulsar log cannot be trimmed, because its first message identifies it".into()))
    }
}

type ReadResult = Result<Vec<LogMessage>, decree_pulsar::Error>;

/// Runs in its own task, so that a caller's short waits do not keep cancelling a connection attempt.
async fn read_ahead(mut reader: LogReader, batches: mpsc::Sender<ReadResult>) {
    while let Ok(slot) = batches.reserve().await {
        let mut read = reader.next().await;
        while read.as_ref().is_ok_and(Vec::is_empty) {
            read = reader.next().await;
        }
        slot.send(read);
    }
}

struct PulsarReader {
    tail: Arc<Tail>,
    batches: mpsc::Receiver<ReadResult>,
    next: Position,
    _task: AbortOnDropHandle<()>,
}

#[async_trait]
impl Reader for PulsarReader {
    async fn next(&mut self, wait: Duration) -> Result<Batch, Error> {
        let messages = match timeout(wait, self.batches.recv()).await {
            Ok(read) => read.ok_or_else(|| Error::Unreachable("the reader has stopped".into()))??,
            Err(_) => Vec::new(),
        };
        let entries: Vec<StoredEntry> = messages.into_iter().map(stored).collect();
        self.next = entries.last().map_or(self.next, |last| last.entry.position.next());
        Ok(Batch { entries, next: self.next, end: self.tail.end().map(|end| self.next.max(Position(end))) })
    }

    async fn commit(&mut self, _: Position) -> Result<(), Error> {
        // A durable subscription would count against the topic's backlog quota.
        Ok(())
    }
}

fn stored(LogMessage { position, publish_time, record, .. }: LogMessage) -> StoredEntry {
    let log_time = i64::try_from(publish_time).unwrap_or(0);
    let (body, record) = match record {
        Ok(record) => (record::decode(&record), record),
        Err(why) => (Body::Void(why), Record::default()),
    };
    let mark = EntryFingerprint::of(&record, log_time, None);
    StoredEntry { mark, entry: Entry { position: Position(position), log_time, body } }
}

impl From<decree_pulsar::Error> for Error {
    fn from(error: decree_pulsar::Error) -> Self {
        use decree_pulsar::Error as Pulsar;
        let text = error.to_string();
        match error {
            Pulsar::Unreachable(_) | Pulsar::Refused(_) | Pulsar::Untrusted(_) => Self::Unreachable(text),
            Pulsar::Unknown(_) => Self::Unknown(text),
            Pulsar::Full => Self::Full,
            Pulsar::TooLarge(_) => Self::TooLarge(text),
            Pulsar::Missing(_) => Self::Missing(text),
            Pulsar::Replaced(_) => Self::Replaced(text),
            Pulsar::Invalid(_) => Self::Invalid(text),
        }
    }
}
