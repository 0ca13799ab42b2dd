//! An in-memory log with fault injection. It is the reference model for tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use decree_wire::entry::Entry;
use decree_wire::position::{Incarnation, Position};
use decree_wire::record::{self, Record};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;

use super::{Batch, EntryFingerprint, Error, Log, NewEntry, Reader, StoredEntry};

/// Maximum number of entries per batch.
const BATCH: usize = 500;

/// A [`Log`] held in process memory.
#[derive(Clone, Debug)]
pub struct MemoryLog {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    held: Mutex<LogData>,
    /// Incremented on every change to wake readers.
    changed: watch::Sender<u64>,
    away: AtomicBool,
    /// Whether each entry is appended twice.
    twice: AtomicBool,
}

#[derive(Debug, Default)]
struct LogData {
    life: u64,
    /// The position of the oldest retained record.
    base: u64,
    records: Vec<(i64, Record)>,
    committed: Position,
    /// When set, only entries before this position are readable and the head is unavailable.
    alone: Option<Position>,
    /// The number of upcoming appends whose acknowledgment is lost.
    unanswered: usize,
}

impl LogData {
    fn head(&self) -> Position {
        Position(self.base + self.records.len() as u64)
    }

    fn check(&self, from: Position) -> Result<(), Error> {
        let (earliest, end) = (Position(self.base), self.head());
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
        let most = self.alone.map_or(BATCH, |end| BATCH.min(end.0.saturating_sub(from.0) as usize));
        let entries: Vec<_> =
            self.records.iter().zip(self.base..).skip(skip).take(most).map(stored).collect();
        let next = Position(from.0 + entries.len() as u64);
        Batch { entries, next, end: self.alone.is_none().then(|| self.head()) }
    }
}

fn stored(((log_time, record), position): (&(i64, Record), u64)) -> StoredEntry {
    StoredEntry {
        entry: Entry { position: Position(position), log_time: *log_time, body: record::decode(record) },
        mark: EntryFingerprint::of(record, *log_time, None),
    }
}

impl Default for MemoryLog {
    fn default() -> Self {
        Self::new()
    }
}

impl MemoryLog {
    /// Creates an empty log.
    #[must_use]
    pub fn new() -> Self {
        let inner = Inner {
            held: Mutex::new(LogData { life: 1, ..LogData::default() }),
            changed: watch::channel(0).0,
            away: AtomicBool::new(false),
            twice: AtomicBool::new(false),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Appends a raw record with the given log time, as an external producer would.
    pub fn append_record(&self, record: Record, log_time: i64) -> Position {
        let position = {
            let mut held = self.inner.held.lock();
            held.records.push((log_time, record));
            Position(held.head().0 - 1)
        };
        self.inner.changed.send_modify(|count| *count += 1);
        position
    }

    /// Replaces the log with an empty one that has a new incarnation.
    pub fn recreate(&self) {
        {
            let mut held = self.inner.held.lock();
            *held = LogData { life: held.life + 1, ..LogData::default() };
        }
        self.inner.changed.send_modify(|count| *count += 1);
    }

    /// Truncates the log at `from`, like an unclean leader election. Returns the lost records and their log
    /// times.
    pub fn lose_end(&self, from: Position) -> Vec<(i64, Record)> {
        let mut held = self.inner.held.lock();
        let keep = from.0.saturating_sub(held.base) as usize;
        let keep = keep.min(held.records.len());
        held.records.split_off(keep)
    }

    /// Makes the log unreachable, or reachable again.
    pub fn set_away(&self, away: bool) {
        self.inner.away.store(away, Ordering::SeqCst);
        self.inner.changed.send_modify(|count| *count += 1);
    }

    /// Simulates a group member that has had no leader for a long time and holds only the entries before
    /// `end`. `None` ends the simulation.
    pub fn set_alone(&self, end: Option<Position>) {
        self.inner.held.lock().alone = end;
        self.inner.changed.send_modify(|count| *count += 1);
    }

    /// Loses the acknowledgments of the next `count` appends, like a backend that crashes after committing.
    pub fn lose_answers(&self, count: usize) {
        self.inner.held.lock().unanswered = count;
    }

    /// Appends every later entry twice and returns the second position, like a Kafka producer that retries
    /// after a lost acknowledgment.
    pub fn order_twice(&self) {
        self.inner.twice.store(true, Ordering::SeqCst);
    }

    /// Returns the position that a reader last committed.
    #[must_use]
    pub fn committed(&self) -> Position {
        self.inner.held.lock().committed
    }

    fn reach(&self) -> Result<MutexGuard<'_, LogData>, Error> {
        if self.inner.away.load(Ordering::SeqCst) {
            return Err(Error::Unreachable("simulated outage".into()));
        }
        Ok(self.inner.held.lock())
    }
}

#[async_trait]
impl Log for MemoryLog {
    async fn append(&self, entry: &NewEntry) -> Result<Position, Error> {
        let record = entry.record()?;
        drop(self.reach()?);
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let now = i64::try_from(now).unwrap_or(i64::MAX);
        if self.inner.twice.load(Ordering::SeqCst) {
            self.append_record(record.clone(), now);
        }
        let position = self.append_record(record, now);
        let mut held = self.inner.held.lock();
        if held.unanswered > 0 {
            held.unanswered -= 1;
            return Err(Error::Unknown("simulated loss of the acknowledgment".into()));
        }
        Ok(position)
    }

    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error> {
        let life = {
            let held = self.reach()?;
            held.check(from)?;
            held.life
        };
        let changed = self.inner.changed.subscribe();
        Ok(Box::new(MemoryReader { log: self.clone(), life, next: from, changed }))
    }

    async fn earliest(&self) -> Result<Position, Error> {
        Ok(Position(self.reach()?.base))
    }

    async fn head(&self) -> Result<Position, Error> {
        let held = self.reach()?;
        match held.alone {
            Some(_) => Err(Error::Unreachable("simulated isolation".into())),
            None => Ok(held.head()),
        }
    }

    fn own_end(&self) -> Option<Position> {
        self.inner.held.lock().alone
    }

    async fn incarnation(&self) -> Result<Incarnation, Error> {
        Ok(Incarnation(format!("memory-{}", self.reach()?.life)))
    }

    async fn trim(&self, before: Position) -> Result<(), Error> {
        let mut held = self.reach()?;
        if before > held.head() {
            return Err(Error::Invalid(format!("position {before} is past the end of the log")));
        }
        let drop = before.0.saturating_sub(held.base) as usize;
        held.records.drain(..drop);
        held.base += drop as u64;
        Ok(())
    }
}

#[derive(Debug)]
struct MemoryReader {
    log: MemoryLog,
    life: u64,
    next: Position,
    changed: watch::Receiver<u64>,
}

impl MemoryReader {
    fn batch(&mut self) -> Result<Batch, Error> {
        self.changed.mark_unchanged();
        let held = self.log.reach()?;
        if held.life != self.life {
            return Err(Error::Replaced(format!("memory-{} is now memory-{}", self.life, held.life)));
        }
        held.check(self.next)?;
        let batch = held.batch(self.next);
        drop(held);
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
        self.log.reach()?.committed = next;
        Ok(())
    }
}
