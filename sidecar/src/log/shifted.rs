//! A [`Log`] wrapper that adds a constant to every position, because a topic's offsets always start at 0.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::position::{Incarnation, Position};

use super::{Batch, Error, Log, NewEntry, Reader};

/// A log without ancestors, moved so that it starts at a later position.
#[derive(Debug)]
pub(crate) struct ShiftedLog {
    inner: Arc<dyn Log>,
    shift: Shift,
}

#[derive(Clone, Copy, Debug)]
struct Shift(u64);

impl Shift {
    fn add(self, offset: Position) -> Position {
        Position(offset.0.saturating_add(self.0))
    }

    /// A position before the log's start becomes its start.
    fn subtract(self, position: Position) -> Position {
        Position(position.0.saturating_sub(self.0))
    }

    fn error(self, error: Error) -> Error {
        match error {
            Error::Trimmed { asked, earliest } => {
                Error::Trimmed { asked: self.add(asked), earliest: self.add(earliest) }
            }
            Error::LostEnd { asked, end } => Error::LostEnd { asked: self.add(asked), end: self.add(end) },
            error => error,
        }
    }
}

impl ShiftedLog {
    pub(crate) fn new(inner: Arc<dyn Log>, first: Position) -> Self {
        Self { inner, shift: Shift(first.0) }
    }
}

#[async_trait]
impl Log for ShiftedLog {
    async fn append(&self, entry: &NewEntry) -> Result<Position, Error> {
        Ok(self.shift.add(self.inner.append(entry).await?))
    }

    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error> {
        let shift = self.shift;
        let inner = self.inner.read(shift.subtract(from)).await.map_err(|error| shift.error(error))?;
        Ok(Box::new(ShiftedReader { inner, shift }))
    }

    async fn earliest(&self) -> Result<Position, Error> {
        Ok(self.shift.add(self.inner.earliest().await?))
    }

    async fn head(&self) -> Result<Position, Error> {
        Ok(self.shift.add(self.inner.head().await?))
    }

    async fn confirmed_head(&self) -> Result<Position, Error> {
        Ok(self.shift.add(self.inner.confirmed_head().await?))
    }

    async fn barrier(&self) -> Result<Option<Position>, Error> {
        Ok(self.inner.barrier().await?.map(|offset| self.shift.add(offset)))
    }

    async fn incarnation(&self) -> Result<Incarnation, Error> {
        self.inner.incarnation().await
    }

    async fn trim(&self, before: Position) -> Result<(), Error> {
        self.inner.trim(self.shift.subtract(before)).await.map_err(|error| self.shift.error(error))
    }
}

struct ShiftedReader {
    inner: Box<dyn Reader>,
    shift: Shift,
}

#[async_trait]
impl Reader for ShiftedReader {
    async fn next(&mut self, wait: Duration) -> Result<Batch, Error> {
        let shift = self.shift;
        let Batch { mut entries, next, end } =
            self.inner.next(wait).await.map_err(|error| shift.error(error))?;
        for stored in &mut entries {
            stored.entry.position = shift.add(stored.entry.position);
        }
        Ok(Batch { entries, next: shift.add(next), end: end.map(|end| shift.add(end)) })
    }

    async fn commit(&mut self, next: Position) -> Result<(), Error> {
        self.inner.commit(self.shift.subtract(next)).await
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::command::Command;

    use super::*;
    use crate::log::memory::MemoryLog;

    #[tokio::test]
    async fn every_position_is_shifted_including_those_in_errors() {
        let topic = MemoryLog::new();
        let command = NewEntry::Command(Command::default());
        let log = ShiftedLog::new(Arc::new(topic.clone()), Position(100));
        for expected in 100..103 {
            assert_eq!(log.append(&command).await, Ok(Position(expected)));
        }
        let read = async |from| log.read(Position(from)).await?.next(Duration::ZERO).await;
        let Batch { entries, next, end } = read(101).await.unwrap();
        assert_eq!(
            (entries[0].entry.position, next, end),
            (Position(101), Position(103), Some(Position(103)))
        );
        log.trim(Position(102)).await.unwrap();
        assert_eq!(
            [topic.earliest().await, log.earliest().await, log.head().await],
            [2, 102, 103].map(|at| Ok(Position(at)))
        );
        assert_eq!(read(100).await, Err(Error::Trimmed { asked: Position(100), earliest: Position(102) }));
        assert_eq!(read(104).await, Err(Error::LostEnd { asked: Position(104), end: Position(103) }));
    }
}
