//! The proposals topic on Kafka. The partition is assigned manually and read from the offset recorded in the
//! log.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use decree_kafka::{Admin, Reader, ReaderSettings, Watermarks, read_one};
use decree_wire::attributes::{RECORD_PREFIX, TYPE_RESERVED, name};
use decree_wire::record::{MAX_HEADERS, Record};
use prometheus_client::metrics::counter::Counter;

use super::{REQUEST_TIMEOUT, Topic, from_kafka_error};
use crate::backend::raft::codec::checksum;
use crate::backend::raft::mirror::Error;
use crate::backend::raft::mirror::cursors::TopicProgress;
use crate::backend::raft::mirror::proposals::{Proposal, ProposalReader, ProposalSource};

/// Size limits of one batch.
const BATCH_RECORDS: usize = 1000;
const BATCH_BYTES: usize = 1 << 20;
/// Maximum size of a published record before Decree's headers: the brokers' default 1 MB limit, plus a margin
/// because header overhead is overestimated here.
const DECISION_BYTES: usize = 1_100_000;
/// Overhead per header, for the lengths of its name and value.
const HEADER_BYTES: usize = 10;
/// The number of headers that Decree appends to a published record.
const RESERVED_HEADERS: usize = 5;
const PREDATES_IMPORT: &str = "The proposals topic has records that are older than this engine, so its import may \
                               already contain them. Set spec.ingest.topic of the ConsensusGroup to a new topic.";

/// A proposals topic on Kafka.
#[derive(Debug)]
pub struct KafkaProposalSource {
    topic: Topic,
    /// Counts proposals that never reach an application.
    lost: Counter,
    /// The offset below which deleted proposals have been counted.
    counted: AtomicI64,
    /// The offset below which oversized proposals have been counted. They are read again after a failed
    /// append.
    measured: Arc<AtomicI64>,
    not_before_ms: Option<i64>,
}

impl KafkaProposalSource {
    /// Creates a source for the topic. `lost` counts proposals that never reach an application.
    pub fn new(topic: Topic, lost: Counter) -> Self {
        Self { topic, lost, counted: AtomicI64::new(0), measured: Arc::default(), not_before_ms: None }
    }

    /// Refuses to start on a topic whose first record is older. An export has no ingest offset, so an importing group
    /// would apply its predecessor's proposals again.
    pub(crate) fn not_before(self, not_before_ms: Option<i64>) -> Self {
        Self { not_before_ms, ..self }
    }

    /// Reports that the offsets in `from..to` were deleted before they were ingested. Each is counted only
    /// once.
    fn count_deleted(&self, from: i64, to: i64) {
        let from = from.max(self.counted.fetch_max(to, Ordering::Relaxed));
        let Some(count) = u64::try_from(to - from).ok().filter(|count| *count > 0) else { return };
        tracing::error!(
            topic = self.topic.name,
            from,
            to,
            "proposals were deleted before they were ingested; increase the topic's retention"
        );
        self.lost.inc_by(count);
    }

    /// Returns the offset to resume from, after checking that the last ingested record is unchanged unless
    /// retention deleted it.
    async fn resume_offset(
        &self,
        topics: &TopicProgress,
        id: &str,
        watermarks: Watermarks,
    ) -> Result<i64, Error> {
        let Topic { connection, name, .. } = &self.topic;
        let Some(next) = topics.next(id) else { return Ok(watermarks.low) };
        let next = i64::try_from(next).unwrap_or(i64::MAX);
        self.count_deleted(next, watermarks.low);
        check_not_truncated(name, next, watermarks.high)?;
        if let Some(expected) = topics.last(id)
            && next > watermarks.low
        {
            let found =
                read_one(connection, name, next - 1, REQUEST_TIMEOUT).await.map_err(from_kafka_error)?;
            // Compaction may have removed the record.
            found.map_or(Ok(()), |found| check_unchanged(name, found, expected))?;
        }
        Ok(next.max(watermarks.low))
    }
}

#[async_trait]
impl ProposalSource for KafkaProposalSource {
    async fn open(&self, topics: &TopicProgress) -> Result<Box<dyn ProposalReader>, Error> {
        let Topic { connection, name, .. } = &self.topic;
        let admin = Admin::open(connection, REQUEST_TIMEOUT).map_err(from_kafka_error)?;
        let id = self.topic.verified_id(&admin).await?;
        let watermarks = admin.watermarks(name).await.map_err(from_kafka_error)?;
        let from = self.resume_offset(topics, &id, watermarks).await?;
        let settings = ReaderSettings::new(name, from, &connection.client_id).with_topic_id(&id);
        let reader = Reader::open(connection, settings).map_err(from_kafka_error)?;
        let lost = self.lost.clone();
        let measured = self.measured.clone();
        let not_before_ms = if topics.next(&id).is_none() { self.not_before_ms } else { None };
        Ok(Box::new(KafkaProposals { reader, id, lost, measured, not_before_ms }))
    }
}

/// Checks that the topic has not been truncated below `next`.
fn check_not_truncated(topic: &str, next: i64, end: i64) -> Result<(), Error> {
    let lost = next - end;
    if lost <= 0 {
        return Ok(());
    }
    Err(truncation_error(
        topic,
        &format!("ends at offset {end}, but this group has ingested {lost} offsets more"),
    ))
}

/// Checks a record against the checksum recorded when its offset was ingested.
fn check_unchanged(topic: &str, found: decree_kafka::Record, expected: u64) -> Result<(), Error> {
    let Proposal { offset, record, .. } = proposal(topic, found)?;
    if checksum(&record) == expected {
        return Ok(());
    }
    Err(truncation_error(
        topic,
        &format!("has a different record at offset {offset} than this group ingested"),
    ))
}

/// Builds the error for a truncated topic. It is unknown which of its records were ingested, so an
/// administrator must intervene.
fn truncation_error(topic: &str, detail: &str) -> Error {
    Error::Odd(format!(
        "Topic {topic} {detail}. Unless the broker is out of date, the topic was truncated. Set \
         spec.ingest.topic of the ConsensusGroup to another topic and resend the proposals produced \
         since the truncation."
    ))
}

struct KafkaProposals {
    reader: Reader,
    id: String,
    lost: Counter,
    measured: Arc<AtomicI64>,
    /// The earliest timestamp that the topic's first record may have. Cleared once that is checked.
    not_before_ms: Option<i64>,
}

#[async_trait]
impl ProposalReader for KafkaProposals {
    async fn next(&mut self, wait: Duration) -> Result<Vec<Proposal>, Error> {
        let fetched = self.reader.next(BATCH_RECORDS, BATCH_BYTES, wait).await.map_err(from_kafka_error)?;
        if let Some(first) = fetched.records.first() {
            if self.not_before_ms.is_some_and(|earliest| first.timestamp < earliest) {
                return Err(Error::Odd(PREDATES_IMPORT.to_owned()));
            }
            self.not_before_ms = None;
        }
        let is_new = |offset: i64| self.measured.fetch_max(offset + 1, Ordering::Relaxed) <= offset;
        let large = fetched.records.iter().filter(|record| is_too_large(record));
        for record in large.filter(|record| is_new(record.offset)) {
            tracing::error!(
                topic = self.id,
                offset = record.offset,
                size = size(record),
                "a proposal is too large to publish and is appended as a void entry"
            );
            self.lost.inc();
        }
        fetched.records.into_iter().map(|record| proposal(&self.id, record)).collect()
    }
}

fn proposal(topic: &str, record: decree_kafka::Record) -> Result<Proposal, Error> {
    let offset = record.offset;
    let offset = u64::try_from(offset).map_err(|_| Error::Odd(format!("invalid offset {offset}")))?;
    let record = if is_too_large(&record) {
        void()
    } else {
        let headers = record.headers.into_iter().map(|header| (header.name, header.value)).collect();
        Record { value: record.value, headers }
    };
    Ok(Proposal { topic: topic.to_owned(), offset, record })
}

/// Whether the record is too large to publish. If it were committed, it would block publishing of all later
/// entries forever.
fn is_too_large(record: &decree_kafka::Record) -> bool {
    size(record) > DECISION_BYTES || record.headers.len() > MAX_HEADERS - RESERVED_HEADERS
}

fn size(record: &decree_kafka::Record) -> usize {
    record.size() + HEADER_BYTES * record.headers.len()
}

/// Returns the placeholder for an oversized record, which every replica decodes as void.
fn void() -> Record {
    let kind = (format!("{RECORD_PREFIX}{}", name::TYPE), Some(format!("{TYPE_RESERVED}too-large").into()));
    Record { value: None, headers: vec![kind] }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use decree_kafka::Header;
    use decree_wire::entry::Body;
    use decree_wire::record::decode;

    use super::*;
    use crate::backend::raft::codec::{Ingested, encode_ingested, kind};

    fn found(value: Vec<u8>, headers: usize) -> decree_kafka::Record {
        decree_kafka::Record {
            offset: 7,
            timestamp: 0,
            leader_epoch: None,
            key: None,
            value: Some(Bytes::from(value)),
            headers: vec![Header::new("x", ""); headers],
        }
    }

    #[test]
    fn an_oversized_proposal_becomes_void_and_keeps_its_offset() {
        let is_command = |bytes: usize, headers: usize| {
            let proposal = proposal("t", found(vec![0; bytes], headers)).unwrap();
            assert_eq!(proposal.offset, 7);
            matches!(decode(&proposal.record), Body::Command(_))
        };
        assert!(is_command(1 << 20, 0) && is_command(1, 4000));
        assert!(!is_command(5 << 20, 0) && !is_command(1, 4092));
    }

    #[test]
    fn deleted_proposals_are_counted_once_across_reopens() {
        let connection = decree_kafka::Connection::plain(["b:1"], "test");
        let lost = Counter::default();
        let source = KafkaProposalSource::new(Topic { connection, name: "t".into(), id: None }, lost.clone());
        for (next, low, count) in [(5, 3, 0), (5, 9, 4), (5, 9, 4), (5, 12, 7), (20, 12, 7), (20, 21, 8)] {
            source.count_deleted(next, low);
            assert_eq!(lost.get(), count, "{next} {low}");
        }
    }

    #[test]
    fn a_truncated_proposals_topic_is_detected() {
        let why = |found: Result<(), Error>| match found {
            Err(Error::Odd(why)) => why,
            other => panic!("{other:?}"),
        };
        assert_eq!(check_not_truncated("t", 100, 100), Ok(()));
        let short = why(check_not_truncated("t", 100, 60));
        assert!(short.contains("40 offsets more") && short.contains(" spec.ingest.topic"), "{short}");

        // The topic has grown again since the truncation, so only the checksum in the log reveals it.
        let mut topics = TopicProgress::default();
        for value in [vec![1], vec![0; 5 << 20]] {
            let Proposal { topic, offset, record } = proposal("t", found(value.clone(), 1)).unwrap();
            let payload = encode_ingested(&Ingested { number: topics.taken, topic, offset }, &record);
            assert!(topics.apply(1, kind(&payload).unwrap()));
            let expected = topics.last("t").unwrap();
            assert_eq!(check_unchanged("t", found(value, 1), expected), Ok(()));
            let other = why(check_unchanged("t", found(vec![2], 1), expected));
            assert!(other.contains("at offset 7"), "{other}");
        }
    }
}
