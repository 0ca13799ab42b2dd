//! An export file as a source. It is verified and indexed once, when it is opened.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::ops::Range;
use std::sync::Arc;

use decree_wire::command::Fingerprint;
use decree_wire::entry::Body;
use decree_wire::origin::Origin;
use decree_wire::position::{EngineName, Incarnation, Position};
use xxhash_rust::xxh3::xxh3_128;

use super::explain::explain;
use super::json::line;
use super::list::list;
use super::query::{Error, Lookup, Page, Query};
use super::scan::Scan;
use super::source::{Facts, Reach, Source};
use super::story::Story;
use crate::backup::indexed::IndexedExport;
use crate::backup::{self, StateChange, Summary};
use crate::log::StoredEntry;
use crate::replica::log_index::LogIndex;
use crate::replica::{IdentityKey, decode_window_record};
use crate::snapshot::manifest::Lineage;
use crate::snapshot::part::Part;
use crate::util::buffer::BufferPool;
use crate::util::task::spawn_blocking;

/// An open export. It keeps about 100 bytes for each command in memory. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ExportFile {
    pub(super) content: Arc<Content>,
    pub(super) facts: Facts,
}

#[derive(Debug)]
pub(super) struct Content {
    indexed: IndexedExport,
    ids: Ids,
}

#[derive(Debug, Default)]
struct Ids {
    /// Every delivered command, by the hash of its identity and its position.
    window: BTreeMap<(u128, Position), Fingerprint>,
    /// See [`Source::find_other`]. By the hash of the ID.
    others: BTreeMap<u128, Position>,
}

impl ExportFile {
    /// Reads the whole export. Blocks.
    ///
    /// # Errors
    /// Fails if it is not valid, or the temporary directory has no space for its entries.
    pub fn open(mut from: impl Read) -> Result<Self, backup::Error> {
        let indexed = IndexedExport::new(&mut from)?;
        // An export of an application's data has neither an engine nor an epoch.
        let unnamed = || Origin::new(EngineName { namespace: String::new(), name: String::new() });
        let origin = indexed.header.history().map_or_else(unnamed, |history| history.origin.clone());
        let incarnation =
            origin.epochs.last().map_or(Incarnation(String::new()), |last| last.incarnation.clone());
        let facts = Facts {
            positions: indexed.header.start()..indexed.end,
            reach: Reach::Export,
            lineage: Lineage { incarnation, ancestors: origin.epochs.clone() },
            origin,
            class: None,
            replicating: None,
            snapshots: indexed.header.snapshots().to_vec(),
            index: Arc::default(),
            buffers: BufferPool::default(),
        };
        let mut content = Content { indexed, ids: Ids::default() };
        let ids = index(&Scan::new(&content, &facts));
        content.ids = ids.map_err(|error| backup::Error::Unavailable(error.to_string()))?;
        Ok(Self { content: Arc::new(content), facts })
    }

    pub fn summary(&self) -> &Summary {
        &self.content.indexed.summary
    }

    /// Names the `replicate` classes, which the log does not.
    pub fn set_replicating(&mut self, classes: BTreeSet<String>) {
        self.facts.replicating = Some(classes);
    }

    /// # Errors
    /// Fails if the command is not found.
    pub async fn story(&self, lookup: &Lookup) -> Result<Story, Error> {
        let lookup = lookup.clone();
        let mut story = self.scan(move |scan| explain(scan, &lookup)).await?;
        for (class, revisions) in &self.summary().revisions {
            let resync = revisions.crossed.iter().find(|crossing| {
                crossing.change == StateChange::Resync && crossing.position >= story.position
            });
            if let Some(resync) = resync
                && story.classes.iter().any(|told| told.class == *class && told.status.is_some())
            {
                story.notes.push(format!(
                    "A resync at position {} gave class {class} the state and outcomes of one pod. Another pod may have \
                     answered the client differently.",
                    resync.position
                ));
            }
        }
        Ok(story)
    }

    /// # Errors
    /// Fails if the query is invalid.
    pub async fn list(&self, query: &Query) -> Result<Page, Error> {
        let query = query.clone();
        self.scan(move |scan| list(scan, &query)).await
    }

    /// Visits the entries as `/v1/decisions` encodes them, until `visit` returns `false`.
    ///
    /// # Errors
    /// Fails if the temporary copy cannot be read.
    pub async fn lines(
        &self,
        positions: Range<Position>,
        mut visit: impl FnMut(Position, String) -> bool,
    ) -> Result<(), Error> {
        let file = self.clone();
        let (sender, mut lines) = tokio::sync::mpsc::channel(64);
        let reading = spawn_blocking(move || {
            let engine = file.summary().engine.as_ref().unwrap_or(&file.facts.origin.engine);
            file.content.indexed.read(positions, |StoredEntry { entry, .. }| {
                sender
                    .blocking_send((entry.position, line(&entry, engine, &file.facts.lineage.incarnation)))
                    .is_ok()
            })
        });
        while lines.recv().await.is_some_and(|(position, line)| visit(position, line)) {}
        drop(lines);
        reading.await.map_err(Error::unavailable)?.map_err(Error::unavailable)
    }

    async fn scan<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Scan<'_>) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let Self { content, facts } = self.clone();
        spawn_blocking(move || work(&Scan::new(&*content, &facts))).await.map_err(Error::unavailable)?
    }
}

/// Decides every entry, to fill the source's index and collect the IDs.
fn index(scan: &Scan<'_>) -> Result<Ids, Error> {
    let facts = scan.facts;
    let mut ids = Ids::default();
    for segment in facts.snapshots.iter().flat_map(|manifest| &manifest.window) {
        scan.records(&segment.part, |record| {
            let (position, key, fingerprint) = decode_window_record(record).map_err(Error::unavailable)?;
            if position < facts.positions.start {
                ids.window.insert((xxh3_128(&key.0), position), fingerprint);
            }
            Ok(true)
        })?;
    }
    let Some(start) = scan.nearest_state(facts.positions.start)? else { return Ok(ids) };
    let mut decider = facts.shared_decider(&start.state);
    let mut index = LogIndex::starting_at(start);
    scan.read(facts.positions.clone(), |stored| {
        let position = stored.entry.position;
        let input = decider.identify(stored);
        let earlier = input.key().and_then(|key| ids.find(key, position));
        let decided = decider.decide(input, earlier);
        index.observe(&decided);
        let row = decided.window_row();
        ids.window.extend(row.map(|(key, fingerprint)| ((xxh3_128(&key.0), position), fingerprint)));
        if let Body::Command(command) = decided.body()
            && let Some(id) = &command.id
            && (row.is_some() && command.source.is_some()
                || earlier.is_none() && decided.undelivered_result().is_some())
        {
            ids.others.insert(xxh3_128(id.as_bytes()), position);
        }
        Ok(true)
    })?;
    *facts.index.lock() = index;
    Ok(ids)
}

impl Ids {
    fn find(&self, key: &IdentityKey, end: Position) -> Option<(Position, Fingerprint)> {
        let hash = xxh3_128(&key.0);
        let ((_, position), fingerprint) = self.window.range((hash, Position(0))..(hash, end)).next_back()?;
        Some((*position, *fingerprint))
    }
}

impl Source for Content {
    fn read(
        &self,
        positions: Range<Position>,
        visit: &mut dyn FnMut(StoredEntry) -> bool,
    ) -> Result<(), Error> {
        match self.indexed.header.start() {
            start if positions.start < start => {
                Err(Error::NotFound(format!("the export starts at position {start}")))
            }
            _ => self.indexed.read(positions, visit).map_err(Error::unavailable),
        }
    }

    fn part(&self, part: &Part) -> Result<Box<dyn Read + '_>, Error> {
        self.indexed
            .part(&part.name)
            .ok_or_else(|| Error::Unavailable(format!("the export lacks {}", part.name)))
    }

    fn find(&self, key: &IdentityKey, end: Position) -> Result<Option<(Position, Fingerprint)>, Error> {
        Ok(self.ids.find(key, end))
    }

    fn find_other(&self, id: &str) -> Option<Position> {
        self.ids.others.get(&xxh3_128(id.as_bytes())).copied()
    }

    fn revision(&self, class: &str, position: Position) -> Option<String> {
        self.indexed.summary.revisions.get(class)?.at(position)
    }
}
