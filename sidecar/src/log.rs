//! The [`Log`] trait that every backend implements.
//!
//! Ordering is separate from applying: writers append and readers read, each at its own pace.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use decree_wire::ancestor::Ancestor;
use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::entry::Entry;
use decree_wire::heartbeat::reason;
use decree_wire::position::{Incarnation, Position};
use decree_wire::record::{self, Record};

use crate::util::sha256::Sha256;

pub mod conformance;
pub mod failures;
pub(crate) mod follower;
pub mod memory;
pub(crate) mod shifted;
pub mod switch;

/// One engine's totally ordered log.
///
/// - Positions MUST increase with every append and MUST NOT be reused within an incarnation. They MAY have
///   gaps.
/// - Every reader MUST see an appended entry at the position that `append` returned. The entry MUST NOT
///   change or move.
/// - Every call MUST enforce its own timeout, and fail with [`Error::Unreachable`] if no other error applies.
/// - Calls MAY run concurrently and MUST be cancel safe. A canceled append may still have been committed.
#[async_trait]
pub trait Log: Send + Sync + fmt::Debug {
    /// Appends an entry and returns its position.
    ///
    /// MUST NOT return a position before the entry is durable. After [`Error::Unknown`] the entry may have
    /// been committed. After any other error it MUST NOT be committed, now or later.
    ///
    /// The entry MAY appear more than once if the backend's acknowledgment was lost. Duplicates share one
    /// identity, and any of their positions may be returned.
    async fn append(&self, entry: &NewEntry) -> Result<Position, Error>;

    /// Opens a reader at `from`, which may be the head.
    ///
    /// A position that was trimmed or is past the end of the log MUST fail here or on the first
    /// [`Reader::next`]. A reader MUST NOT silently resume from another position.
    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error>;

    /// Returns the position of the oldest retained entry, or the head if the log is empty.
    async fn earliest(&self) -> Result<Position, Error>;

    /// Returns the position from which the subscriptions' records are retained. Only an imported log has some
    /// before [`Log::earliest`].
    async fn earliest_event(&self) -> Result<Position, Error> {
        self.earliest().await
    }

    /// Returns the next position according to the backend. Everything appended before the call MUST be below
    /// it.
    async fn head(&self) -> Result<Position, Error>;

    /// Like [`Log::head`], for every read of a client. It MUST be cheap, and SHOULD also be current if the server that
    /// answers has just been replaced.
    async fn confirmed_head(&self) -> Result<Position, Error> {
        self.head().await
    }

    /// Returns a read barrier: a position above every entry that any writer committed before the call, even
    /// if this handle has not seen the entry yet.
    ///
    /// Returns `None` if the backend cannot provide one. The caller must then append a barrier entry.
    async fn barrier(&self) -> Result<Option<Position>, Error> {
        Ok(None)
    }

    /// Returns the end of the locally stored, committed entries, for use while the head is unavailable.
    ///
    /// Returns `Some` only after the head has been unavailable for clearly longer than a normal failover. The
    /// reader may then proceed with the local entries. Everything before this position MUST be readable
    /// without any other node.
    fn own_end(&self) -> Option<Position> {
        None
    }

    /// Returns the ID of the log's current epoch. It MUST change when the log is deleted and recreated.
    async fn incarnation(&self) -> Result<Incarnation, Error>;

    /// Returns the earlier epochs that this log continues, oldest first. Their entries keep their original
    /// positions, up to the point where this epoch forked.
    async fn ancestors(&self) -> Result<Vec<Ancestor>, Error> {
        Ok(Vec::new())
    }

    /// Deletes all entries before a position. The remaining entries keep their positions.
    async fn trim(&self, before: Position) -> Result<(), Error>;
}

/// Reads a log in order.
#[async_trait]
pub trait Reader: Send {
    /// Returns the next entries, or an empty batch if none arrive within `wait`.
    ///
    /// MUST return every entry exactly once and in order. MUST be cancel safe: the next call returns what the
    /// canceled call would have.
    async fn next(&mut self, wait: Duration) -> Result<Batch, Error>;

    /// Reports the caller's progress to the backend. This is for monitoring only and has no effect on
    /// reading.
    async fn commit(&mut self, next: Position) -> Result<(), Error>;
}

/// Consecutive entries of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The entries, in log order.
    pub entries: Vec<StoredEntry>,
    /// The position to read next. There are no entries between the last one in the batch and this position.
    pub next: Position,
    /// The end of the log, if the backend has reported it yet. The reader has caught up when `next >= end`.
    pub end: Option<Position>,
}

/// An entry read from the log, with its fingerprint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredEntry {
    /// The decoded entry.
    pub entry: Entry,
    /// The fingerprint that identifies the entry when it is read again.
    pub mark: EntryFingerprint,
}

/// A fingerprint that distinguishes an entry from a different entry at the same position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct EntryFingerprint {
    /// SHA-256 over the log time and the record.
    pub hash: [u8; 32],
    /// The epoch of the leader that appended the entry, if the backend reports one.
    pub leader_epoch: Option<i32>,
}

impl EntryFingerprint {
    /// Computes the fingerprint of a record.
    pub fn of(record: &Record, log_time: i64, leader_epoch: Option<i32>) -> Self {
        Self::of_parts(record.value.as_deref(), &record.headers, log_time, leader_epoch)
    }

    pub(crate) fn of_parts(
        value: Option<&[u8]>,
        headers: &[(impl AsRef<str>, Option<Bytes>)],
        log_time: i64,
        leader_epoch: Option<i32>,
    ) -> Self {
        // The length prefix keeps field boundaries unambiguous, and distinguishes absent from empty.
        let length = |bytes: Option<&[u8]>| bytes.map_or(u64::MAX, |bytes| bytes.len() as u64).to_be_bytes();
        // The headers' fields are short, so one update for all of them is cheaper.
        let mut fields = Vec::with_capacity(64 * headers.len());
        for (header, value) in headers {
            for field in [Some(header.as_ref().as_bytes()), value.as_deref()] {
                fields.extend_from_slice(&length(field));
                fields.extend_from_slice(field.unwrap_or_default());
            }
        }
        let time = log_time.to_be_bytes();
        let hash =
            Sha256::of(&[&length(Some(&time)), &time, &length(value), value.unwrap_or_default(), &fields]);
        Self { hash, leader_epoch }
    }
}

/// An entry to append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NewEntry {
    /// A command to apply to the application.
    Command(Command),
    /// A control entry, which the sidecars handle themselves.
    Control(Control),
}

impl NewEntry {
    /// Encodes the entry as a wire record.
    ///
    /// # Errors
    /// Fails if a control entry cannot be encoded or a command exceeds the record limits.
    pub fn record(&self) -> Result<Record, Error> {
        match self {
            Self::Command(command) => {
                let record = record::encode_command(command);
                // Every reader would treat an oversized record as void.
                record::check_limits(&record).map_err(Error::TooLarge)?;
                Ok(record)
            }
            Self::Control(control) => {
                record::encode_control(control).map_err(|error| Error::Invalid(error.to_string()))
            }
        }
    }
}

/// An error from a log operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The backend is unavailable. The operation had no effect.
    #[error("the log is unreachable: {0}")]
    Unreachable(String),
    /// The append may or may not have been committed.
    #[error("the entry may or may not have been committed: {0}")]
    Unknown(String),
    /// The append queue is full.
    #[error("the append queue is full")]
    Full,
    /// The entry exceeds the log's size limit.
    #[error("the entry is too large for the log: {0}")]
    TooLarge(String),
    /// The position was trimmed.
    #[error("position {asked} was trimmed; the log starts at {earliest}")]
    Trimmed {
        /// The requested position.
        asked: Position,
        /// The oldest retained position.
        earliest: Position,
    },
    /// The position is past the end of the log, so the log lost entries or was replaced.
    #[error("position {asked} is past the end of the log ({end})")]
    LostEnd {
        /// The requested position.
        asked: Position,
        /// The end of the log.
        end: Position,
    },
    /// The log was deleted and recreated while in use.
    #[error("the log was replaced: {0}")]
    Replaced(String),
    /// The log does not exist.
    #[error("the log does not exist: {0}")]
    Missing(String),
    /// The request is invalid, or the log is unusable.
    #[error("the log rejected the request: {0}")]
    Invalid(String),
}

/// Starts the text of an [`Error::Missing`] that only means that the engine's import is not complete.
const IMPORT_PENDING: &str = "its import is not complete. ";

impl Error {
    /// The error of a log whose import is not complete. `message` says what it waits for.
    pub(crate) fn import_pending(message: &str) -> Self {
        Self::Missing(format!("{IMPORT_PENDING}{message}"))
    }

    /// The message of [`Self::import_pending`].
    pub(crate) fn import_message(&self) -> Option<&str> {
        if let Self::Missing(text) = self { text.strip_prefix(IMPORT_PENDING) } else { None }
    }

    /// Whether retrying the same call can succeed.
    pub(crate) fn retryable(&self) -> bool {
        match self {
            Self::Unreachable(_) | Self::Unknown(_) | Self::Full | Self::Missing(_) => true,
            Self::TooLarge(_)
            | Self::Trimmed { .. }
            | Self::LostEnd { .. }
            | Self::Replaced(_)
            | Self::Invalid(_) => false,
        }
    }

    /// Returns the CamelCase reason used in metrics and status.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "LogUnreachable",
            Self::Unknown(_) => "AppendUnknown",
            Self::Full => "QueueFull",
            Self::TooLarge(_) => "TooLarge",
            Self::Trimmed { .. } => "LogTrimmed",
            Self::LostEnd { .. } | Self::Replaced(_) => "LogReplaced",
            Self::Missing(_) if self.import_message().is_some() => reason::IMPORT_PENDING,
            Self::Missing(_) => "LogMissing",
            Self::Invalid(_) => "LogRefused",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checkpoints store this hash. If the test fails, keep the old value.
    #[test]
    fn an_entry_keeps_its_released_fingerprint() {
        let headers = vec![("a".into(), Some("1".into())), ("b".into(), None)];
        let mark = EntryFingerprint::of(&Record { value: Some("value".into()), headers }, 7, None);
        assert_eq!(
            hex::encode(mark.hash),
            "3fae72202e5c0f260a2d41ebf177a25ecca99b4aa63819c51ebc4e783c391cde"
        );
    }
}
