//! Reads the log for an export, and fails if it stalls.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::Instant;

use crate::backup::error::Error;
use crate::log::{self, Log, Reader, StoredEntry};

const READ_TIMEOUT: Duration = Duration::from_millis(200);
/// How long the log may return nothing, although the entries are known to exist.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct ExportReader {
    reader: Box<dyn Reader>,
    /// The first position that has not been read.
    pub(super) next: Position,
    stalled_since: Option<Instant>,
}

impl ExportReader {
    pub(super) async fn open(log: &dyn Log, from: Position) -> Result<Self, Error> {
        Ok(Self { reader: log.read(from).await.map_err(explain)?, next: from, stalled_since: None })
    }

    /// The next entries, if any arrive soon. The log is known to reach `end`.
    pub(super) async fn read(&mut self, end: Position) -> Result<Vec<StoredEntry>, Error> {
        let batch = self.reader.next(READ_TIMEOUT).await.map_err(explain)?;
        if batch.next > self.next {
            self.next = batch.next;
            self.stalled_since = None;
        } else if self.next < end
            && self.stalled_since.get_or_insert_with(Instant::now).elapsed() > STALL_TIMEOUT
        {
            return Err(Error::Unavailable(format!("the log returned nothing for {STALL_TIMEOUT:?}")));
        }
        Ok(batch.entries)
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
