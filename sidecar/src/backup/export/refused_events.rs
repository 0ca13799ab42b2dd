//! Adds the refused events from before an export's snapshots, so that a new engine can still resend them.
//!
//! They can lie far back in the log, so the export reads only their entries, and not the events in between.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use decree_wire::position::Position;

use super::reader::{ExportReader, is_readable};
use crate::backup::error::Error;
use crate::backup::format::header::Header;
use crate::log::{Log, StoredEntry};
use crate::protocol::subscriptions::ledger::Ledger;

#[derive(Debug)]
pub(super) struct RefusedEvents {
    log: Arc<dyn Log>,
    unread: BTreeSet<Position>,
    ready: VecDeque<StoredEntry>,
}

impl RefusedEvents {
    /// Finds those before the header's backlog that are neither trimmed nor being erased. `subscriptions` are those at
    /// the header's start.
    pub(super) async fn find(
        log: &Arc<dyn Log>,
        header: &Header,
        subscriptions: &Ledger,
    ) -> Result<Self, Error> {
        let erasures = header.snapshots().iter().filter_map(|manifest| Some(manifest.erasure?.position));
        let kept = erasures.fold(log.earliest_event().await?, Position::max)..header.backlog_start();
        let mut unread: BTreeSet<_> =
            subscriptions.refused_entries().filter(|entry| kept.contains(entry)).collect();
        while let Some(&first) = unread.first()
            && !is_readable(&**log, first).await?
        {
            unread.remove(&first);
        }
        Ok(Self { log: Arc::clone(log), unread, ready: VecDeque::new() })
    }

    /// The position of the first entry that has not been read.
    pub(super) fn first(&self) -> Option<Position> {
        self.unread.first().copied()
    }

    /// The next entry. After the last one, it keeps returning `None`.
    pub(super) async fn next(&mut self) -> Result<Option<StoredEntry>, Error> {
        while self.ready.is_empty()
            && let Some(first) = self.first()
        {
            let mut reader = ExportReader::open(&self.log, first).await?;
            while reader.position() <= first {
                let entries = reader.read(first.next()).await?.into_iter();
                self.ready.extend(entries.filter(|stored| self.unread.contains(&stored.entry.position)));
            }
            self.unread = self.unread.split_off(&reader.position());
        }
        Ok(self.ready.pop_front())
    }
}
