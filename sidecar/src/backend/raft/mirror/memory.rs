//! In-memory proposals and decisions topics. They are the reference model for tests.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::position::Position;
use decree_wire::record::Record;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Error;
use super::decisions::{Decisions, Writer};
use super::proposals::{Proposal, ProposalReader, ProposalSource};
use crate::backend::raft::leader::CommittedEntry;
use crate::backend::raft::mirror::cursors::TopicProgress;

/// Maximum number of records per read.
const BATCH: usize = 7;
const ID: &str = "memory";

/// A handle to an in-memory proposals topic.
#[derive(Clone, Debug)]
pub struct MemoryProposalSource(Arc<watch::Sender<Vec<Record>>>);

impl Default for MemoryProposalSource {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(Vec::new())))
    }
}

impl MemoryProposalSource {
    /// Appends a record and returns its offset.
    pub fn append(&self, record: Record) -> u64 {
        self.0.send_modify(|records| records.push(record));
        self.count() - 1
    }

    /// Returns the number of records.
    pub fn count(&self) -> u64 {
        self.0.borrow().len() as u64
    }
}

#[async_trait]
impl ProposalSource for MemoryProposalSource {
    async fn open(&self, topics: &TopicProgress) -> Result<Box<dyn ProposalReader>, Error> {
        let next = topics.next(ID).unwrap_or_default();
        Ok(Box::new(MemoryProposals { records: self.0.subscribe(), next }))
    }
}

#[derive(Debug)]
struct MemoryProposals {
    records: watch::Receiver<Vec<Record>>,
    next: u64,
}

#[async_trait]
impl ProposalReader for MemoryProposals {
    async fn next(&mut self, wait: Duration) -> Result<Vec<Proposal>, Error> {
        let next = usize::try_from(self.next).unwrap_or(usize::MAX);
        let arrived = timeout(wait, self.records.wait_for(|records| records.len() > next)).await;
        let Ok(Ok(records)) = arrived else { return Ok(Vec::new()) };
        let found: Vec<_> = (self.next..)
            .zip(records.iter().skip(next).take(BATCH))
            .map(|(offset, record)| Proposal { topic: ID.to_owned(), offset, record: record.clone() })
            .collect();
        drop(records);
        self.next += found.len() as u64;
        Ok(found)
    }
}

/// A handle to an in-memory decisions topic.
#[derive(Clone, Debug, Default)]
pub struct MemoryDecisions(Arc<Mutex<TopicData>>);

#[derive(Debug, Default)]
struct TopicData {
    epoch: u64,
    entries: Vec<CommittedEntry>,
    unavailable: bool,
    /// If set to `n`, every `n`th write fails with an unknown outcome.
    fail_every: Option<u64>,
    writes: u64,
}

impl MemoryDecisions {
    /// Creates a topic on which one in `every` writes fails. Every second failed write still takes effect.
    pub fn flaky(every: u64) -> Self {
        Self(Arc::new(Mutex::new(TopicData { fail_every: Some(every), ..TopicData::default() })))
    }

    /// Makes the topic unavailable, or available again.
    pub fn set_unavailable(&self, is_unavailable: bool) {
        self.0.lock().unavailable = is_unavailable;
    }

    /// Returns all published entries.
    pub fn entries(&self) -> Vec<CommittedEntry> {
        self.0.lock().entries.clone()
    }
}

fn unavailable() -> Error {
    Error::Away("the in-memory topic is unavailable".into())
}

#[async_trait]
impl Decisions for MemoryDecisions {
    async fn take_over(&self) -> Result<Box<dyn Writer>, Error> {
        let mut data = self.0.lock();
        if data.unavailable {
            return Err(unavailable());
        }
        data.epoch += 1;
        let last = data.entries.last().map(|entry| entry.position);
        Ok(Box::new(MemoryWriter { topic: self.clone(), epoch: data.epoch, last }))
    }
}

#[derive(Debug)]
struct MemoryWriter {
    topic: MemoryDecisions,
    epoch: u64,
    last: Option<Position>,
}

#[async_trait]
impl Writer for MemoryWriter {
    fn last(&self) -> Option<Position> {
        self.last
    }

    async fn write(&mut self, entries: &[CommittedEntry]) -> Result<(), Error> {
        // Simulate transaction latency, so that entries accumulate into batches.
        tokio::time::sleep(Duration::from_millis(5)).await;
        let mut data = self.topic.0.lock();
        if data.epoch != self.epoch {
            return Err(Error::Fenced("another writer has taken over".into()));
        }
        if data.unavailable {
            return Err(unavailable());
        }
        data.writes += 1;
        let writes = data.writes;
        let fails = data.fail_every.is_some_and(|every| writes.is_multiple_of(every));
        if !fails || (writes / data.fail_every.unwrap_or(1)).is_multiple_of(2) {
            data.entries.extend(entries.iter().cloned());
        }
        if fails { Err(Error::Away("simulated write with an unknown outcome".into())) } else { Ok(()) }
    }
}
