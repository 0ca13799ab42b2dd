//! Follows a log from a position, across failures of its reader.

use std::time::Duration;

use decree_wire::position::Position;

use super::{Batch, Error, Log, Reader};

/// A position in a log, and a reader that is opened there when it is needed.
///
/// It returns every entry once and in order. A failed read closes the reader, and the next read opens a new one at the
/// same position. The follower never sleeps, retries or skips entries: the caller decides what to do after an error.
///
/// Every call must pass the same log. A new reader does not notice that the log was recreated, so a caller that
/// depends on the incarnation must check it after [`Self::open`].
#[derive(Default)]
pub(crate) struct Follower {
    position: Position,
    reader: Option<Box<dyn Reader>>,
}

impl std::fmt::Debug for Follower {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Follower").finish_non_exhaustive()
    }
}

impl Follower {
    /// Starts at `from`, without contacting the log.
    pub(crate) fn new(from: Position) -> Self {
        Self { position: from, reader: None }
    }

    /// The first position that has not been read. It never decreases.
    pub(crate) fn position(&self) -> Position {
        self.position
    }

    pub(crate) fn is_open(&self) -> bool {
        self.reader.is_some()
    }

    /// Opens the reader ahead of the next read, unless it is open. Cancel safe.
    pub(crate) async fn open(&mut self, log: &dyn Log) -> Result<(), Error> {
        self.reader(log).await?;
        Ok(())
    }

    /// Releases the reader and keeps the position.
    pub(crate) fn close(&mut self) {
        self.reader = None;
    }

    /// Returns the next entries, or an empty batch if none arrive within `wait`. The time to open a reader does not
    /// count toward `wait`. Cancel safe.
    ///
    /// # Errors
    /// Returns the log's error and keeps the position. If that position was trimmed, every read fails with
    /// [`Error::Trimmed`], which says where a new follower can start.
    pub(crate) async fn next(&mut self, log: &dyn Log, wait: Duration) -> Result<Batch, Error> {
        let reader = self.reader(log).await?;
        let result = reader.next(wait).await;
        match &result {
            Ok(batch) => self.position = self.position.max(batch.next),
            Err(_) => self.close(),
        }
        result
    }

    async fn reader(&mut self, log: &dyn Log) -> Result<&mut Box<dyn Reader>, Error> {
        let reader = match self.reader.take() {
            Some(reader) => reader,
            None => log.read(self.position).await?,
        };
        Ok(self.reader.insert(reader))
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::command::Command;
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::log::NewEntry;
    use crate::log::memory::MemoryLog;

    const WAIT: Duration = Duration::from_secs(1);

    async fn append(log: &MemoryLog, count: usize) {
        for _ in 0..count {
            log.append(&NewEntry::Command(Command::default())).await.unwrap();
        }
    }

    async fn next_positions(follower: &mut Follower, log: &MemoryLog) -> Vec<u64> {
        let batch = follower.next(log, WAIT).await.unwrap();
        batch.entries.iter().map(|stored| stored.entry.position.0).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_read_opens_a_reader_at_the_position() {
        let log = MemoryLog::new();
        append(&log, 3).await;
        let mut follower = Follower::new(Position(1));
        assert!(!follower.is_open());
        assert_eq!(next_positions(&mut follower, &log).await, [1, 2]);
        assert!(follower.is_open());
        assert_eq!(follower.position(), Position(3));
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_log_returns_an_empty_batch_after_the_wait() {
        let log = MemoryLog::new();
        let mut follower = Follower::new(Position(0));
        let started = Instant::now();
        assert!(next_positions(&mut follower, &log).await.is_empty());
        assert_eq!(started.elapsed(), WAIT);
        assert_eq!(follower.position(), Position(0));
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_neither_loses_nor_repeats_an_entry() {
        let log = MemoryLog::new();
        append(&log, 2).await;
        let mut follower = Follower::new(Position(0));
        assert_eq!(next_positions(&mut follower, &log).await, [0, 1]);
        append(&log, 2).await;
        log.set_unavailable(true);
        assert!(matches!(follower.next(&log, WAIT).await, Err(Error::Unreachable(_))));
        assert!(!follower.is_open());
        assert!(matches!(follower.open(&log).await, Err(Error::Unreachable(_))));
        log.set_unavailable(false);
        assert_eq!(next_positions(&mut follower, &log).await, [2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_trim_is_reported_and_never_skipped() {
        let log = MemoryLog::new();
        append(&log, 3).await;
        let mut follower = Follower::new(Position(0));
        follower.open(&log).await.unwrap();
        log.trim(Position(2)).await.unwrap();
        let trimmed = Err(Error::Trimmed { asked: Position(0), earliest: Position(2) });
        assert_eq!(follower.next(&log, WAIT).await, trimmed, "from the open reader");
        assert_eq!(follower.next(&log, WAIT).await, trimmed, "from a new reader");
        assert_eq!(follower.position(), Position(0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_canceled_read_keeps_the_reader_and_loses_nothing() {
        let log = MemoryLog::new();
        let mut follower = Follower::new(Position(0));
        assert!(timeout(WAIT / 2, follower.next(&log, WAIT)).await.is_err());
        assert!(follower.is_open());
        append(&log, 1).await;
        assert_eq!(next_positions(&mut follower, &log).await, [0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_closed_follower_continues_at_its_position() {
        let log = MemoryLog::new();
        append(&log, 1).await;
        let mut follower = Follower::new(Position(0));
        assert_eq!(next_positions(&mut follower, &log).await, [0]);
        follower.close();
        assert!(!follower.is_open());
        append(&log, 1).await;
        assert_eq!(next_positions(&mut follower, &log).await, [1]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_open_reader_is_kept_and_reports_a_recreated_log() {
        let log = MemoryLog::new();
        let mut follower = Follower::new(Position(0));
        follower.open(&log).await.unwrap();
        log.recreate();
        follower.open(&log).await.unwrap();
        assert!(matches!(follower.next(&log, WAIT).await, Err(Error::Replaced(_))));
    }
}
