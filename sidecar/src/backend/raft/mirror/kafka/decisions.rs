//! The decisions topic on Kafka.
//!
//! A new writer fences the previous one through the transactional ID, and reads the end of the topic before
//! it writes.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use decree_kafka::{Admin, Guarantee, Mirror, NewRecord, Record, Sent};
use decree_wire::group::LogId;
use decree_wire::member::Surveyed;
use decree_wire::position::Position;

use super::read_back::RangeReader;
use super::record::{self, EntryLocation};
use super::resume::Tail;
use super::{REQUEST_TIMEOUT, Topic, from_kafka_error};
use crate::backend::raft::leader::CommittedEntry;
use crate::backend::raft::mirror::Error;
use crate::backend::raft::mirror::decisions::{Decisions, Writer};
use crate::backend::raft::storage::genesis::Genesis;

/// Timeout for each step of a transaction.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of offsets initially read from the end. Transaction markers and aborted records use offsets
/// too.
const INITIAL_LOOKBACK: i64 = 256;

/// A decisions topic on Kafka.
#[derive(Clone, Debug)]
pub struct KafkaDecisions {
    topic: Topic,
    guarantee: Guarantee,
    genesis: Genesis,
    /// The transactional IDs of earlier incarnations.
    earlier_ids: Vec<String>,
}

impl KafkaDecisions {
    /// Creates a handle for the incarnation that `genesis` describes.
    pub fn new(topic: Topic, guarantee: Guarantee, genesis: Genesis) -> Self {
        Self { topic, guarantee, genesis, earlier_ids: Vec::new() }
    }

    /// Sets the transactional IDs to fence before this incarnation first writes to the topic.
    #[must_use]
    pub fn with_earlier_ids(self, earlier_ids: Vec<String>) -> Self {
        Self { earlier_ids, ..self }
    }

    /// Ends this incarnation on the topic and reports how much of its log is there. Idempotent.
    ///
    /// The current writer is fenced, and any later writer of this incarnation finds the end marker.
    ///
    /// # Errors
    /// Fails if the brokers are unavailable, reject a request or stop returning records, or if an unknown
    /// incarnation wrote to the topic last.
    pub async fn survey(&self) -> Result<Surveyed, Error> {
        let Topic { connection, name, .. } = &self.topic;
        let admin = Admin::open(connection, REQUEST_TIMEOUT).map_err(from_kafka_error)?;
        self.topic.verified_id(&admin).await?;
        let watermarks = admin.watermarks(name).await.map_err(from_kafka_error)?;
        if watermarks.low > 0 {
            return Ok(Surveyed { last: None, whole: false });
        }
        let mirror =
            Mirror::open(connection, name, &self.guarantee, TRANSACTION_TIMEOUT).map_err(from_kafka_error)?;
        mirror.take_over().await.map_err(from_kafka_error)?;
        let (tail, end) = self.tail(&admin).await?;
        if let Some(why) = tail.foreign_writer(&self.genesis) {
            return Err(self.inconsistent(&why));
        }
        // A started group has always published something, so this cannot be the topic that it wrote to.
        let Some(last) = tail.last else { return Ok(Surveyed { last: None, whole: false }) };
        // Write the marker even if it exists. A successful write proves that the earlier read was complete.
        let mut writer =
            KafkaWriter { decisions: self.clone(), mirror, last: None, next: end, verified: false };
        writer.commit(&[record::end(&self.genesis.incarnation, &self.genesis, last, now())]).await?;
        tracing::warn!(
            topic = name,
            ?last,
            incarnation = %self.genesis.incarnation,
            "marked the group epoch as ended on the decisions topic"
        );
        let last = Some(LogId { term: last.term, index: self.genesis.index(last.position) });
        Ok(Surveyed { last, whole: true })
    }

    /// Opens a reader for all entries on the topic, in order and without duplicates.
    ///
    /// # Errors
    /// Fails if the topic cannot be read.
    pub async fn entries(&self) -> Result<Entries, Error> {
        let Topic { connection, name, .. } = &self.topic;
        let admin = Admin::open(connection, REQUEST_TIMEOUT).map_err(from_kafka_error)?;
        self.topic.verified_id(&admin).await?;
        let end = admin.watermarks(name).await.map_err(from_kafka_error)?.high;
        let range_reader = RangeReader::open(&self.topic, 0, end)?;
        Ok(Entries { genesis: self.genesis.clone(), range_reader, last: None })
    }

    /// Reads from `from` at least up to `to`. Returns a summary of the records and the next offset.
    async fn find(&self, from: i64, to: i64) -> Result<(Tail, i64), Error> {
        let mut range_reader = RangeReader::open(&self.topic, from, to)?;
        let mut tail = Tail::default();
        while let Some(records) = range_reader.next().await? {
            for record in &records {
                tail.observe(&self.genesis, record);
            }
        }
        Ok((tail, range_reader.position()))
    }

    /// Summarizes the end of the topic, reading further back as needed. Also returns the offset after the
    /// last record read.
    async fn tail(&self, admin: &Admin) -> Result<(Tail, i64), Error> {
        let watermarks = admin.watermarks(&self.topic.name).await.map_err(from_kafka_error)?;
        let mut lookback = INITIAL_LOOKBACK;
        loop {
            let from = watermarks.low.max(watermarks.high - lookback);
            let (tail, end) = self.find(from, watermarks.high).await?;
            if tail.is_enough(&self.genesis) || from == watermarks.low {
                return Ok((tail, end));
            }
            lookback *= 16;
        }
    }

    /// Fences earlier incarnations. A partitioned leader of one may not know that it has ended, and could
    /// still write.
    async fn fence(&self) -> Result<(), Error> {
        let Topic { connection, name, .. } = &self.topic;
        for id in &self.earlier_ids {
            let guarantee = Guarantee::ExactlyOnce(id.clone());
            let former =
                Mirror::open(connection, name, &guarantee, TRANSACTION_TIMEOUT).map_err(from_kafka_error)?;
            former.take_over().await.map_err(from_kafka_error)?;
        }
        Ok(())
    }

    fn inconsistent(&self, why: &str) -> Error {
        Error::Odd(format!("topic {}: {why}", self.topic.name))
    }

    /// Returns end markers for all earlier incarnations, which state that this one continues after `last`.
    fn end_markers(&self, last: EntryLocation) -> impl Iterator<Item = NewRecord> {
        let ancestors = self.genesis.ancestors.iter();
        ancestors.map(move |ancestor| record::end(&ancestor.incarnation, &self.genesis, last, now()))
    }
}

fn now() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    i64::try_from(now).unwrap_or(i64::MAX)
}

/// A reader for the entries on a decisions topic.
pub struct Entries {
    genesis: Genesis,
    /// Reads up to the end offset at the time of opening.
    range_reader: RangeReader,
    last: Option<Position>,
}

impl Entries {
    /// Returns the next entries, or `None` at the end of the topic. After an inactivity timeout it can be
    /// called again.
    ///
    /// # Errors
    /// Fails if the topic cannot be read or contains a malformed entry.
    pub async fn next(&mut self) -> Result<Option<Vec<CommittedEntry>>, Error> {
        self.range_reader.next().await?.map(|records| self.decode(records)).transpose()
    }

    fn decode(&mut self, records: Vec<Record>) -> Result<Vec<CommittedEntry>, Error> {
        let mut entries = Vec::with_capacity(records.len());
        for record in records {
            let Some(entry) = record::entry(&self.genesis, record).map_err(Error::Odd)? else { continue };
            if self.last.is_none_or(|last| entry.position > last) {
                self.last = Some(entry.position);
                entries.push(entry);
            }
        }
        Ok(entries)
    }
}

#[async_trait]
impl Decisions for KafkaDecisions {
    async fn take_over(&self) -> Result<Box<dyn Writer>, Error> {
        let Topic { connection, name, .. } = &self.topic;
        let admin = Admin::open(connection, REQUEST_TIMEOUT).map_err(from_kafka_error)?;
        self.topic.verified_id(&admin).await?;
        let mirror =
            Mirror::open(connection, name, &self.guarantee, TRANSACTION_TIMEOUT).map_err(from_kafka_error)?;
        mirror.take_over().await.map_err(from_kafka_error)?;
        let (mut tail, mut end) = self.tail(&admin).await?;
        if !tail.has_written && !self.earlier_ids.is_empty() {
            self.fence().await?;
            (tail, end) = self.tail(&admin).await?;
        }
        if let Some(why) = tail.write_error(&self.genesis) {
            return Err(self.inconsistent(&why));
        }
        let last = tail.last.map(|location| location.position);
        let mut writer = KafkaWriter { decisions: self.clone(), mirror, last, next: end, verified: false };
        if !tail.has_written && !self.genesis.ancestors.is_empty() {
            // The markers let a reader that has only the topic determine the latest incarnation, and which
            // earlier entries belong to its log.
            let last = tail.last.unwrap_or(EntryLocation { position: Position(0), term: 0 });
            writer.commit(&self.end_markers(last).collect::<Vec<_>>()).await?;
        }
        tracing::info!(topic = name, ?last, end, "took over the decisions topic");
        Ok(Box::new(writer))
    }
}

struct KafkaWriter {
    decisions: KafkaDecisions,
    mirror: Mirror,
    last: Option<Position>,
    /// The offset after everything read at takeover or written since.
    next: i64,
    /// Whether the read at takeover is known to be complete. A partitioned broker may have reported a stale
    /// end offset.
    verified: bool,
}

impl KafkaWriter {
    /// Verifies that the read at takeover was complete. A new record lands after everything that the brokers
    /// really have, so there must be no entries between the end of that read and `first`.
    async fn verify_tail(&self, first: Sent) -> Result<(), Error> {
        let name = &self.decisions.topic.name;
        if first.offset < 0 {
            // A broker that deduplicated a retry may not return the original offset.
            let unknown =
                || Error::Away(format!("the brokers did not return an offset for a record on topic {name}"));
            return if self.verified { Ok(()) } else { Err(unknown()) };
        }
        if first.offset < self.next {
            // Producers address topics by name. The earlier entries are gone and must be published again
            // first.
            return Err(Error::Missing(format!("topic {name} was deleted and recreated")));
        }
        if self.verified {
            return Ok(());
        }
        match self.decisions.find(self.next, first.offset).await? {
            (tail, _) if tail.is_empty() => Ok(()),
            (tail, _) => Err(Error::Odd(format!(
                "topic {name} has records that its broker did not report at takeover: {tail:?}"
            ))),
        }
    }

    async fn commit(&mut self, records: &[NewRecord]) -> Result<(), Error> {
        let first = self.mirror.write(records).await.map_err(from_kafka_error)?;
        // At-least-once publishing needs no check: entries that a stale broker missed are just written again.
        let exactly_once = matches!(self.decisions.guarantee, Guarantee::ExactlyOnce(_));
        if let Some(first) = first
            && exactly_once
            && let Err(error) = self.verify_tail(first).await
        {
            // If the abort fails, the next writer aborts the transaction.
            let _ = self.mirror.abort().await;
            return Err(error);
        }
        self.mirror.commit().await.map_err(from_kafka_error)?;
        self.verified = true;
        if let Some(Sent { offset, .. }) = first.filter(|first| first.offset >= 0) {
            self.next = offset + i64::try_from(records.len()).unwrap_or(i64::MAX);
        }
        Ok(())
    }
}

#[async_trait]
impl Writer for KafkaWriter {
    fn last(&self) -> Option<Position> {
        self.last
    }

    async fn write(&mut self, entries: &[CommittedEntry]) -> Result<(), Error> {
        let genesis = &self.decisions.genesis;
        let mut records: Vec<_> = entries.iter().map(|entry| record::record(genesis, entry)).collect();
        let fork = genesis.ancestors.iter().filter_map(|ancestor| ancestor.fork).max();
        let is_inherited =
            entries.first().is_some_and(|entry| fork.is_some_and(|fork| entry.position <= fork));
        if let Some(CommittedEntry { position, term, .. }) = entries.last()
            && is_inherited
        {
            // Repeat the end markers, so that an earlier incarnation that finds its own entry at the end of
            // the topic also sees that it has ended.
            records.extend(self.decisions.end_markers(EntryLocation { position: *position, term: *term }));
        }
        self.commit(&records).await
    }
}
