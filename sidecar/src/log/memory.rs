//! An in-memory log with fault injection. It is the reference model for tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::entry::Entry;
use decree_wire::position::{Incarnation, Position};
use decree_wire::record::{self, Record};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::{Batch, EntryFingerprint, Error, Log, NewEntry, Reader, StoredEntry};
use crate::util::now_ms;

/// Maximum number of entries per batch.
const BATCH: usize = 500;

/// A [`Log`] held in process memory.
#[derive(Clone, Debug)]
pub struct MemoryLog {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    data: Mutex<LogData>,
    /// Incremented on every change to wake readers.
    changed: watch::Sender<u64>,
    unavailable: AtomicBool,
    /// Whether each entry is appended twice.
    duplicate_appends: AtomicBool,
}

#[derive(Debug, Default)]
struct LogData {
    epoch: u64,
    /// The position of the oldest retained record.
    base: u64,
    /// Each is decoded once, because the simulation reads it many times.
    records: Vec<(StoredEntry, Record)>,
    committed: Position,
    /// When set, only entries before this position are readable and the head is unavailable.
    isolated_end: Option<Position>,
    /// The number of upcoming appends whose acknowledgment is lost.
    acks_to_drop: usize,
}

impl LogData {
    fn head(&self) -> Position {
        Position(self.base + self.records.len() as u64)
    }

    fn check(&self, from: Position) -> Result<(), Error> {
        let earliest = Position(self.base);
        let end = self.head();
        if from < earliest {
            return Err(Error::Trimmed { asked: from, earliest });
        }
        if from > end {
            return Err(Error::LostEnd { asked: from, end });
        }
        Ok(())
    }

    fn batch(&self, from: Position) -> Batch {
        let skip = (from.0 - self.base) as usize;
        let limit = self.isolated_end.map_or(BATCH, |end| BATCH.min(end.0.saturating_sub(from.0) as usize));
        let entries: Vec<_> =
            self.records.iter().skip(skip).take(limit).map(|(stored, _)| stored.clone()).collect();
        let next = Position(from.0 + entries.len() as u64);
        Batch { entries, next, end: self.isolated_end.is_none().then(|| self.head()) }
    }
}

fn stored(position: Position, log_time: i64, record: &Record) -> StoredEntry {
    StoredEntry {
        entry: Entry { position, log_time, body: record::decode(record) },
        mark: EntryFingerprint::of(record, log_time, None),
    }
}

impl Default for MemoryLog {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryLog {
    /// Creates an empty log.
    pub fn new() -> Self {
        let inner = Inner {
            data: Mutex::new(LogData { epoch: 1, ..LogData::default() }),
            changed: watch::channel(0).0,
            unavailable: AtomicBool::new(false),
            duplicate_appends: AtomicBool::new(false),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Appends a raw record with the given log time, as an external producer would.
    pub fn append_record(&self, record: Record, log_time: i64) -> Position {
        let position = {
            let mut data = self.inner.data.lock();
            let position = data.head();
            data.records.push((stored(position, log_time, &record), record));
            position
        };
        self.inner.changed.send_modify(|count| *count += 1);
        position
    }

    /// Replaces the log with an empty one that has a new incarnation.
    pub fn recreate(&self) {
        {
            let mut data = self.inner.data.lock();
            *data = LogData { epoch: data.epoch + 1, ..LogData::default() };
        }
        self.inner.changed.send_modify(|count| *count += 1);
    }

    /// Truncates the log at `from`, like an unclean leader election. Returns the lost records and their log
    /// times.
    pub fn truncate(&self, from: Position) -> Vec<(i64, Record)> {
        let mut data = self.inner.data.lock();
        let keep = from.0.saturating_sub(data.base) as usize;
        let keep = keep.min(data.records.len());
        data.records.drain(keep..).map(|(stored, record)| (stored.entry.log_time, record)).collect()
    }

    /// Makes the log unreachable, or reachable again.
    pub fn set_unavailable(&self, unavailable: bool) {
        self.inner.unavailable.store(unavailable, Ordering::SeqCst);
        self.inner.changed.send_modify(|count| *count += 1);
    }

    /// Simulates a group member that has had no leader for a long time and holds only the entries before
    /// `end`. `None` ends the simulation.
    pub fn set_isolated(&self, end: Option<Position>) {
        self.inner.data.lock().isolated_end = end;
        self.inner.changed.send_modify(|count| *count += 1);
    }

    /// Loses the acknowledgments of the next `count` appends, like a backend that crashes after committing.
    pub fn drop_acks(&self, count: usize) {
        self.inner.data.lock().acks_to_drop = count;
    }

    /// Appends every later entry twice and returns the second position, like a Kafka producer that retries
    /// after a lost acknowledgment.
    pub fn duplicate_appends(&self) {
        self.inner.duplicate_appends.store(true, Ordering::SeqCst);
    }

    /// Returns the position that a reader last committed.
    pub fn committed(&self) -> Position {
        self.inner.data.lock().committed
    }

    fn lock_if_available(&self) -> Result<MutexGuard<'_, LogData>, Error> {
        if self.inner.unavailable.load(Ordering::SeqCst) {
            return Err(Error::Unreachable("simulated outage".into()));
        }
        Ok(self.inner.data.lock())
    }
}

#[async_trait]
impl Log for MemoryLog {
    async fn append(&self, entry: &NewEntry) -> Result<Position, Error> {
        let record = entry.record()?;
        drop(self.lock_if_available()?);
        let now = now_ms();
        if self.inner.duplicate_appends.load(Ordering::SeqCst) {
            self.append_record(record.clone(), now);
        }
        let position = self.append_record(record, now);
        let mut data = self.inner.data.lock();
        if data.acks_to_drop > 0 {
            data.acks_to_drop -= 1;
            return Err(Error::Unknown("simulated loss of the acknowledgment".into()));
        }
        Ok(position)
    }

    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error> {
        let epoch = {
            let data = self.lock_if_available()?;
            data.check(from)?;
            data.epoch
        };
        let changed = self.inner.changed.subscribe();
        Ok(Box::new(MemoryReader { log: self.clone(), epoch, next: from, changed }))
    }

    async fn earliest(&self) -> Result<Position, Error> {
        Ok(Position(self.lock_if_available()?.base))
    }

    async fn head(&self) -> Result<Position, Error> {
        let data = self.lock_if_available()?;
        match data.isolated_end {
            Some(_) => Err(Error::Unreachable("simulated isolation".into())),
            None => Ok(data.head()),
        }
    }

    fn own_end(&self) -> Option<Position> {
        self.inner.data.lock().isolated_end
    }

    async fn incarnation(&self) -> Result<Incarnation, Error> {
        Ok(Incarnation(format!("memory-{}", self.lock_if_available()?.epoch)))
    }

    async fn trim(&self, before: Position) -> Result<(), Error> {
        let mut data = self.lock_if_available()?;
        if before > data.head() {
            return Err(Error::Invalid(format!("position {before} is past the end of the log")));
        }
        let drop = before.0.saturating_sub(data.base) as usize;
        data.records.drain(..drop);
        data.base += drop as u64;
        Ok(())
    }
}

struct MemoryReader {
    log: MemoryLog,
    epoch: u64,
    next: Position,
    changed: watch::Receiver<u64>,
}

impl MemoryReader {
    fn batch(&mut self) -> Result<Batch, Error> {
        self.changed.mark_unchanged();
        let data = self.log.lock_if_available()?;
        if data.epoch != self.epoch {
            return Err(Error::Replaced(format!("memory-{} is now memory-{}", self.epoch, data.epoch)));
        }
        data.check(self.next)?;
        let batch = data.batch(self.next);
        drop(data);
        self.next = batch.next;
        Ok(batch)
    }
}

#[async_trait]
impl Reader for MemoryReader {
    async fn next(&mut self, wait: Duration) -> Result<Batch, Error> {
        let batch = self.batch()?;
        if !batch.entries.is_empty() {
            return Ok(batch);
        }
        // A timeout yields an empty batch. The sender cannot be dropped, because this reader keeps the log
        // alive.
        let _ = tokio::time::timeout(wait, self.changed.changed()).await;
        self.batch()
    }

    async fn commit(&mut self, next: Position) -> Result<(), Error> {
        self.log.lock_if_available()?.committed = next;
        Ok(())
    }
}
