//! Reads an offset range of a topic, with an inactivity timeout.

use std::time::Duration;

use decree_kafka::{Reader, ReaderSettings, Record};
use tokio::time::Instant;

use super::{Topic, from_kafka_error};
use crate::backend::raft::mirror::Error;

/// How long the reader may make no progress before it fails.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// Size limits of one fetch.
const RECORDS: usize = 1000;
const BYTES: usize = 1 << 20;

/// A reader for a range of offsets.
pub(super) struct RangeReader {
    reader: Reader,
    topic: String,
    end: i64,
}

impl RangeReader {
    /// Opens a reader that starts at `from` and reads at least up to `end`.
    pub(super) fn open(Topic { connection, name, .. }: &Topic, from: i64, end: i64) -> Result<Self, Error> {
        let reader = Reader::open(connection, ReaderSettings::new(name, from, &connection.client_id));
        Ok(Self { reader: reader.map_err(from_kafka_error)?, topic: name.clone(), end })
    }

    /// Returns the next records, or `None` at the end. Fails on the inactivity timeout, after which it can be
    /// called again.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Record>>, Error> {
        let mut at = self.position();
        let mut deadline = Instant::now() + IDLE_TIMEOUT;
        while self.position() < self.end {
            match self.reader.next(RECORDS, BYTES, Duration::from_secs(1)).await {
                Ok(fetched) if !fetched.records.is_empty() => return Ok(Some(fetched.records)),
                // Only transaction markers or aborted records, or an outage that the client recovers from by
                // itself.
                Ok(_) | Err(decree_kafka::Error::Unreachable { .. }) => {}
                Err(error) => return Err(from_kafka_error(error)),
            }
            if self.position() > at {
                at = self.position();
                deadline = Instant::now() + IDLE_TIMEOUT;
            } else if Instant::now() >= deadline {
                let Self { topic, end, .. } = self;
                let why = format!("reading topic {topic} stalled at offset {at} of {end}");
                return Err(Error::Away(why));
            }
        }
        Ok(None)
    }

    /// Returns the next offset to read.
    pub(super) fn position(&self) -> i64 {
        self.reader.position()
    }
}
