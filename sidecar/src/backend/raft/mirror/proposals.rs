//! The traits for reading the proposals topic.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::record::Record;

use super::Error;
use crate::backend::raft::mirror::cursors::TopicProgress;

/// A topic that external producers write proposals to.
#[async_trait]
pub trait ProposalSource: Send + Sync + fmt::Debug {
    /// Opens a reader at the resume point in `topics`, or at the oldest record if nothing was ingested from
    /// this topic.
    ///
    /// MUST fail if it detects that the topic was truncated, because a truncated topic reuses offsets. MUST
    /// enforce its own timeout.
    async fn open(&self, topics: &TopicProgress) -> Result<Box<dyn ProposalReader>, Error>;
}

/// Reads a proposals topic in order.
#[async_trait]
pub trait ProposalReader: Send {
    /// Returns the next proposals, or none if nothing arrives within `wait`.
    ///
    /// MUST return every committed record exactly once and in order, and no others. Records deleted before
    /// they were read are skipped and logged. MUST be cancel safe.
    async fn next(&mut self, wait: Duration) -> Result<Vec<Proposal>, Error>;
}

/// A record from the proposals topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// The topic ID.
    pub topic: String,
    /// The record's offset.
    pub offset: u64,
    /// The record's content.
    pub record: Record,
}
