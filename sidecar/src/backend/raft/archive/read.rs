//! Reads the archived log for exports and searches. It writes nothing to the bucket, and stages only the last segments
//! that it has read.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use futures::{StreamExt, stream};
use parking_lot::Mutex;

use super::head::Head;
use super::restore::decode_record;
use super::retained::LogSegment;
use crate::backend::raft::read_only::{Chunks, Entries, ReadOnlyLog};
use crate::backend::raft::storage::genesis::Genesis;
use crate::backend::raft::types::Entry;
use crate::log;
use crate::snapshot::error::{Error, blocking};
use crate::snapshot::part::{Part, PartReader};
use crate::snapshot::s3::S3Store;
use crate::snapshot::staging::{Staging, StagingArea};
use crate::snapshot::store;

const CHUNK_BYTES: usize = 1 << 20;
/// A read starts at a checkpoint, which may lie in the segment before the wanted entry.
const MAX_STAGED: usize = 2;

/// The archive as its head described it at one time.
#[derive(Clone, Debug)]
pub(crate) struct Archive {
    s3: Arc<S3Store>,
    area: StagingArea,
    head: Arc<Head>,
    /// The last downloads, oldest first. Clones share them.
    staged: Arc<Mutex<VecDeque<(Part, Staging)>>>,
}

impl Archive {
    /// Returns `None` if the bucket has no archive.
    pub(crate) async fn open(s3: Arc<S3Store>, area: StagingArea) -> Result<Option<Self>, Error> {
        let head = Head::read(&s3).await?;
        Ok(head.map(|head| Self { s3, area, head: Arc::new(head), staged: Arc::default() }))
    }

    /// Whether it has entries, and all of them are in the log of `genesis`.
    pub(crate) fn is_part_of(&self, genesis: &Genesis) -> bool {
        let genesis_and_last = genesis.to_wire().zip(self.head.last());
        genesis_and_last.is_some_and(|(genesis, last)| self.head.agrees_with(&genesis, last.index))
    }

    /// The Raft indexes that can be read.
    pub(crate) fn indexes(&self) -> Range<u64> {
        let first = self.head.retained.checkpoints.first().map(|first| first.next);
        first.unwrap_or_else(|| self.head.checkpoint().next)..self.head.next()
    }

    /// The index of the oldest entry in any segment. It can precede those that can be read.
    pub(crate) fn oldest_stored(&self) -> u64 {
        self.head.all_segments().next().map_or(self.head.next(), |oldest| oldest.first)
    }

    pub(crate) fn into_log(self) -> ReadOnlyLog {
        let head = Arc::clone(&self.head);
        let checkpoints = head.retained.checkpoints.iter().cloned().chain([head.checkpoint()]).collect();
        ReadOnlyLog::new(head.genesis.clone().into(), checkpoints, head.next(), Box::new(self))
    }

    /// Downloads a segment, unless it is among the last ones.
    async fn fetch(&self, part: &Part) -> Result<Staging, Error> {
        if let Some((_, staging)) = self.staged.lock().iter().find(|(staged, _)| staged == part) {
            return Ok(staging.clone());
        }
        let staging = self.area.create()?;
        store::fetch(&*self.s3, part, &staging).await?;
        let mut staged = self.staged.lock();
        if staged.len() == MAX_STAGED {
            staged.pop_front();
        }
        staged.push_back((part.clone(), staging.clone()));
        Ok(staging)
    }
}

impl Entries for Archive {
    fn chunks(&self, from: u64) -> Chunks {
        let cursor = Cursor { archive: self.clone(), next: from, open: None };
        let chunks = stream::try_unfold(cursor, |mut cursor| async move {
            let chunk = Box::pin(cursor.read()).await?;
            Ok::<_, log::Error>(Some((chunk, cursor)))
        });
        chunks.boxed()
    }
}

pub(super) fn log_error(error: Error) -> log::Error {
    let message = format!("cannot read the log in the bucket: {error}");
    match error {
        Error::Unavailable(_) | Error::Archived(_) => log::Error::Unreachable(message),
        Error::Missing(_) | Error::Damaged(_) | Error::Failed(_) => log::Error::Invalid(message),
    }
}

struct Cursor {
    archive: Archive,
    next: u64,
    /// The staged segment, and the index of its last entry.
    open: Option<(Staging, PartReader, u64)>,
}

impl Cursor {
    async fn read(&mut self) -> Result<Vec<Entry>, log::Error> {
        let (staging, mut reader, last) = match self.open.take() {
            Some(open) => open,
            None => self.stage().await?,
        };
        let next = self.next;
        let read = blocking(move || Ok((read_chunk(&mut reader, next)?, reader))).await;
        let (chunk, reader) = read.map_err(log_error)?;
        self.next += chunk.len() as u64;
        self.open = (self.next <= last).then_some((staging, reader, last));
        Ok(chunk)
    }

    /// Downloads the segment with the next entry.
    async fn stage(&mut self) -> Result<(Staging, PartReader, u64), log::Error> {
        loop {
            let LogSegment { part, last, .. } = self.segment()?;
            let missing = match self.archive.fetch(&part).await {
                Ok(staging) => {
                    let reader =
                        PartReader::open(&staging, &part).map_err(|error| log_error(error.into()))?;
                    return Ok((staging, reader, last.index));
                }
                Err(missing @ Error::Missing(_)) => missing,
                Err(error) => return Err(log_error(error)),
            };
            // The leader deletes the segments that it has merged. A head that lost entries is of no use.
            let known = &self.archive.head;
            let newer = Head::read(&self.archive.s3).await.map_err(log_error)?;
            let is_usable = |newer: &Head| {
                newer.agrees_with(&known.genesis, known.next().saturating_sub(1))
                    && newer.all_segments().all(|segment| segment.part != part)
            };
            self.archive.head = Arc::new(newer.filter(is_usable).ok_or_else(|| log_error(missing))?);
        }
    }

    fn segment(&self) -> Result<LogSegment, log::Error> {
        let head = &self.archive.head;
        let next = self.next;
        let found = head.all_segments().find(|segment| (segment.first..=segment.last.index).contains(&next));
        found.cloned().ok_or_else(|| {
            let [asked, earliest] =
                [next, self.archive.indexes().start].map(|index| head.genesis.position(index));
            log::Error::Trimmed { asked, earliest }
        })
    }
}

/// Reads the next entries from index `from` on.
fn read_chunk(segment: &mut PartReader, from: u64) -> Result<Vec<Entry>, Error> {
    let mut chunk = Vec::new();
    let mut bytes = 0;
    while bytes < CHUNK_BYTES
        && let Some(record) = segment.record()?
    {
        let entry = decode_record(&record)?;
        if entry.log_id.index() >= from {
            bytes += record.len();
            chunk.push(entry);
        }
    }
    Ok(chunk)
}
