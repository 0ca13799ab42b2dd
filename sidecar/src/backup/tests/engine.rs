//! An engine that exports and imports, without any replica.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::document::skips::Place;
use decree_wire::position::Position;
use decree_wire::settings::{ClassSettings, Dedup, Settings};
use futures::{StreamExt, stream};
use serde_json::json;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::backup::error::{Error, blocking};
use crate::backup::export::Export;
use crate::backup::export::request::{Point, Request};
use crate::backup::export::source::{Agents, Source};
use crate::backup::format::verify::verify;
use crate::backup::import::{self, Import, Target};
use crate::log::memory::MemoryLog;
use crate::log::{Log, NewEntry, StoredEntry};
use crate::protocol::erasure::Erasure;
use crate::protocol::note::{Content, HandoverNote, Note};
use crate::protocol::revisions::{Format, Revisions, StoredRevisions};
use crate::protocol::subscriptions::ledger::Ledger;
use crate::replica::Values;
use crate::snapshot::Snapshots;
use crate::snapshot::manifest::{AppState, LoggedEvents, Manifest, SnapshotId};
use crate::snapshot::part::{PartReader, PartWriter};
use crate::snapshot::staging::StagingArea;
use crate::snapshot::store::fetch_or_mark;

/// Later than every entry, but earlier than the time at which any snapshot is stored.
pub(super) const BEFORE_STORED: i64 = 1 << 45;

/// An engine with one class, whose agents the test plays.
pub(crate) struct Engine {
    pub(super) class: &'static str,
    pub(crate) settings: Settings,
    pub(crate) log: Arc<dyn Log>,
    pub(crate) snapshots: Snapshots,
    pub(super) revisions: Revisions,
    /// The last erasure that the next snapshot knows.
    pub(super) erasure: Option<Erasure>,
    area: StagingArea,
    _folder: TempDir,
}

impl Engine {
    pub(crate) async fn new(class: &'static str) -> Self {
        let mut engine = Self::with_empty_log(class);
        engine.set_handover(true).await;
        engine
    }

    pub(crate) fn with_empty_log(class: &'static str) -> Self {
        let name = json!({"namespace": "n", "name": class});
        let level = decree_wire::PROTOCOL_LEVEL;
        let settings =
            json!({"engine": name, "cluster": "c", "level": level, "dedup": Dedup::default(), "classes": {}});
        let settings = serde_json::from_value::<Settings>(settings).unwrap();
        let folder = TempDir::new().unwrap();
        let area = StagingArea::new(folder.path(), None);
        let snapshots = Snapshots::temporary(settings.engine.clone(), &folder.path().join("store"), &area);
        let log: Arc<dyn Log> = Arc::new(MemoryLog::new());
        snapshots.attach(Arc::clone(&log));
        let revisions = Revisions::default();
        Self { class, settings, log, snapshots, revisions, erasure: None, area, _folder: folder }
    }

    pub(super) async fn read(&self, position: Position) -> StoredEntry {
        self.log.read(position).await.unwrap().next(Duration::ZERO).await.unwrap().entries.remove(0)
    }

    /// Advances a ledger over the entries at `positions`, as a replica does.
    pub(super) async fn follow(&self, mut ledger: Ledger, positions: Range<u64>) -> Ledger {
        for position in positions {
            ledger.observe(&self.read(Position(position)).await.entry);
        }
        ledger
    }

    /// The values of the oldest snapshot.
    pub(super) async fn stored_values(&self) -> Values {
        let catalog = self.snapshots.refresh().await.unwrap();
        let staging = self.area.create().unwrap();
        let part = &catalog.snapshots[0].values;
        fetch_or_mark(&*self.snapshots.store().unwrap(), part, &staging).await.unwrap();
        Values::read(PartReader::open(&staging, part).unwrap()).unwrap()
    }

    pub(super) async fn append(&mut self, entry: &NewEntry) -> Position {
        let position = self.log.append(entry).await.unwrap();
        let stored = self.read(position).await;
        self.revisions.observe(&stored.entry, self.class);
        position
    }

    pub(super) async fn set_handover(&mut self, is_enabled: bool) {
        let mut class = ClassSettings::default();
        class.extensions.handover = is_enabled;
        self.settings.classes.insert(self.class.into(), class);
        let entry = NewEntry::Control(Control::Settings(self.settings.clone()));
        self.append(&entry).await;
    }

    pub(super) async fn note(&mut self, step: HandoverNote) -> Position {
        let note = Note { agent: "pod".into(), class: self.class.into(), content: Content::Handover(step) };
        self.append(&note.entry()).await
    }

    pub(super) async fn command(&mut self) {
        self.append(&NewEntry::Command(Command::default())).await;
    }

    /// Stores a snapshot of `v1`, by an agent that has read ahead to the log's end.
    pub(crate) async fn snapshot(&self, position: Position) -> String {
        self.store_snapshot(position, None).await
    }

    /// The same for the origin of the handover at `origin_of`, if given.
    pub(super) async fn store_snapshot(&self, position: Position, origin_of: Option<Position>) -> String {
        self.store_snapshot_ending_at(&self.read(position).await, origin_of).await
    }

    pub(super) async fn store_snapshot_ending_at(
        &self,
        entry: &StoredEntry,
        origin_of: Option<Position>,
    ) -> String {
        let position = entry.entry.position;
        let store = self.snapshots.store().unwrap();
        let staging = self.area.create().unwrap();
        let log = self.log.incarnation().await.unwrap();
        let id = SnapshotId { origin_of, ..SnapshotId::new(self.class.into(), log.clone(), position) };
        let mut content = Values::initial(entry, self.settings.clone());
        content.subscriptions = self.follow(Ledger::default(), 0..position.next().0).await;
        let last = Place { log: log.clone(), position: Position(self.log.head().await.unwrap().0 - 1) };
        let events = LoggedEvents {
            pending: None,
            unsent_from: content.subscriptions.unsent_from(),
            appended_by: (origin_of.is_some() || !content.subscriptions.is_empty()).then_some(last),
        };
        let mut values = PartWriter::create(&staging, id.part_name("values")).unwrap();
        serde_json::to_writer(&mut values, &content).unwrap();
        let revisions = self.revisions.clone();
        let revision = "v1".into();
        let manifest = Manifest {
            time: BEFORE_STORED + 1,
            erasure: self.erasure,
            agent: "pod".into(),
            skips: Default::default(),
            values: values.finish().unwrap(),
            outcomes: PartWriter::create(&staging, id.part_name("outcomes")).unwrap().finish().unwrap(),
            window: Vec::new(),
            events,
            state: AppState::Commands { segments: Vec::new() },
            revisions: Some(Box::new(StoredRevisions {
                format: Format::V1,
                revisions,
                log,
                revision,
                began: None,
            })),
            id,
        };
        for part in manifest.parts() {
            store.upload(&part.name, &staging.path(&part.name)).await.unwrap();
        }
        store.write(&manifest.name(), manifest.encode().unwrap()).await.unwrap();
        manifest.name()
    }

    pub(crate) async fn export(&self, since: Option<Point>, until: Option<Point>) -> Result<Vec<u8>, Error> {
        self.export_with(Agents::Stopped, since, until).await
    }

    pub(super) async fn export_with(
        &self,
        agents: Agents,
        since: Option<Point>,
        until: Option<Point>,
    ) -> Result<Vec<u8>, Error> {
        let source = Source {
            engine: self.settings.engine.clone(),
            log: Arc::clone(&self.log),
            snapshots: Some((self.snapshots.store()?, self.area.clone())),
            skips: Default::default(),
            unaffected: Default::default(),
            accepted_replay: None,
            agents,
        };
        let request = Request { since, until, ..Request::default() };
        let export = Box::pin(Export::plan(source, request)).await?;
        let mut file = Vec::new();
        blocking(move || export.write(&mut file).map(|()| file)).await
    }

    pub(crate) async fn import(&mut self, file: &[u8], accepted: Option<u64>) -> Result<(), Error> {
        let import = Import::new(Target {
            engine: self.settings.engine.clone(),
            agent: "pod".into(),
            class: self.class.into(),
            backend: Arc::clone(&self.log),
            starts_at_zero: true,
            snapshots: self.snapshots.clone(),
            events: Default::default(),
        });
        let first_position = Some(verify(file)?.first_position);
        let accepted_replay = accepted.map(Position);
        import.configure(import::Settings { first_position, object: None, accepted_replay });
        self.log = import.log();
        let work = async {
            import.upload(stream::iter([Ok(file.to_vec().into())]).boxed()).await?;
            while self.log.read(Position(0)).await.is_err_and(|error| error.import_message().is_some()) {
                sleep(Duration::from_millis(10)).await;
            }
            Ok::<_, Error>(())
        };
        tokio::select! {
            result = timeout(Duration::from_secs(60), work) => result.unwrap(),
            () = Box::pin(import.run()) => panic!("the import has stopped"),
        }
    }
}

pub(super) fn at(position: u64) -> Option<Point> {
    Some(Point::Position(Position(position)))
}
