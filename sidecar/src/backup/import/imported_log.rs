//! The log of an engine that started from an export: the imported entries, then its own without the export's frames.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::ancestor::Ancestor;
use decree_wire::entry::Body;
use decree_wire::position::{Incarnation, Position};
use tokio::task::JoinHandle;

use super::content::Cursor;
use super::frame_runs::FrameRuns;
use super::state::{Shared, State};
use crate::backup::error;
use crate::log::{Batch, Error, Log, NewEntry, Reader, StoredEntry};

/// The imported entries count as part of the log's first epoch.
#[derive(Debug)]
pub(super) struct ImportedLog(pub(super) Arc<Shared>);

#[async_trait]
impl Log for ImportedLog {
    async fn append(&self, entry: &NewEntry) -> Result<Position, Error> {
        self.0.own_log()?.0.append(entry).await
    }

    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error> {
        let (log, first) = self.0.own_log()?;
        if from >= first {
            return Ok(Box::new(OwnReader(log.read(from).await?)));
        }
        match self.0.need() {
            State::Unneeded | State::Scanning(_) => Err(self.0.pending()),
            State::Trimmed => Err(Error::Trimmed { asked: from, earliest: log.earliest().await? }),
            State::Complete(content) if from < content.header.backlog_start() => {
                Err(Error::Trimmed { asked: from, earliest: content.header.start() })
            }
            State::Complete(content) => {
                let end = content.end;
                let frames = content.frames.clone();
                let stage = Stage::Imported(read_ahead(Cursor::new(content, from)));
                Ok(Box::new(ImportedReader { log: Arc::clone(log), first, end, frames, stage }))
            }
        }
    }

    async fn earliest(&self) -> Result<Position, Error> {
        let (log, first) = self.0.own_log()?;
        let state = self.0.state.borrow().clone();
        match state {
            State::Complete(content) => return Ok(content.header.start()),
            State::Trimmed => return log.earliest().await,
            State::Unneeded | State::Scanning(_) => {}
        }
        // A group's log starts with entries that readers never see, so only a read tells whether it was trimmed.
        let earliest = log.earliest().await?;
        let is_whole = match self.0.target.starts_at_zero {
            true => earliest == first,
            false => async { log.read(first).await?.next(Duration::ZERO).await }.await.is_ok(),
        };
        Ok(if is_whole { Position(0) } else { earliest })
    }

    async fn earliest_event(&self) -> Result<Position, Error> {
        let state = self.0.state.borrow().clone();
        match state {
            State::Complete(content) => Ok(content.header.backlog_start()),
            State::Trimmed | State::Unneeded | State::Scanning(_) => self.earliest().await,
        }
    }

    async fn head(&self) -> Result<Position, Error> {
        self.0.own_log()?.0.head().await
    }

    async fn confirmed_head(&self) -> Result<Position, Error> {
        self.0.own_log()?.0.confirmed_head().await
    }

    async fn barrier(&self) -> Result<Option<Position>, Error> {
        self.0.own_log()?.0.barrier().await
    }

    fn own_end(&self) -> Option<Position> {
        self.0.own_log().ok()?.0.own_end()
    }

    async fn incarnation(&self) -> Result<Incarnation, Error> {
        self.0.target.backend.incarnation().await
    }

    async fn ancestors(&self) -> Result<Vec<Ancestor>, Error> {
        self.0.target.backend.ancestors().await
    }

    async fn trim(&self, before: Position) -> Result<(), Error> {
        self.0.own_log()?.0.trim(before).await
    }
}

/// Reads the engine's own entries. The export's frames appear as gaps.
struct OwnReader(Box<dyn Reader>);

#[async_trait]
impl Reader for OwnReader {
    async fn next(&mut self, wait: Duration) -> Result<Batch, Error> {
        let mut batch = self.0.next(wait).await?;
        batch
            .entries
            .retain(|stored| !matches!(&stored.entry.body, Body::Command(record) if record.is_import()));
        Ok(batch)
    }

    async fn commit(&mut self, next: Position) -> Result<(), Error> {
        self.0.commit(next).await
    }
}

type ReadAhead = JoinHandle<(Cursor, Result<Vec<StoredEntry>, error::Error>)>;

fn read_ahead(mut cursor: Cursor) -> ReadAhead {
    tokio::task::spawn_blocking(move || {
        let entries = cursor.read();
        (cursor, entries)
    })
}

enum Stage {
    Imported(ReadAhead),
    /// The imported entries have been read, and the engine's own log is to be opened at this position.
    Opening(Position),
    Own(OwnReader),
    Failed(String),
}

struct ImportedReader {
    log: Arc<dyn Log>,
    first: Position,
    /// The engine's own log reaches at least this far.
    end: Position,
    frames: FrameRuns,
    stage: Stage,
}

#[async_trait]
impl Reader for ImportedReader {
    async fn next(&mut self, wait: Duration) -> Result<Batch, Error> {
        loop {
            self.stage = match &mut self.stage {
                Stage::Own(reader) => {
                    let batch = reader.next(wait).await?;
                    if let Some(position) = self.frames.skip_from(batch.next) {
                        self.stage = Stage::Opening(position);
                    }
                    return Ok(batch);
                }
                Stage::Failed(why) => {
                    return Err(Error::Invalid(format!("cannot read the imported entries: {why}")));
                }
                Stage::Opening(from) => Stage::Own(OwnReader(self.log.read(*from).await?)),
                Stage::Imported(reading) => match (&mut *reading).await {
                    Ok((cursor, Ok(entries))) => {
                        match entries.last().map(|last| last.entry.position.next()) {
                            Some(next) => {
                                *reading = read_ahead(cursor);
                                return Ok(Batch { entries, next, end: Some(self.end) });
                            }
                            None => Stage::Opening(self.first),
                        }
                    }
                    Ok((_, Err(error))) => Stage::Failed(error.to_string()),
                    Err(error) => Stage::Failed(error.to_string()),
                },
            };
        }
    }

    async fn commit(&mut self, next: Position) -> Result<(), Error> {
        if let Stage::Own(reader) = &mut self.stage { reader.commit(next).await } else { Ok(()) }
    }
}
