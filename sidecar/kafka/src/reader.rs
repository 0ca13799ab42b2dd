//! Reads partition 0 of one topic in order from a caller-chosen offset, and detects when it has caught up.

use std::time::Duration;

use rdkafka::error::KafkaResult;
use rdkafka::types::RDKafkaErrorCode as Code;
use rdkafka::{ClientConfig, Offset};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::client;
use crate::connection::Connection;
use crate::consumer::{Consumer, changed_id};
use crate::damage::is_damaged_batch;
use crate::error::{Attempt, Error, Result};
use crate::native::{Event, NativeError};
use crate::record::Record;

/// Settings for a [`Reader`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReaderSettings {
    pub topic: String,
    /// The topic ID that `from` refers to. If `None`, the reader pins the first ID that it sees.
    pub topic_id: Option<String>,
    /// The first position to read.
    pub from: i64,
    /// The consumer group for [`Reader::commit`]. The reader never joins it, so there are no rebalances.
    pub group: String,
    /// Prefetch limit in KiB.
    pub queue_kbytes: u32,
}

impl ReaderSettings {
    pub fn new(topic: impl Into<String>, from: i64, group: impl Into<String>) -> Self {
        Self { topic: topic.into(), topic_id: None, from, group: group.into(), queue_kbytes: 1024 }
    }

    /// Restricts the reader to this topic ID.
    pub fn with_topic_id(mut self, topic_id: impl Into<String>) -> Self {
        self.topic_id = Some(topic_id.into());
        self
    }
}

/// The result of [`Reader::next`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// Records in order. Empty if none arrived in time.
    pub records: Vec<Record>,
    /// The end offset last reported by the broker, cleared when a later record arrives. Newer records may
    /// already be in transit. Greater than `next` if records remain to be read.
    pub end: Option<i64>,
    /// The next offset to read. It advances past transaction markers and aborted records.
    pub next: i64,
}

impl Fetched {
    /// Returns whether everything up to the reported end has been read.
    pub fn caught_up(&self) -> bool {
        self.end.is_some_and(|end| self.next >= end)
    }
}

/// Timeout for fetching the watermarks that an error message includes.
const WATERMARKS_TIMEOUT: Duration = Duration::from_secs(5);

/// A consumer of one topic's partition 0.
pub struct Reader {
    consumer: Consumer,
    connection: Connection,
    config: ClientConfig,
    topic: String,
    expected_id: Option<String>,
    next: i64,
    end: Option<i64>,
    stopped: Option<Stopped>,
    /// While all brokers are unreachable: when that was last reported.
    outage_reported: Option<Instant>,
    /// When the partition leader last responded.
    last_active: Instant,
    /// The pending watermark query.
    end_query: Option<JoinHandle<KafkaResult<(i64, i64)>>>,
    /// Consecutive watermark queries that showed unread records while none arrived.
    stalled_checks: u32,
    /// All brokers were down, and the leader has not responded since.
    is_reconnecting: bool,
    /// An error that followed some records, deferred to the next call.
    deferred: Option<Error>,
    commit_error: Option<String>,
}

/// During an outage: the interval between `Unreachable` errors, and the timeout for watermark queries.
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Idle time after which the reader queries the watermarks.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of consecutive watermark queries that may show unread records before the client is replaced.
///
/// librdkafka can permanently lose a partition's leader after a brief leaderless period (librdkafka issue
/// 5430) or keep using a former leader (issue 4976).
const MAX_STALLED_CHECKS: u32 = 4;

/// Why reading has stopped until the next `seek`.
#[derive(Debug, Clone)]
enum Stopped {
    /// The offset is out of range. The watermarks are fetched when the error is reported.
    OutOfRange,
    Truncated(String),
    Replaced(String),
    Damaged(String),
    Failed(NativeError),
}

impl Reader {
    /// Creates the reader. It connects in the background, so this succeeds while brokers are down. Requires a
    /// Tokio runtime.
    pub fn open(connection: &Connection, settings: ReaderSettings) -> Result<Self> {
        let ReaderSettings { topic, topic_id, from, group, queue_kbytes } = settings;
        let config = client::reader(connection, &group, queue_kbytes)?;
        let consumer = Consumer::open(connection, &config)?;
        let reader = Self {
            consumer,
            connection: connection.clone(),
            config,
            topic,
            expected_id: topic_id,
            next: from,
            end: None,
            stopped: None,
            outage_reported: None,
            last_active: Instant::now(),
            end_query: None,
            stalled_checks: 0,
            is_reconnecting: false,
            deferred: None,
            commit_error: None,
        };
        reader.assign(from)?;
        Ok(reader)
    }

    /// Returns the next records, waiting up to `wait` for the first. Returns early at the end of the
    /// partition. A batch ends at `max_records` or once it reaches `max_bytes`.
    ///
    /// Cancel-safe: dropping the future neither loses nor repeats a record.
    ///
    /// # Errors
    /// `Unreachable` means that there is no connection. The reader keeps reconnecting, so call again, but
    /// verify that the log is unchanged before applying more records. `OutOfRange`, `Truncated`,
    /// `Unauthorized` and `TopicMissing` persist until [`Reader::seek`]. So does `Failed` for a damaged batch,
    /// which follows the records before that batch. `TopicReplaced` requires a new reader.
    pub async fn next(&mut self, max_records: usize, max_bytes: usize, wait: Duration) -> Result<Fetched> {
        if let Some(error) = self.deferred.take() {
            return Err(error);
        }
        let deadline = Instant::now() + wait;
        loop {
            if let Some(stopped) = self.stopped.clone() {
                // Keep draining the log queue.
                while self.consumer.poll().is_some() {}
                return Err(self.stopped_error(stopped).await);
            }
            let end_updated = self.poll_end().await?;
            let previous_end = self.end;
            let previous_next = self.next;
            let records = self.drain(max_records.max(1), max_bytes)?;
            if !records.is_empty() && self.end.is_none() {
                // The same fetch reported the high watermark, so there is no need to wait for an empty one.
                self.end = self.head().filter(|high| *high <= self.next);
            }
            let reached =
                end_updated || self.end.is_some() && (previous_end, previous_next) != (self.end, self.next);
            if !records.is_empty() || reached {
                return Ok(Fetched { records, end: self.end, next: self.next });
            }
            if self.stopped.is_none() && !self.consumer.wait_for_event(deadline).await {
                return Ok(Fetched { records: Vec::new(), end: self.end, next: self.next });
            }
        }
    }

    /// Reconnects at another offset of the same topic ID and clears the previous error.
    ///
    /// This creates a new consumer. librdkafka's own seek has no effect after fetching has stopped, and is
    /// unreliable while brokers are down.
    pub fn seek(&mut self, position: i64) -> Result<()> {
        if matches!(self.stopped, Some(Stopped::Replaced(_))) {
            // Seeking cannot fix a recreated topic.
            return Ok(());
        }
        self.attempt_from(position)?;
        self.consumer = Consumer::open(&self.connection, &self.config)?;
        self.assign(position)?;
        self.next = position;
        self.end = None;
        self.stalled_checks = 0;
        self.stopped = None;
        self.mark_active();
        self.deferred = None;
        Ok(())
    }

    fn assign(&self, position: i64) -> Result<()> {
        let attempt = self.attempt_from(position)?;
        self.consumer
            .assign(&self.topic, Offset::Offset(position))
            .map_err(|error| attempt.error(Code::InvalidArgument, error.to_string()))
    }

    fn attempt_from(&self, position: i64) -> Result<Attempt> {
        let action = format!("read topic {} from {position}", self.topic);
        let attempt = self.consumer.attempt(action, &self.topic, WATERMARKS_TIMEOUT);
        if position < 0 {
            return Err(attempt.error(Code::InvalidArgument, "the position must not be negative"));
        }
        Ok(attempt)
    }

    /// Asynchronously commits `position` so that Kafka tools can show lag. Decree does not depend on it.
    pub fn commit(&self, position: i64) -> Result<()> {
        let attempt = self.consumer.attempt(
            format!("commit position {position} of topic {}", self.topic),
            &self.topic,
            WATERMARKS_TIMEOUT,
        );
        self.consumer.commit(&self.topic, position).map_err(|error| {
            attempt.error(error.rdkafka_error_code().unwrap_or(Code::Fail), error.to_string())
        })
    }

    /// Takes the error of the last failed commit, if any.
    pub fn take_commit_error(&mut self) -> Option<Error> {
        let message = self.commit_error.take()?;
        let group = self.config.get("group.id").unwrap_or_default();
        let action = format!("commit a position of topic {} to group {group}", self.topic);
        let attempt = self.consumer.attempt(action, &self.topic, WATERMARKS_TIMEOUT);
        let (attempt, code) = match message.contains("Group authorization failed") {
            true => (attempt.needs("READ", &format!("group {group}")), Code::GroupAuthorizationFailed),
            false if message.contains("Topic authorization failed") => {
                (attempt, Code::TopicAuthorizationFailed)
            }
            false => (attempt, Code::Fail),
        };
        Some(attempt.error(code, message))
    }

    /// Returns the next offset to read.
    pub fn position(&self) -> i64 {
        self.next
    }

    /// Returns the topic ID, which is known once a broker has responded.
    pub fn topic_id(&self) -> Option<&str> {
        self.expected_id.as_deref()
    }

    /// Returns the cached high watermark from the last fetch. It includes transaction markers.
    pub fn head(&self) -> Option<i64> {
        self.consumer.watermarks(&self.topic).map(|(_, high)| high)
    }

    /// Takes queued events without waiting, so cancellation cannot lose them. An error that follows records
    /// is deferred to the next call.
    fn drain(&mut self, max_records: usize, max_bytes: usize) -> Result<Vec<Record>> {
        let mut records = Vec::new();
        let mut bytes = 0;
        while records.len() < max_records
            && (records.is_empty() || bytes < max_bytes)
            && self.stopped.is_none()
        {
            let Some(event) = self.consumer.poll() else { break };
            match event {
                Event::Record { topic, record } if topic == self.topic && record.offset >= self.next => {
                    self.next = record.offset + 1;
                    self.end = None;
                    self.stalled_checks = 0;
                    self.mark_active();
                    bytes += record.size();
                    records.push(record);
                }
                Event::End { topic, offset } if topic == self.topic && offset >= self.next => {
                    self.next = offset;
                    self.end = Some(offset);
                    self.stalled_checks = 0;
                    self.mark_active();
                }
                Event::Failed { topic, error } => match self.fail(topic, error) {
                    Some(error) if records.is_empty() => return Err(error),
                    Some(error) => {
                        self.deferred = Some(error);
                        break;
                    }
                    None => (),
                },
                // librdkafka reports a rejected commit only in its log.
                Event::Log { facility, message, .. } if facility == "COMMITFAIL" => {
                    self.commit_error = Some(message);
                }
                Event::Log { message, .. } => self.check_topic_id(&message),
                Event::Record { .. } | Event::End { .. } | Event::Committed(_) | Event::Other => (),
            }
        }
        Ok(records)
    }

    /// Records a response from the leader: resets the idle timer and discards any pending watermark query.
    fn mark_active(&mut self) {
        self.outage_reported = None;
        self.is_reconnecting = false;
        self.last_active = Instant::now();
        self.end_query = None;
    }

    /// Records an error and returns it if it must be reported immediately.
    fn fail(&mut self, topic: Option<String>, error: NativeError) -> Option<Error> {
        match error.code {
            _ if topic.is_some() && is_damaged_batch(&error) => {
                // Some callers retry without reporting the error.
                tracing::warn!(topic, offset = self.next, detail = error.detail, "stopped at a damaged record batch");
                self.stopped = Some(Stopped::Damaged(error.detail));
            }
            Code::AutoOffsetReset if error.detail.to_lowercase().contains("truncat") => {
                self.stopped = Some(Stopped::Truncated(error.detail));
            }
            Code::LogTruncation => self.stopped = Some(Stopped::Truncated(error.detail)),
            Code::AutoOffsetReset | Code::OffsetOutOfRange => self.stopped = Some(Stopped::OutOfRange),
            // These errors are sticky, because this consumer would not report when they clear.
            Code::UnknownTopicOrPartition
            | Code::UnknownTopic
            | Code::UnknownPartition
            | Code::TopicAuthorizationFailed
            // librdkafka refetches an undecodable batch forever and never moves past it.
            | Code::NotImplemented
            | Code::BadCompression
            | Code::BadMessage
            | Code::MessageSizeTooLarge => self.stopped = Some(Stopped::Failed(error)),
            Code::AllBrokersDown => {
                self.is_reconnecting = true;
                return self.mark_unreachable(error.code, &error.detail);
            }
            // Reading continues after errors from a single broker (including authentication and TLS
            // failures), the group coordinator or a commit. If all brokers fail, the recorded error is
            // reported as the cause.
            code => tracing::debug!(?code, topic, detail = error.detail, "non-fatal librdkafka error"),
        }
        None
    }

    /// Marks the brokers as unreachable and returns a rate-limited error.
    fn mark_unreachable(&mut self, code: Code, detail: &str) -> Option<Error> {
        let now = Instant::now();
        self.end = None;
        if self.outage_reported.is_some_and(|reported| now - reported < OUTAGE_POLL_INTERVAL) {
            return None;
        }
        self.outage_reported = Some(now);
        let attempt =
            self.consumer.attempt(format!("read topic {}", self.topic), &self.topic, WATERMARKS_TIMEOUT);
        Some(self.consumer.failed(&attempt, code, detail))
    }

    /// Polls the high watermark in the background while the reader is idle. Returns whether a result just
    /// arrived.
    ///
    /// librdkafka reports EOF only once, reconnects silently, and reports nothing if only the partition
    /// leader is unreachable.
    async fn poll_end(&mut self) -> Result<bool> {
        let Some(query) = &mut self.end_query else {
            let timeout = if self.outage_reported.is_some() { OUTAGE_POLL_INTERVAL } else { IDLE_TIMEOUT };
            if self.outage_reported.is_some() || self.last_active.elapsed() >= IDLE_TIMEOUT {
                self.end_query = Some(self.consumer.start_query(&self.topic, timeout));
            }
            return Ok(false);
        };
        if !query.is_finished() {
            return Ok(false);
        }
        let response = query.await;
        self.end_query = None;
        match response {
            Ok(Ok((_, high))) => {
                self.mark_active();
                self.stalled_checks = if high > self.next { self.stalled_checks + 1 } else { 0 };
                if self.stalled_checks >= MAX_STALLED_CHECKS {
                    tracing::warn!(self.topic, self.next, high, "fetching stalled; reconnecting");
                    self.seek(self.next)?;
                    // Report a lost connection, so that the caller verifies that the log is unchanged.
                    let error = self.mark_unreachable(
                        Code::AllBrokersDown,
                        "fetching stalled although records are available",
                    );
                    return error.map_or(Ok(false), Err);
                }
                // Greater than `next` if records remain to be read.
                self.end = Some(high.max(self.next));
                Ok(true)
            }
            Ok(Err(error)) => {
                let code = match error.rdkafka_error_code().unwrap_or(Code::Fail) {
                    // librdkafka also says this while it knows no address for the partition's leader.
                    Code::UnknownPartition if self.is_reconnecting => Code::BrokerNotAvailable,
                    code => code,
                };
                self.mark_unreachable(code, &error.to_string()).map_or(Ok(false), Err)
            }
            Err(_) => Ok(false), // the runtime is shutting down
        }
    }

    fn check_topic_id(&mut self, message: &str) {
        let Some(found) = changed_id(message, &self.topic) else { return };
        match &self.expected_id {
            None => self.expected_id = Some(found),
            Some(expected) if *expected == found => (),
            Some(_) => self.stopped = Some(Stopped::Replaced(found)),
        }
    }

    async fn stopped_error(&mut self, stopped: Stopped) -> Error {
        let topic = self.topic.clone();
        match stopped {
            Stopped::Truncated(detail) => Error::Truncated { topic, asked: self.next, detail },
            Stopped::Replaced(found) => {
                Error::TopicReplaced { topic, expected: self.expected_id.clone().unwrap_or_default(), found }
            }
            Stopped::Damaged(detail) => Error::Failed {
                attempt: format!("read topic {topic} at offset {}", self.next),
                detail: format!(
                    "the broker has a damaged record batch ({detail}). Make a broker with an intact copy the \
                     partition's leader, or restore the segment"
                ),
            },
            Stopped::Failed(error) => {
                let attempt =
                    self.consumer.attempt(format!("read topic {topic}"), &topic, WATERMARKS_TIMEOUT);
                attempt.error(error.code, error.detail)
            }
            Stopped::OutOfRange => match self.consumer.query_watermarks(&topic, WATERMARKS_TIMEOUT).await {
                Ok((low, high)) => Error::OutOfRange { topic, asked: self.next, low, high },
                Err(error) => error,
            },
        }
    }
}

/// Reads the record at exactly `offset` with a temporary reader, for comparison with a checkpoint. Returns
/// `None` for a transaction marker, an aborted record or the end of the partition.
pub async fn read_one(
    connection: &Connection,
    topic: &str,
    offset: i64,
    timeout: Duration,
) -> Result<Option<Record>> {
    let deadline = Instant::now() + timeout;
    let mut reader = Reader::open(connection, ReaderSettings::new(topic, offset, &connection.client_id))?;
    loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let fetched = reader.next(1, 1, remaining).await?;
        let caught_up = fetched.caught_up();
        if let Some(record) = fetched.records.into_iter().next() {
            return Ok((record.offset == offset).then_some(record));
        }
        if caught_up {
            return Ok(None);
        }
        if remaining.is_zero() {
            let attempt =
                reader.consumer.attempt(format!("read offset {offset} of topic {topic}"), topic, timeout);
            return Err(reader.consumer.failed(&attempt, Code::OperationTimedOut, "no record received"));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rdkafka::consumer::Consumer as _;
    use rdkafka::mocking::MockCluster;

    use super::*;
    use crate::{NewRecord, Producer, ProducerSettings};

    #[tokio::test]
    async fn one_brokers_rejection_is_reported_only_once_all_brokers_are_down() {
        let connection = Connection::plain(["127.0.0.1:1"], "test");
        let mut reader = Reader::open(&connection, ReaderSettings::new("t", 0, "g")).expect("open");
        for (code, detail, reason) in [
            (Code::Authentication, "SASL authentication error: wrong password", "KafkaUnauthenticated"),
            (Code::SSL, "SSL handshake failed: certificate verify failed", "UntrustedCertificate"),
        ] {
            // Record the error as `Consumer::poll` would.
            reader.consumer.client().context().record_error(code, detail);
            assert_eq!(reader.fail(None, NativeError { code, detail: detail.into() }), None, "{detail}");
            let all_down = NativeError { code: Code::AllBrokersDown, detail: "3/3 brokers are down".into() };
            assert_eq!(reader.fail(None, all_down).map(|error| error.reason()), Some(reason));
            reader.mark_active();
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stalled_consumer_is_replaced_while_records_are_available() {
        let cluster = MockCluster::new(2).expect("a mock cluster");
        cluster.create_topic("t", 1, 2).expect("a topic");
        cluster.partition_leader("t", 0, Some(1)).expect("a leader");
        let connection = Connection::plain(cluster.bootstrap_servers().split(','), "test");
        let producer = Producer::open(&connection, &ProducerSettings::default()).expect("open");
        let record = NewRecord { value: Some("v".into()), ..NewRecord::default() };
        producer.send("t", &record).await.expect("append");
        // Redirect fetches to the follower.
        cluster.partition_follower("t", 0, 2).expect("a follower");
        let mut reader = Reader::open(&connection, ReaderSettings::new("t", 0, "g")).expect("open");
        let mut read = 0;
        while read < 1 {
            read +=
                reader.next(10, 1000, IDLE_TIMEOUT).await.expect("the brokers are reachable").records.len();
        }
        cluster.broker_round_trip_time(2, 4 * MAX_STALLED_CHECKS * IDLE_TIMEOUT).expect("stall the follower");
        producer.send("t", &record).await.expect("append");

        let first = Arc::downgrade(reader.consumer.client());
        reader.mark_active();
        reader.poll_end().await.expect("no check is pending");
        assert!(reader.end_query.is_none(), "an active reader is not checked");
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut tolerated_checks = 0;
        while first.ptr_eq(&Arc::downgrade(reader.consumer.client())) {
            assert!(Instant::now() < deadline, "the client was never replaced");
            tolerated_checks = reader.stalled_checks;
            // Make the next check due.
            reader.last_active = Instant::now() - IDLE_TIMEOUT;
            match reader.next(10, 1000, Duration::from_millis(200)).await {
                Ok(fetched) => read += fetched.records.len(),
                Err(error) => assert!(matches!(error, Error::Unreachable { .. }), "{error:?}"),
            }
        }
        assert_eq!(tolerated_checks, MAX_STALLED_CHECKS - 1);
        assert_eq!((read, reader.position()), (1, 1));
        cluster.broker_round_trip_time(2, Duration::ZERO).expect("resume the follower");
        while read < 2 {
            assert!(Instant::now() < deadline, "reading never resumed");
            read +=
                reader.next(10, 1000, IDLE_TIMEOUT).await.expect("the brokers are reachable").records.len();
        }
    }
}
