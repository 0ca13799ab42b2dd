//! A member's log as exports and searches read it: entries that were purged locally come from the archive.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::ancestor::Ancestor;
use decree_wire::position::{Incarnation, Position};
use parking_lot::Mutex;

use super::read::{Archive, log_error};
use crate::backend::raft::RaftLog;
use crate::backend::raft::read_only::ReadOnlyLog;
use crate::log::{Batch, Error, Log, NewEntry, Reader};
use crate::snapshot::s3::S3Store;
use crate::snapshot::staging::StagingArea;

/// The local log, preceded by the archive.
#[derive(Clone, Debug)]
pub(crate) struct FallbackLog {
    local: RaftLog,
    s3: Arc<S3Store>,
    area: StagingArea,
    /// The archive as it was last opened. A search opens many readers, which share its head and its downloads.
    opened: Arc<Mutex<Option<Arc<ReadOnlyLog>>>>,
}

impl FallbackLog {
    pub(crate) fn new(local: RaftLog, s3: Arc<S3Store>, area: StagingArea) -> Self {
        Self { local, s3, area, opened: Arc::default() }
    }

    /// Whether the group has an archive, and the member has purged entries.
    pub(crate) fn needs_archive(&self) -> bool {
        self.local.node.genesis.first.is_some() && self.local.node.store.first() > 0
    }

    /// The archive, if it reaches at least `end`.
    async fn archive(&self, end: Position) -> Result<Option<Arc<ReadOnlyLog>>, Error> {
        let reaches = |archive: &Arc<ReadOnlyLog>| archive.end() >= end;
        let opened = self.opened.lock().clone().filter(reaches);
        if opened.is_some() {
            return Ok(opened);
        }
        let archive = Archive::open(Arc::clone(&self.s3), self.area.clone()).await.map_err(log_error)?;
        let archive = archive.filter(|archive| archive.is_part_of(&self.local.node.genesis));
        let archive = archive.map(|archive| Arc::new(archive.into_log()));
        self.opened.lock().clone_from(&archive);
        Ok(archive.filter(reaches))
    }

    fn is_local(&self, position: Position) -> bool {
        self.local.node.index(position) >= self.local.node.store.first()
    }
}

#[async_trait]
impl Log for FallbackLog {
    async fn append(&self, entry: &NewEntry) -> Result<Position, Error> {
        self.local.append(entry).await
    }

    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error> {
        let reader = self.local.read(from).await?;
        Ok(Box::new(FallbackReader { log: self.clone(), reader, next: from, archive_end: None }))
    }

    async fn earliest(&self) -> Result<Position, Error> {
        let local = self.local.earliest().await?;
        let node = &self.local.node;
        let Some(archive) = self.archive(node.position(node.store.first())).await? else { return Ok(local) };
        Ok(archive.earliest().await?.min(local))
    }

    async fn head(&self) -> Result<Position, Error> {
        self.local.head().await
    }

    fn own_end(&self) -> Option<Position> {
        self.local.own_end()
    }

    async fn incarnation(&self) -> Result<Incarnation, Error> {
        self.local.incarnation().await
    }

    async fn ancestors(&self) -> Result<Vec<Ancestor>, Error> {
        self.local.ancestors().await
    }

    async fn trim(&self, before: Position) -> Result<(), Error> {
        self.local.trim(before).await
    }
}

struct FallbackReader {
    log: FallbackLog,
    reader: Box<dyn Reader>,
    next: Position,
    /// Set while `reader` reads the archive.
    archive_end: Option<Position>,
}

#[async_trait]
impl Reader for FallbackReader {
    async fn next(&mut self, wait: Duration) -> Result<Batch, Error> {
        if self.archive_end.is_some_and(|end| self.next >= end || self.log.is_local(self.next)) {
            self.reader = self.log.local.read(self.next).await?;
            self.archive_end = None;
            // A stream may follow the local log for days, and must not keep the downloads.
            *self.log.opened.lock() = None;
        }
        let mut batch = match self.reader.next(wait).await {
            Err(trimmed @ Error::Trimmed { .. }) if self.archive_end.is_none() => {
                let archive = self.log.archive(self.next.next()).await?.ok_or(trimmed)?;
                self.reader = archive.read(self.next).await?;
                self.archive_end = Some(archive.end());
                self.reader.next(wait).await?
            }
            batch => batch?,
        };
        self.next = batch.next;
        if self.archive_end.is_some() {
            batch.end = None;
        }
        Ok(batch)
    }

    async fn commit(&mut self, _: Position) -> Result<(), Error> {
        Ok(())
    }
}
