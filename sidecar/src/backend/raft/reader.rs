//! Reads committed entries from the local disk. openraft's internal entries appear as gaps.
//!
//! Under `Published` durability, a reader sees an entry only once it is published. Otherwise a replica could apply an
//! unpublished command, and a group that then lost its disks would give that position to another command.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::command::Command;
use decree_wire::entry::{self, Body};
use decree_wire::position::Position;
use decree_wire::record;
use openraft::EntryPayload;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep};

use super::codec::{self, BorrowedRecord, Ingested, Kind};
use super::node::RaftNode;
use super::read_index;
use super::storage::genesis::Genesis;
use super::storage::log_store;
use super::types::{Entry, Proposal};
use crate::log::{Batch, EntryFingerprint, Error, Reader, StoredEntry};

/// Size limits of one batch.
const BATCH: u64 = 500;
const BATCH_BYTES: usize = 1 << 20;
/// The read size for finding the first entry that is not internal to openraft.
const PEEK_BYTES: usize = 4 << 10;
/// Keeps a deadline from overflowing.
const MAX_WAIT: Duration = Duration::from_hours(24);

/// A [`Reader`] over the local member's log.
pub(crate) struct GroupReader {
    node: Arc<RaftNode>,
    head: read_index::Handle,
    readable: watch::Receiver<u64>,
    next: u64,
    /// Shared by all waits. A new timer often costs two system calls, because tokio wakes its own thread for it.
    timer: Option<Pin<Box<Sleep>>>,
}

impl GroupReader {
    /// Creates a reader that starts at Raft index `next`.
    pub(crate) fn new(node: Arc<RaftNode>, head: read_index::Handle, next: u64) -> Self {
        let readable = node.store.readable();
        Self { node, head, readable, next, timer: None }
    }

    async fn batch(&mut self) -> Result<Batch, Error> {
        let readable = *self.readable.borrow_and_update();
        let trimmed = check(&self.node, self.next);
        trimmed?;
        let mut batch = Batch { entries: Vec::new(), next: self.node.position(self.next), end: None };
        if self.next < readable {
            let range = self.next..readable.min(self.next + BATCH);
            let read = self.node.store.read(range.clone(), BATCH_BYTES).await.map_err(damaged)?;
            // A concurrent trim may have shortened or emptied the result.
            check(&self.node, self.next)?;
            let next = range.start + read.len() as u64;
            batch.entries.reserve_exact(read.len());
            for entry in read {
                let is_dropped = self.node.store.is_dropped(entry.log_id.index());
                batch.entries.extend(stored(&self.node.genesis, entry, is_dropped).transpose()?);
            }
            batch.next = self.node.position(next);
            self.next = next;
        }
        batch.end = self.end();
        Ok(batch)
    }

    async fn wait_for_entries(&mut self, limit: Duration) {
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep(limit)));
        timer.as_mut().reset(Instant::now() + limit.min(MAX_WAIT));
        tokio::select! {
            biased;
            // The sender cannot be dropped, because this reader keeps the store alive.
            _ = self.readable.changed() => {}
            () = timer => {}
        }
    }

    /// Returns the end of the log as last reported by the leader.
    fn end(&self) -> Option<Position> {
        let metrics = self.node.raft.data_metrics();
        let committed = metrics.borrow_watched().cluster_committed?.index() + 1;
        // Under `Published` durability, the log ends for readers at the last entry known to be published.
        let unpublished = self.node.is_published() && *self.node.store.committed().borrow() >= committed;
        // Read this after the committed index, so that it is at least as recent.
        let readable = *self.readable.borrow();
        Some(self.node.position(if unpublished { readable } else { readable.max(committed) }))
    }

    /// Checks a read position beyond the local log. Succeeds if this member is only lagging, and fails if the
    /// position is past the leader's log too.
    async fn check_position(&self) -> Result<(), Error> {
        if self.next <= self.node.store.next() {
            return Ok(());
        }
        let head = self.head.next().await?;
        if self.next <= head {
            return Ok(());
        }
        let [requested, end] = [self.next, head].map(|index| self.node.position(index));
        Err(Error::LostEnd { asked: requested, end })
    }
}

#[async_trait]
impl Reader for GroupReader {
    async fn next(&mut self, wait: Duration) -> Result<Batch, Error> {
        self.check_position().await?;
        let before = self.next;
        let batch = self.batch().await?;
        // Return progress even if it is only gaps, because a read barrier may be waiting for the last one.
        if self.next > before {
            return Ok(batch);
        }
        // A timeout yields an empty batch.
        self.wait_for_entries(wait).await;
        self.batch().await
    }

    async fn commit(&mut self, _: Position) -> Result<(), Error> {
        Ok(())
    }
}

fn check(node: &RaftNode, next: u64) -> Result<(), Error> {
    let first = node.store.first();
    if next < first {
        let [requested, earliest] = [next, first].map(|index| node.position(index));
        return Err(Error::Trimmed { asked: requested, earliest });
    }
    Ok(())
}

/// Returns the first index in `range` whose entry is visible to readers.
///
/// # Errors
/// Fails if the disk cannot be read.
pub(crate) async fn first_visible(node: &RaftNode, range: Range<u64>) -> Result<Option<u64>, Error> {
    let mut from = range.start;
    while from < range.end {
        let read = node.store.read(from..range.end, PEEK_BYTES).await.map_err(damaged)?;
        let Some(last) = read.last().map(|entry| entry.log_id.index()) else { return Ok(None) };
        let visible =
            read.iter().find(|entry| is_visible(entry, node.store.is_dropped(entry.log_id.index())));
        if let Some(visible) = visible {
            return Ok(Some(visible.log_id.index()));
        }
        from = last + 1;
    }
    Ok(None)
}

fn damaged(error: log_store::Error) -> Error {
    Error::Invalid(error.to_string())
}

/// Whether the entry is visible to readers. An undecodable entry counts as visible, so that they get the
/// error.
fn is_visible(entry: &Entry, is_dropped: bool) -> bool {
    let EntryPayload::Normal(proposal) = &entry.payload else { return false };
    match codec::kind(&proposal.record) {
        Ok(Kind::Published(_) | Kind::Sealed(_)) => false,
        Ok(Kind::Record | Kind::Ingested(..)) => !is_dropped,
        Err(_) => true,
    }
}

/// Decodes an entry for readers, unless it is a gap. `is_dropped` tells whether it was out of sequence or after a seal.
pub(super) fn stored(
    genesis: &Genesis,
    entry: Entry,
    is_dropped: bool,
) -> Option<Result<StoredEntry, Error>> {
    if !is_visible(&entry, is_dropped) {
        return None;
    }
    let EntryPayload::Normal(Proposal { log_time, record }) = entry.payload else { return None };
    let position = genesis.position(entry.log_id.index());
    let (kind, BorrowedRecord { value, headers }) = match codec::decode_borrowed(&record) {
        Ok(decoded) => decoded,
        Err(error) => return Some(Err(Error::Invalid(format!("at position {position}: {error}")))),
    };
    let mut body = record::decode_parts(value.as_ref(), &headers);
    if let Kind::Ingested(from, _) = kind {
        body = proposed(&from, body);
    }
    let term = i32::try_from(entry.log_id.committed_leader_id().term).ok();
    Some(Ok(StoredEntry {
        mark: EntryFingerprint::of_parts(value.as_deref(), &headers, log_time, term),
        entry: entry::Entry { position, log_time, body },
    }))
}

/// Adapts a record from the proposals topic.
///
/// A command without an ID is identified by its topic and offset. Control entries and Decree's own records
/// become void, because any proposer can write to that topic.
fn proposed(from: &Ingested, mut body: Body) -> Body {
    if let Body::Command(command) = &mut body {
        // A producer is no class's own client.
        command.take_proposing_class();
    }
    match body {
        Body::Command(command) if command.is_totals() => {
            Body::Void("totals records are not accepted from the proposals topic".into())
        }
        Body::Command(command) if command.is_trigger() => {
            Body::Void("a schedule's triggers are not accepted from the proposals topic".into())
        }
        Body::Command(command) if command.is_subscription_record() => {
            Body::Void("a subscription's records are not accepted from the proposals topic".into())
        }
        Body::Command(command) if command.is_import() => {
            Body::Void("the records of an import are not accepted from the proposals topic".into())
        }
        Body::Command(command) if command.id.is_none() => {
            let source = Some(format!("kafka:{}/0", from.topic));
            Body::Command(Command { source, id: Some(from.offset.to_string()), ..command })
        }
        Body::Control(_) => Body::Void("control entries are not accepted from the proposals topic".into()),
        Body::Command(_) | Body::Void(_) => body,
    }
}

#[cfg(test)]
mod tests {
    use decree_wire::attributes::{TYPE_SCHEDULE, TYPE_SUBSCRIPTION, TYPE_TOTALS};
    use decree_wire::control::{Barrier, Control};

    use super::*;

    #[test]
    fn an_ingested_command_defaults_its_id_to_the_offset_and_control_records_are_void() {
        let from = Ingested { number: 3, topic: "id".into(), offset: 70 };
        let identity = |command: Command| match proposed(&from, Body::Command(command)) {
            Body::Command(Command { id, source, .. }) => (id.unwrap(), source),
            other => panic!("{other:?}"),
        };
        assert_eq!(identity(Command::default()), ("70".into(), Some("kafka:id/0".into())));
        let named = Command { id: Some("own".into()), ..Command::default() };
        assert_eq!(identity(named), ("own".into(), None));
        let mut marked = Command::default();
        marked.set_proposing_class("a".into());
        assert_eq!(
            proposed(&from, Body::Command(marked)),
            proposed(&from, Body::Command(Command::default()))
        );
        let control = Control::Barrier(Barrier { agent: "a".into() });
        assert!(matches!(proposed(&from, Body::Control(control)), Body::Void(_)));
        for kind in [TYPE_TOTALS, TYPE_SCHEDULE, TYPE_SUBSCRIPTION] {
            let reserved = Command { kind: Some(kind.into()), ..Command::default() };
            assert!(matches!(proposed(&from, Body::Command(reserved)), Body::Void(_)));
        }
    }
}
