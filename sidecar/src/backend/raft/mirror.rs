//! Connects a Raft group to Kafka: the leader ingests proposals from one topic and publishes every entry to
//! another.
//!
//! ```text
//!   proposals topic ─▶ ingest ─▶ leader: append … commit ─▶ publish ─▶ decisions topic
//! ```
//!
//! Raft alone determines the order. Each direction has a trait, in [`proposals`] and [`decisions`], and its own
//! task.

pub mod cursors;
pub mod decisions;
pub mod ingest;
#[cfg(feature = "kafka")]
pub mod kafka;
pub mod memory;
pub mod proposals;
pub mod publish;
pub mod status;

use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

/// Why a topic cannot be read or written. Every error is retried, because a configuration change or an
/// administrator may fix it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The brokers are unavailable or rejected the request.
    #[error("{0}")]
    Away(String),
    /// Another writer has taken over.
    #[error("{0}")]
    Fenced(String),
    /// The topic does not exist or was recreated.
    #[error("{0}")]
    Missing(String),
    /// The topic's contents are inconsistent with what the group has read or written.
    #[error("{0}")]
    Odd(String),
}

/// Exponential backoff between retries.
#[derive(Debug)]
struct RetryBackoff(ExponentialBackoff);

const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(3);

impl RetryBackoff {
    fn new() -> Self {
        let builder = ExponentialBuilder::new().with_min_delay(MIN_BACKOFF).with_max_delay(MAX_BACKOFF);
        Self(builder.without_max_times().build())
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.0.next().unwrap_or(MAX_BACKOFF)).await;
    }
}
