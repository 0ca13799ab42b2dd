//! Tests of exports and imports of a class that has changed its revision.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::command::Command;
use decree_wire::control::Control;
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
use crate::log::note::{self, Content, HandoverNote, Note};
use crate::log::{Log, NewEntry, StoredEntry};
use crate::replica::Values;
use crate::revisions::{Format, Revisions, StoredRevisions};
use crate::snapshot::manifest::{AppState, Manifest, SnapshotId};
use crate::snapshot::part::PartWriter;
use crate::snapshot::staging::StagingArea;
use crate::snapshot::{Snapshots, checked_json};

/// Later than every entry, but earlier than the time at which any snapshot is stored.
const BEFORE_STORED: i64 = 1 << 45;

/// An engine with one class, whose agents the test plays.
struct Engine {
    class: &'static str,
    settings: Settings,
    log: Arc<dyn Log>,
    snapshots: Snapshots,
    revisions: Revisions,
    area: StagingArea,
    _folder: TempDir,
}

impl Engine {
    async fn new(class: &'static str) -> Self {
        let (name, level) = (json!({"namespace": "n", "name": class}), decree_wire::PROTOCOL_LEVEL);
        let settings =
            json!({"engine": name, "cluster": "c", "level": level, "dedup": Dedup::default(), "classes": {}});
        let (settings, folder) =
            (serde_json::from_value::<Settings>(settings).unwrap(), TempDir::new().unwrap());
        let area = StagingArea::new(folder.path(), None);
        let snapshots = Snapshots::temporary(settings.engine.clone(), &folder.path().join("store"), &area);
        let log: Arc<dyn Log> = Arc::new(MemoryLog::new());
        snapshots.attach(Arc::clone(&log));
        let mut engine =
            Self { class, settings, log, snapshots, revisions: Revisions::default(), area, _folder: folder };
        engine.set_handover(true).await;
        engine
    }

    /// Revision `v1` is active from position 1. Commands are at 2, 3 and 5, and a handover to `v2` begins at 4.
    async fn handing_over(voters: usize) -> Self {
        let mut engine = Self::new("a").await;
        engine.note(HandoverNote::Claim { revision: "v1".into() }).await;
        engine.command().await;
        engine.command().await;
        let request = note::Request { revision: Some("v2".into()), generation: 1, voters };
        engine.note(HandoverNote::Begin { after: Position(1), request }).await;
        engine.command().await;
        engine
    }

    /// Continues [`Self::handing_over`] up to the activation at position 8. Also returns the name of the origin.
    async fn handed_over(stop: u64) -> (Self, String) {
        let (mut engine, begin, position) = (Self::handing_over(1).await, Position(4), Position(stop));
        engine.note(HandoverNote::Stopped { begin, position, vote: String::new() }).await;
        let name = engine.snapshot(position).await;
        engine.note(HandoverNote::Saved { begin }).await;
        engine.note(HandoverNote::Activate { begin, origin: Some(position), address: None }).await;
        (engine, name)
    }

    async fn read(&self, position: Position) -> StoredEntry {
        self.log.read(position).await.unwrap().next(Duration::ZERO).await.unwrap().entries.remove(0)
    }

    async fn append(&mut self, entry: &NewEntry) -> Position {
        let position = self.log.append(entry).await.unwrap();
        let stored = self.read(position).await;
        self.revisions.observe(&stored.entry, self.class);
        position
    }

    async fn set_handover(&mut self, is_enabled: bool) {
        let mut class = ClassSettings::default();
        class.extensions.handover = is_enabled;
        self.settings.classes.insert(self.class.into(), class);
        let entry = NewEntry::Control(Control::Settings(self.settings.clone()));
        self.append(&entry).await;
    }

    async fn command(&mut self) {
        self.append(&NewEntry::Command(Command::default())).await;
    }

    async fn note(&mut self, step: HandoverNote) -> Position {
        let note = Note { agent: "pod".into(), class: self.class.into(), content: Content::Handover(step) };
        self.append(&note.entry()).await
    }

    /// Stores a snapshot of `v1`, by an agent that has read ahead to the log's end.
    async fn snapshot(&self, position: Position) -> String {
        let (store, staging) = (self.snapshots.store().unwrap(), self.area.create().unwrap());
        let log = self.log.incarnation().await.unwrap();
        let id = SnapshotId { class: self.class.into(), log: log.clone(), position };
        let content = Values::initial(&self.read(position).await, self.settings.clone());
        let mut values = PartWriter::create(&staging, id.part_name("values")).unwrap();
        serde_json::to_writer(&mut values, &content).unwrap();
        let (revisions, revision) = (self.revisions.clone(), "v1".into());
        let manifest = Manifest {
            time: BEFORE_STORED + 1,
            agent: "pod".into(),
            skips: Default::default(),
            values: values.finish().unwrap(),
            outcomes: PartWriter::create(&staging, id.part_name("outcomes")).unwrap().finish().unwrap(),
            window: Vec::new(),
            events: Default::default(),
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
        store.write(&manifest.name(), checked_json::encode(&manifest).unwrap()).await.unwrap();
        manifest.name()
    }

    async fn export(&self, since: Option<Point>, until: Option<Point>) -> Result<Vec<u8>, Error> {
        let source = Source {
            engine: self.settings.engine.clone(),
            log: Arc::clone(&self.log),
            snapshots: Some((self.snapshots.store()?, self.area.clone())),
            skips: Default::default(),
            accepted_replay: None,
            agents: Agents::Stopped,
        };
        let request = Request { since, until, ..Request::default() };
        let (export, mut file) = (Box::pin(Export::plan(source, request)).await?, Vec::new());
        blocking(move || export.write(&mut file).map(|()| file)).await
    }

    /// An export's revisions as `RANGES, then ACTIVE`, and the handover that it crosses.
    async fn exported(&self, since: Option<Point>, until: Option<Point>) -> String {
        let file = self.export(since, until).await.unwrap();
        let own = verify(&file[..]).unwrap().revisions.remove(self.class).unwrap();
        let mut parts: Vec<_> =
            own.applied.iter().map(|own| format!("{} {}-{}", own.revision, own.first, own.last)).collect();
        parts.extend(own.active.map(|revision| format!("then {revision}")));
        parts.extend(own.crossed_handover.map(|position| format!("crosses {position}")));
        parts.join(", ")
    }

    async fn import(&mut self, file: &[u8], accepted: Option<u64>) -> Result<(), Error> {
        let import = Import::new(Target {
            engine: self.settings.engine.clone(),
            agent: "pod".into(),
            class: self.class.into(),
            backend: Arc::clone(&self.log),
            starts_at_zero: true,
            snapshots: self.snapshots.clone(),
            events: Default::default(),
        });
        let (first_position, accepted_replay) = (Some(verify(file)?.first_position), accepted.map(Position));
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

fn at(position: u64) -> Option<Point> {
    Some(Point::Position(Position(position)))
}

#[tokio::test]
async fn commands_that_waited_for_a_handover_are_restored_from_its_snapshot() {
    let (engine, _) = Engine::handed_over(4).await;
    assert_eq!(engine.exported(None, at(3)).await, "v1 1-3, then v1");
    assert_eq!(engine.exported(None, at(4)).await, "then v1");
    assert_eq!(engine.exported(None, at(5)).await, "v2 5-5, then v2");
    assert_eq!(engine.exported(None, Some(Point::Time(BEFORE_STORED))).await, "v2 5-8, then v2");
    assert_eq!(engine.exported(at(0), at(5)).await, "v1 1-4, v2 5-5, then v2, crosses 4");
}

#[tokio::test]
async fn the_command_at_which_a_class_was_blocked_belongs_to_the_new_revision() {
    let (engine, _) = Engine::handed_over(2).await;
    assert_eq!(engine.exported(None, at(3)).await, "v2 3-3, then v2");
    assert_eq!(engine.exported(at(0), at(3)).await, "v1 1-2, v2 3-3, then v2, crosses 2");
}

#[tokio::test]
async fn waiting_commands_have_no_revision_until_the_handover_ends() {
    let mut engine = Engine::handing_over(1).await;
    assert_eq!(engine.exported(None, None).await, "v1 1-4, then v1");
    engine.note(HandoverNote::Abort { begin: Position(4), why: String::new() }).await;
    assert_eq!(engine.exported(None, at(5)).await, "v1 1-5, then v1");
}

#[tokio::test]
async fn a_restore_may_repeat_the_replay_with_which_a_revision_became_active() {
    let mut engine = Engine::handing_over(0).await;
    engine.snapshot(Position(2)).await;
    engine
        .note(HandoverNote::Activate { begin: Position(4), origin: Some(Position(2)), address: None })
        .await;
    assert_eq!(engine.exported(None, None).await, "v1 3-4, v2 5-6, then v2");
}

#[tokio::test]
async fn a_restore_never_falls_back_across_a_handover_even_after_they_are_turned_off() {
    let (mut engine, origin) = Engine::handed_over(4).await;
    engine.snapshot(Position(2)).await;
    engine.snapshots.store().unwrap().delete(&origin).await.unwrap();
    engine.set_handover(false).await;
    for until in [at(5), None] {
        let error = engine.export(None, until).await.unwrap_err().to_string();
        assert!(error.contains("changed its revision after position 4"), "{error}");
    }
    assert_eq!(engine.exported(None, at(4)).await, "v1 3-4, then v1");
    assert_eq!(engine.exported(at(2), None).await, "v1 3-4, v2 5-8, crosses 4");
}

#[tokio::test]
async fn an_import_across_a_handover_must_be_accepted() {
    let file = Engine::handed_over(4).await.0.export(at(0), None).await.unwrap();
    for (class, accepted) in [("a", None), ("renamed", None), ("a", Some(3))] {
        let error = Engine::new(class).await.import(&file, accepted).await.unwrap_err().to_string();
        assert!(error.contains("crosses a handover of class a at position 4"), "{error}");
    }
    let mut new = Engine::new("a").await;
    new.import(&file, Some(8)).await.unwrap();
    assert_eq!(new.exported(None, None).await, "v1 1-4, v2 5-8");
}

#[tokio::test]
async fn an_imported_engine_with_a_renamed_class_exports_both_engines_revisions() {
    let (old, _) = Engine::handed_over(4).await;
    for (until, imported) in [(3, "v1 1-3"), (5, "v2 5-5"), (8, "v2 5-8")] {
        let mut new = Engine::new("renamed").await;
        new.import(&old.export(None, at(until)).await.unwrap(), None).await.unwrap();
        let claim = new.note(HandoverNote::Claim { revision: "own".into() }).await;
        assert_eq!(new.exported(None, None).await, format!("{imported}, own {claim}-{claim}, then own"));
    }
}
