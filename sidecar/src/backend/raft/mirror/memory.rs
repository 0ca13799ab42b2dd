//! In-memory proposals and decisions topics. They are the reference model for tests.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::position::Position;
use decree_wire::record::Record;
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
    #[must_use]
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
        let come = timeout(wait, self.records.wait_for(|records| records.len() > next)).await;
        let Ok(Ok(records)) = come else { return Ok(Vec::new()) };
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
    away: bool,
    /// If set to `n`, every `n`th write fails with an unknown outcome.
    shaky: Option<u64>,
    writes: u64,
}

impl MemoryDecisions {
    /// Creates a topic on which one in `every` writes fails. Every second failed write still takes effect.
    #[must_use]
    pub fn shaky(every: u64) -> Self {
        Self(Arc::new(Mutex::new(TopicData { shaky: Some(every), ..TopicData::default() })))
    }

    /// Makes the topic unavailable, or available again.
    pub fn away(&self, away: bool) {
        self.held().away = away;
    }

    /// Returns all published entries.
    #[must_use]
    pub fn entries(&self) -> Vec<CommittedEntry> {
        self.held().entries.clone()
    }

    fn held(&self) -> MutexGuard<'_, TopicData> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn unavailable() -> Error {
    Error::Away("the in-memory topic is unavailable".into())
}

#[async_trait]
impl Decisions for MemoryDecisions {
    async fn take_over(&self) -> Result<Box<dyn Writer>, Error> {
        let mut held = self.held();
        if held.away {
            return Err(unavailable());
        }
        held.epoch += 1;
        let last = held.entries.last().map(|entry| entry.position);
        Ok(Box::new(MemoryWriter { topic: self.clone(), epoch: held.epoch, last }))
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
        let mut held = self.topic.held();
        if held.epoch != self.epoch {
            return Err(Error::Fenced("another writer has taken over".into()));
        }
        if held.away {
            return Err(unavailable());
        }
        held.writes += 1;
        let writes = held.writes;
        let fails = held.shaky.is_some_and(|every| writes.is_multiple_of(every));
        if !fails || (writes / held.shaky.unwrap_or(1)).is_multiple_of(2) {
            held.entries.extend(entries.iter().cloned());
        }
        if fails { Err(Error::Away("simulated write with an unknown outcome".into())) } else { Ok(()) }
    }
}
