//! Reads the log for an export, and fails if it stalls.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::entry::Entry;
use decree_wire::position::Position;
use tokio::time::Instant;

use crate::backup::error::Error;
use crate::log::follower::Follower;
use crate::log::{self, Log, StoredEntry};

const READ_TIMEOUT: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the log may return nothing, although the entries are known to exist.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct ExportReader {
    log: Arc<dyn Log>,
    follower: Follower,
    stalled_since: Option<Instant>,
}

impl ExportReader {
    pub(super) async fn open(log: &Arc<dyn Log>, from: Position) -> Result<Self, Error> {
        let mut follower = Follower::new(from);
        follower.open(log.as_ref()).await.map_err(explain)?;
        Ok(Self { log: Arc::clone(log), follower, stalled_since: None })
    }

    /// The first position that has not been read.
    pub(super) fn position(&self) -> Position {
        self.follower.position()
    }

    /// The next entries, if any arrive soon. The log is known to reach `end`.
    pub(super) async fn read(&mut self, end: Position) -> Result<Vec<StoredEntry>, Error> {
        let from = self.follower.position();
        let batch = self.follower.next(&*self.log, READ_TIMEOUT).await.map_err(explain)?;
        if batch.next > from {
            self.stalled_since = None;
        } else if from < end && self.stalled_since.get_or_insert_with(Instant::now).elapsed() > STALL_TIMEOUT
        {
            return Err(Error::Unavailable(format!("the log returned nothing for {STALL_TIMEOUT:?}")));
        }
        Ok(batch.entries)
    }
}

/// Reads one entry at a time.
#[derive(Debug)]
pub(super) struct EntryReader {
    reader: ExportReader,
    batch: std::vec::IntoIter<StoredEntry>,
}

impl EntryReader {
    pub(super) async fn open(log: &Arc<dyn Log>, from: Position) -> Result<Self, Error> {
        Ok(Self { reader: ExportReader::open(log, from).await?, batch: Vec::new().into_iter() })
    }

    /// The next entry, or `None` at `end`, which the log is known to reach.
    pub(super) async fn next_before(&mut self, end: Position) -> Result<Option<Entry>, Error> {
        while self.batch.as_slice().is_empty() && self.reader.position() < end {
            self.batch = self.reader.read(end).await?.into_iter();
        }
        Ok(self.batch.next().map(|stored| stored.entry).filter(|entry| entry.position < end))
    }
}

/// Only a read reveals whether a position was trimmed.
pub(super) async fn is_readable(log: &dyn Log, from: Position) -> Result<bool, Error> {
    match async { log.read(from).await?.next(PROBE_TIMEOUT).await }.await {
        Ok(_) => Ok(true),
        Err(log::Error::Trimmed { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn explain(error: log::Error) -> Error {
    match error {
        log::Error::Trimmed { .. } => Error::Unavailable(
            "the log was trimmed during the export; export again, or set spec.snapshots.retain".into(),
        ),
        error => error.into(),
    }
}
