//! The traits for writing to the decisions topic.

use std::fmt;

use async_trait::async_trait;
use decree_wire::position::Position;

use super::Error;
use crate::backend::raft::leader::CommittedEntry;

/// A topic that the log is published to.
#[async_trait]
pub trait Decisions: Send + Sync + fmt::Debug {
    /// Becomes the topic's only writer. Once this returns, earlier writers MUST NOT be able to change what
    /// consumers read.
    ///
    /// MUST enforce its own timeout. While reading back a lot of data, it may time out on inactivity instead.
    async fn take_over(&self) -> Result<Box<dyn Writer>, Error>;
}

/// A writer that has taken over the topic. After an error it must be discarded, and the outcome of the failed
/// write is unknown.
#[async_trait]
pub trait Writer: Send {
    /// Returns the highest position that was on the topic at takeover, or `None` if it had no entries.
    fn last(&self) -> Option<Position>;

    /// Appends entries in order. They are durable when this returns.
    ///
    /// MUST fail if the topic's contents turn out to differ from what [`Writer::last`] reported. MUST enforce
    /// its own timeout.
    async fn write(&mut self, entries: &[CommittedEntry]) -> Result<(), Error>;
}
