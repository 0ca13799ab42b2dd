//! The step of a proposal that may change the command, after it is admitted and before it is appended.

use async_trait::async_trait;
use decree_wire::command::Command;

use super::error::Error;

/// Adds values to a command. It is not called for a retry whose original this agent knows, or beyond the quota.
#[async_trait]
pub(crate) trait Enrich: Send {
    type Error: Send;

    /// Must end in bounded time, and keep the payload within the proposal's limit.
    async fn enrich(&mut self, command: &mut Command) -> Result<(), Self::Error>;
}

/// Why a proposal that may be enriched failed.
#[derive(Debug)]
pub(crate) enum Failure<E> {
    Proposal(Error),
    /// Nothing was appended.
    Enrichment(E),
}

impl<E> From<Error> for Failure<E> {
    fn from(error: Error) -> Self {
        Self::Proposal(error)
    }
}
