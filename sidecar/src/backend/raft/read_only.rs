//! A [`Log`] over Raft entries that no running member serves: those in the archive, or on a stopped member's disk.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::ancestor::Ancestor;
use decree_wire::position::{Incarnation, Position};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use openraft::EntryPayload;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::storage::genesis::Genesis;
use super::storage::prefix::Checkpoint;
use super::types::Entry;
use super::{codec, reader};
use crate::log::{Batch, Error, Log, NewEntry, Reader};

/// Consecutive Raft entries, in chunks of bounded size.
pub(super) type Chunks = BoxStream<'static, Result<Vec<Entry>, Error>>;

/// Where the entries are stored.
pub(super) trait Entries: Send + Sync + fmt::Debug {
    /// Streams the entries from index `from`. Nothing is read until the stream is polled.
    fn chunks(&self, from: u64) -> Chunks;
}

/// A log that never grows. Its readers see what those of a running member see.
#[derive(Debug)]
pub(crate) struct ReadOnlyLog {
    genesis: Genesis,
    /// The points from which the entries can be decoded, oldest first.
    checkpoints: Vec<Checkpoint>,
    /// The index after the last entry.
    end: u64,
    entries: Box<dyn Entries>,
    exhausted: Arc<Notify>,
}

impl ReadOnlyLog {
    pub(super) fn new(
        genesis: Genesis,
        checkpoints: Vec<Checkpoint>,
        end: u64,
        entries: Box<dyn Entries>,
    ) -> Self {
        Self { genesis, checkpoints, end, entries, exhausted: Arc::default() }
    }

    pub(crate) fn genesis(&self) -> &Genesis {
        &self.genesis
    }

    /// The position after the last entry.
    pub(super) fn end(&self) -> Position {
        self.genesis.position(self.end)
    }

    fn start(&self) -> Position {
        self.genesis.position(self.checkpoints.first().map_or(self.end, |first| first.next))
    }

    /// Completes when a reader next waits for an entry after the last one.
    pub(crate) async fn exhausted(&self) {
        self.exhausted.notified().await;
    }
}

fn read_only() -> Error {
    Error::Invalid("this copy of the log is read-only".into())
}

#[async_trait]
impl Log for ReadOnlyLog {
    async fn append(&self, _: &NewEntry) -> Result<Position, Error> {
        Err(read_only())
    }

    async fn read(&self, from: Position) -> Result<Box<dyn Reader>, Error> {
        let next = self.genesis.index(from);
        let Some(decoded) = self.checkpoints.iter().rfind(|checkpoint| checkpoint.next <= next) else {
            return Err(Error::Trimmed { asked: from, earliest: self.start() });
        };
        if next > self.end {
            return Err(Error::LostEnd { asked: from, end: self.end() });
        }
        Ok(Box::new(ReadOnlyReader {
            genesis: self.genesis.clone(),
            chunks: self.entries.chunks(decoded.next),
            decoded: decoded.clone(),
            next,
            end: self.end,
            exhausted: Arc::clone(&self.exhausted),
        }))
    }

    async fn earliest(&self) -> Result<Position, Error> {
        Ok(self.start())
    }

    async fn head(&self) -> Result<Position, Error> {
        Ok(self.end())
    }

    async fn incarnation(&self) -> Result<Incarnation, Error> {
        Ok(self.genesis.incarnation.clone())
    }

    async fn ancestors(&self) -> Result<Vec<Ancestor>, Error> {
        Ok(self.genesis.ancestors.clone())
    }

    async fn trim(&self, _: Position) -> Result<(), Error> {
        Err(read_only())
    }
}

struct ReadOnlyReader {
    genesis: Genesis,
    chunks: Chunks,
    /// Where `chunks` continues. It starts at or before `next`.
    decoded: Checkpoint,
    next: u64,
    end: u64,
    exhausted: Arc<Notify>,
}

impl ReadOnlyReader {
    async fn batch(&mut self) -> Result<Batch, Error> {
        let mut entries = Vec::new();
        let end = self.end;
        let missing = |index| Error::Invalid(format!("the Raft entry at index {index} is missing"));
        while self.decoded.next <= self.next && self.next < end {
            let chunk = self.chunks.next().await.filter(|chunk| !chunk.as_ref().is_ok_and(Vec::is_empty));
            for entry in chunk.ok_or_else(|| missing(self.decoded.next))?? {
                let index = entry.log_id.index();
                let topics = &mut self.decoded.topics;
                if index != self.decoded.next {
                    return Err(missing(self.decoded.next));
                }
                if let EntryPayload::Normal(proposal) = &entry.payload
                    && let Ok(kind) = codec::kind(&proposal.record)
                {
                    topics.apply(index, kind);
                }
                if (self.next..end).contains(&index) {
                    entries
                        .extend(reader::stored(&self.genesis, entry, topics.is_dropped(index)).transpose()?);
                }
                topics.forget_dropped();
                self.decoded.next += 1;
            }
        }
        self.next = self.next.max(self.decoded.next).min(end);
        Ok(Batch { entries, next: self.genesis.position(self.next), end: Some(self.genesis.position(end)) })
    }
}

#[async_trait]
impl Reader for ReadOnlyReader {
    async fn next(&mut self, wait: Duration) -> Result<Batch, Error> {
        if self.next == self.end {
            self.exhausted.notify_waiters();
            sleep(wait).await;
        }
        let batch = self.batch().await;
        if let Err(error) = &batch {
            // The rest of the chunk is lost, so every later call must fail too.
            self.chunks = stream::repeat(Err(error.clone())).boxed();
            self.decoded.next = self.next;
        }
        batch
    }

    async fn commit(&mut self, _: Position) -> Result<(), Error> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::command::Command;
    use decree_wire::record;

    use super::*;
    use crate::backend::raft::codec::Ingested;
    use crate::backend::raft::types::{CommittedLeaderId, LogId, Proposal};

    impl Entries for Vec<Entry> {
        fn chunks(&self, from: u64) -> Chunks {
            let chunks: Vec<_> = self[from as usize..].chunks(2).map(|chunk| Ok(chunk.to_vec())).collect();
            stream::iter(chunks).boxed()
        }
    }

    #[tokio::test]
    async fn sealed_and_repeated_records_are_gaps_wherever_reading_starts() {
        let command = record::encode_command(&Command::default());
        let plain = || codec::encode_record(&command);
        let ingested =
            |number| codec::encode_ingested(&Ingested { number, topic: "t".into(), offset: 0 }, &command);
        let records = [
            plain(),
            ingested(0),
            ingested(0),
            codec::encode_seal(),
            plain(),
            codec::encode_unseal(),
            ingested(1),
        ];
        let entries: Vec<Entry> = (0..)
            .zip(records)
            .map(|(index, record)| Entry {
                log_id: LogId::new(CommittedLeaderId::new(1), index),
                payload: EntryPayload::Normal(Proposal { log_time: 0, record }),
            })
            .collect();
        let genesis = Genesis { base: Position(100), ..Genesis::fixed(Incarnation("log".into())) };
        let log = ReadOnlyLog::new(genesis, vec![Checkpoint::default()], 7, Box::new(entries));
        for from in 100..107 {
            let mut reader = log.read(Position(from)).await.unwrap();
            let mut next = Position(from);
            let mut read = Vec::new();
            while next < log.end() {
                let batch = reader.next(Duration::ZERO).await.unwrap();
                read.extend(batch.entries.iter().map(|stored| stored.entry.position.0));
                next = batch.next;
            }
            assert_eq!(read, [100, 101, 106].into_iter().filter(|at| *at >= from).collect::<Vec<_>>());
        }
    }
}
