//! The imported entries on this agent's disk.

use std::sync::Arc;

use decree_wire::position::Position;

use super::adapt::Adapter;
use super::frame_runs::FrameRuns;
use super::unpack::open_section;
use crate::backup::error::Error;
use crate::backup::format::entry;
use crate::backup::format::frame::Chain;
use crate::backup::format::header::{Content, Header};
use crate::log::StoredEntry;
use crate::snapshot::part::PartReader;
use crate::snapshot::staging::Staging;

/// Size limits of one batch.
const BATCH: usize = 500;
const BATCH_BYTES: usize = 1 << 20;

/// A complete import.
#[derive(Debug)]
pub(super) struct ImportedContent {
    pub(super) id: Chain,
    pub(super) header: Header,
    pub(super) adapter: Adapter,
    pub(super) staging: Staging,
    /// The first position of each staged section.
    pub(super) sections: Vec<Position>,
    pub(super) frames: FrameRuns,
    /// The position of the export's last frame in the new log.
    pub(super) end: Position,
}

/// Reads the imported entries in order.
pub(super) struct Cursor {
    content: Arc<ImportedContent>,
    next: Position,
    /// The index of the next section to open.
    section: usize,
    open: Option<PartReader>,
}

impl Cursor {
    pub(super) fn new(content: Arc<ImportedContent>, from: Position) -> Self {
        let section = content.sections.partition_point(|first| *first <= from).saturating_sub(1);
        Self { content, next: from, section, open: None }
    }

    /// The next entries, or none at the end. Blocks.
    pub(super) fn read(&mut self) -> Result<Vec<StoredEntry>, Error> {
        let ImportedContent { header, adapter, staging, sections, .. } = &*self.content;
        let mut entries = Vec::new();
        let mut bytes = 0;
        if self.next == Position(0) && matches!(header.content, Content::Seed { .. }) {
            entries.push(adapter.seed_settings(header.created).0);
            self.next = Position(1);
        }
        while entries.len() < BATCH && bytes < BATCH_BYTES {
            let Some(record) = self.open.as_mut().map(PartReader::record).transpose()?.flatten() else {
                let Some(first) = sections.get(self.section) else { break };
                self.open = Some(open_section(staging, *first)?);
                self.section += 1;
                continue;
            };
            let length = record.len();
            let mut stored = entry::decode(record.into())?;
            if stored.entry.position >= self.next {
                adapter.entry(&mut stored.entry.body);
                self.next = stored.entry.position.next();
                bytes += length;
                entries.push(stored);
            }
        }
        Ok(entries)
    }
}
