//! A [`Log`] wrapper whose connection can be replaced at runtime, for when the sidecar configuration changes
//! the broker addresses.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::ancestor::Ancestor;
use decree_wire::position::{Incarnation, Position};
use tokio::sync::watch;

use super::{Batch, Error, Log, NewEntry, Reader};

/// Delegates every call to the current connection.
#[derive(Debug)]
pub(crate) struct SwitchableLog(watch::Sender<Arc<dyn Log>>);

impl SwitchableLog {
    /// Wraps the initial connection.
    pub(crate) fn new(log: Arc<dyn Log>) -> Self {
        Self(watch::Sender::new(log))
    }

    /// Replaces the connection. The caller must verify that it leads to the same log, or positions from
    /// different logs would be mixed up.
    pub(crate) fn switch_to(&self, log: Arc<dyn Log>) {
        self.0.send_replace(log);
    }

    fn current(&self) -> Arc<dyn Log> {
        self.0.borrow().clone()
    }
}

#[async_trait]
impl Log for SwitchableLog {
    async fn append(&self, entry: &NewEntry) -> Result<Position, Error> {
        self.current().append(entry).await
    }

    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error> {
        let mut connection = self.0.subscribe();
        let log = connection.borrow_and_update().clone();
        Ok(Box::new(SwitchReader { connection, reader: log.read(from).await? }))
    }

    async fn earliest(&self) -> Result<Position, Error> {
        self.current().earliest().await
    }

    async fn head(&self) -> Result<Position, Error> {
        self.current().head().await
    }

    async fn confirmed_head(&self) -> Result<Position, Error> {
        self.current().confirmed_head().await
    }

    async fn barrier(&self) -> Result<Option<Position>, Error> {
        self.current().barrier().await
    }

    fn own_end(&self) -> Option<Position> {
        self.current().own_end()
    }

    async fn incarnation(&self) -> Result<Incarnation, Error> {
        self.current().incarnation().await
    }

    async fn ancestors(&self) -> Result<Vec<Ancestor>, Error> {
        self.current().ancestors().await
    }

    async fn trim(&self, before: Position) -> Result<(), Error> {
        self.current().trim(before).await
    }
}

struct SwitchReader {
    connection: watch::Receiver<Arc<dyn Log>>,
    reader: Box<dyn Reader>,
}

#[async_trait]
impl Reader for SwitchReader {
    async fn next(&mut self, wait: Duration) -> Result<Batch, Error> {
        // Report a lost connection, so that the caller revalidates the log as usual and opens a new reader.
        let switched = || Error::Unreachable("the broker addresses changed".into());
        if self.connection.has_changed().unwrap_or(true) {
            return Err(switched());
        }
        tokio::select! {
            biased;
            _ = self.connection.changed() => {
                self.connection.mark_changed();
                Err(switched())
            }
            batch = self.reader.next(wait) => batch,
        }
    }

    async fn commit(&mut self, next: Position) -> Result<(), Error> {
        self.reader.commit(next).await
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::command::Command;

    use super::*;
    use crate::log::memory::MemoryLog;

    #[tokio::test]
    async fn switching_fails_the_old_reader_and_a_new_reader_resumes() {
        let log = MemoryLog::new();
        let switch = SwitchableLog::new(Arc::new(log.clone()));
        let command = NewEntry::Command(Command::default());
        switch.append(&command).await.unwrap();
        let mut reader = switch.read(Position(0)).await.unwrap();
        let batch = reader.next(Duration::from_secs(1)).await.unwrap();
        assert_eq!(batch.next, Position(1));

        switch.switch_to(Arc::new(log));
        for _ in 0..2 {
            let result = reader.next(Duration::from_secs(1)).await;
            assert!(matches!(result, Err(Error::Unreachable(_))), "{result:?}");
        }
        switch.append(&command).await.unwrap();
        let mut reader = switch.read(batch.next).await.unwrap();
        assert_eq!(reader.next(Duration::from_secs(1)).await.unwrap().next, Position(2));
    }
}
