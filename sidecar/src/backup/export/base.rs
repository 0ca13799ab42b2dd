//! Chooses what an export starts from: a snapshot of each class, or the log's start.

use std::collections::BTreeMap;
use std::sync::Arc;

use decree_wire::control::Control;
use decree_wire::delivery::format_time;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::settings::{ClassSettings, Settings};

use super::candidates::{Candidates, Chosen, read_values};
use super::log_start::{self, LogStart};
use super::reader::{EntryReader, is_readable};
use super::request::{Request, is_within};
use super::source::Source;
use crate::backup::error::Error;
use crate::backup::format::header::Trailer;
use crate::protocol::subscriptions::ledger::Ledger;
use crate::snapshot::catalog::Catalog;
use crate::snapshot::manifest::{Lineage, Manifest};
use crate::snapshot::store::Store;

#[derive(Debug)]
pub(super) struct Base {
    /// One for each class, or none.
    pub(super) snapshots: Vec<Manifest>,
    /// Has their files, if the source's store lacks some.
    pub(super) store: Option<Arc<dyn Store>>,
    /// The settings at the start.
    pub(super) settings: Settings,
    pub(super) subscriptions: Ledger,
    /// The export's end if no entry follows.
    pub(super) start: Trailer,
}

impl Base {
    pub(super) async fn choose(
        source: &Source,
        request: &Request,
        lineage: &Lineage,
        head: Position,
    ) -> Result<Self, Error> {
        let catalog = load_catalog(source, lineage, head).await?;
        let choice = Choice::of_newest(source, request, &catalog, head).await?;
        if !is_readable(&*source.log, Position(0)).await? {
            return match choice.complete() {
                Some(base) => Ok(base),
                None => choice.fill_from_oldest().await,
            };
        }
        if let Some(base) = choice.complete()
            && !choice.may_lack_added_class().await?
        {
            return Ok(base);
        }
        choice.fill_from_log_start().await
    }

    fn of_log_start(start: LogStart) -> Self {
        Self {
            snapshots: Vec::new(),
            store: None,
            settings: start.settings,
            subscriptions: Ledger::default(),
            start: Trailer::default(),
        }
    }
}

/// The snapshots that are chosen so far.
struct Choice<'a> {
    source: &'a Source,
    request: &'a Request,
    catalog: &'a Catalog,
    head: Position,
    /// For each class that has any snapshot.
    candidates: BTreeMap<&'a str, Candidates<'a>>,
    chosen: BTreeMap<String, Chosen>,
}

impl<'a> Choice<'a> {
    async fn of_newest(
        source: &'a Source,
        request: &'a Request,
        catalog: &'a Catalog,
        head: Position,
    ) -> Result<Self, Error> {
        let mut choice =
            Self { source, request, catalog, head, candidates: BTreeMap::new(), chosen: BTreeMap::new() };
        for manifest in &catalog.snapshots {
            let class = manifest.id.class.as_str();
            if !choice.candidates.contains_key(class) {
                let candidates = Candidates::find(source, catalog, class, request.until, head).await?;
                choice.add(candidates.newest(request.since).await?);
                choice.candidates.insert(class, candidates);
            }
        }
        Ok(choice)
    }

    fn add(&mut self, snapshots: impl IntoIterator<Item = Chosen>) {
        for chosen in snapshots {
            self.chosen.entry(chosen.manifest.id.class.clone()).or_insert(chosen);
        }
    }

    /// Returns `None` unless every class at the earliest chosen snapshot has one.
    fn complete(&self) -> Option<Base> {
        let Chosen { manifest, values } =
            self.chosen.values().min_by_key(|chosen| chosen.manifest.id.position)?;
        values.settings.classes.keys().all(|class| self.chosen.contains_key(class)).then(|| Base {
            snapshots: self.chosen.values().map(|chosen| chosen.manifest.clone()).collect(),
            store: None,
            settings: values.settings.clone(),
            subscriptions: values.subscriptions.clone(),
            start: Trailer {
                last: manifest.id.position,
                time: values.log_time,
                read_only: values.settings.is_read_only(),
                ..Trailer::default()
            },
        })
    }

    /// Whether a class that was added after the chosen snapshots may need the log's start.
    async fn may_lack_added_class(&self) -> Result<bool, Error> {
        // A shared first start is at the log's start, from which any class that was added later can replay.
        if self.chosen.values().any(|chosen| chosen.manifest.is_shared_start()) {
            return Ok(true);
        }
        let classes = self.latest_classes().await?;
        Ok(classes
            .iter()
            .any(|(name, class)| !class.extensions.starts_now && !self.chosen.contains_key(name)))
    }

    /// The classes from the engine's newest snapshot up to the export's end.
    async fn latest_classes(&self) -> Result<BTreeMap<String, ClassSettings>, Error> {
        let Some(newest) = self.catalog.snapshots.last() else { return Ok(BTreeMap::new()) };
        let values = read_values(self.source, newest).await?;
        let mut classes = values.map(|values| values.settings.classes).unwrap_or_default();
        let mut reader = EntryReader::open(&self.source.log, newest.id.position).await?;
        while let Some(entry) = reader.next_before(self.head).await?
            && is_within(self.request.until, entry.position, entry.log_time)
        {
            if let Body::Control(Control::Settings(settings)) = entry.body {
                classes.extend(settings.classes);
            }
        }
        Ok(classes)
    }

    async fn oldest(&self, class: &str) -> Result<Option<Chosen>, Error> {
        match self.candidates.get(class) {
            Some(candidates) => candidates.oldest().await,
            None => Ok(None),
        }
    }

    /// Starts the remaining classes where they began. If that skips an origin which a restore needs, the selection
    /// refuses the export.
    async fn fill_from_log_start(mut self) -> Result<Base, Error> {
        let start = LogStart::read(&*self.source.log, self.request.until).await?;
        for (class, settings) in &start.settings.classes {
            if settings.extensions.awaits_origin && self.request.since.is_some() {
                self.add(self.oldest(class).await?);
            }
        }
        let needs_snapshots = self.candidates.iter().any(|(class, candidates)| {
            self.chosen.get(*class).is_some_and(|chosen| candidates.is_irreplaceable(&chosen.manifest))
        });
        if !needs_snapshots {
            return Ok(Base::of_log_start(start));
        }
        let lineage = &self.catalog.lineage;
        let mut empty = Vec::new();
        for (class, settings) in self.all_classes(&start).await? {
            let starts_now = settings.extensions.starts_now;
            if starts_now {
                self.add(self.oldest(&class).await?.filter(|oldest| oldest.manifest.is_start()));
            }
            if !self.chosen.contains_key(&class) {
                let values = start.values(self.source, lineage, &class, starts_now).await?;
                if is_within(self.request.until, values.position(), values.log_time) {
                    empty.push((class, values));
                }
            }
        }
        let mut store = None;
        if !empty.is_empty() {
            let (snapshots, overlay) = log_start::store_empty(self.source, lineage, empty).await?;
            self.add(snapshots);
            store = Some(overlay);
        }
        let base = self.complete();
        let base = base.ok_or_else(|| Error::Refused("not every class has a usable snapshot".into()))?;
        Ok(Base { store, ..base })
    }

    /// The classes at the log's start, at the chosen snapshots, and from the newest snapshot on. Finding only those at the
    /// export's end could mean reading the whole log twice.
    async fn all_classes(&self, start: &LogStart) -> Result<BTreeMap<String, ClassSettings>, Error> {
        let mut classes = start.settings.classes.clone();
        for chosen in self.chosen.values() {
            classes.extend(chosen.values.settings.classes.clone());
        }
        classes.extend(self.latest_classes().await?);
        Ok(classes)
    }

    /// On a trimmed log, a backtest reaches back as far as it can, and a restore is refused.
    async fn fill_from_oldest(mut self) -> Result<Base, Error> {
        if self.request.since.is_some() {
            for class in self.candidates.keys().copied().collect::<Vec<_>>() {
                self.add(self.oldest(class).await?);
            }
        }
        match self.complete() {
            Some(base) => Ok(base),
            None => Err(Error::Refused(self.why_trimmed().await?)),
        }
    }

    async fn why_trimmed(mut self) -> Result<String, Error> {
        self.chosen.clear();
        for candidates in std::mem::take(&mut self.candidates).into_values() {
            if let Some(manifest) = candidates.earliest().await?
                && let Some(values) = read_values(self.source, manifest).await?
            {
                self.add([Chosen { manifest: manifest.clone(), values }]);
            }
        }
        let snapshots = self.complete().map(|base| base.snapshots).unwrap_or_default();
        Ok(match snapshots.iter().map(|manifest| (manifest.needed_until(), manifest.time)).max() {
            Some((position, time)) => format!(
                "the history was trimmed, and the earliest point that can be exported is position {position} at {}; \
                 set spec.snapshots.retain to keep more",
                format_time(time)
            ),
            None => {
                "the log was trimmed, and not every class has a usable snapshot; run decree snapshot".into()
            }
        })
    }
}

/// The snapshots that need no entry from `head` on.
async fn load_catalog(source: &Source, lineage: &Lineage, head: Position) -> Result<Catalog, Error> {
    let mut catalog = match &source.snapshots {
        Some((store, _)) => Catalog::load(&**store, lineage.clone()).await?,
        None => Catalog::new(lineage.clone(), Default::default()),
    };
    catalog.skips.clone_from(&source.skips);
    catalog.unaffected.clone_from(&source.unaffected);
    catalog.snapshots.retain(|manifest| manifest.needed_until() < head);
    Ok(catalog)
}
