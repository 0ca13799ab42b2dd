//! Tests of which logs take an export, and of the names that its classes get there.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::position::{EngineName, Position};
use decree_wire::settings::{ClassSettings, Settings};
use futures::{StreamExt, stream};
use tokio::time::timeout;

use super::{Import, State, Target};
use crate::backup::error::{Error, blocking};
use crate::backup::export::Export;
use crate::backup::export::source::{Agents, Source};
use crate::backup::format::frame::{Chain, FrameReader, Kind, MAGIC};
use crate::backup::format::verify::verify;
use crate::log::memory::MemoryLog;
use crate::log::{Log, NewEntry};
use crate::protocol::note::{Content, Note};
use crate::snapshot::Snapshots;
use crate::snapshot::staging::StagingArea;

fn engine() -> EngineName {
    EngineName { namespace: "n".into(), name: "e".into() }
}

/// Each letter names a class.
fn settings(classes: &str) -> NewEntry {
    settings_at(decree_wire::PROTOCOL_LEVEL, classes)
}

fn settings_at(level: u32, classes: &str) -> NewEntry {
    NewEntry::Control(Control::Settings(Settings {
        engine: engine(),
        cluster: "c".into(),
        level: Some(level),
        classes: classes.chars().map(|name| (name.into(), ClassSettings::default())).collect(),
        ..Settings::default()
    }))
}

/// A history record, whose agent is named after its class.
fn record(class: &str) -> NewEntry {
    Note { agent: class.into(), class: class.into(), content: Content::History(Default::default()) }.entry()
}

async fn log_of(entries: &[NewEntry]) -> Arc<dyn Log> {
    let log = MemoryLog::new();
    for entry in entries {
        log.append(entry).await.unwrap();
    }
    Arc::new(log)
}

async fn export(entries: &[NewEntry]) -> Vec<u8> {
    let source = Source {
        engine: engine(),
        log: log_of(entries).await,
        snapshots: None,
        skips: Default::default(),
        unaffected: Default::default(),
        accepted_replay: None,
        agents: Agents::Stopped,
    };
    let export = Box::pin(Export::plan(source, Default::default())).await.unwrap();
    let mut file = Vec::new();
    blocking(move || export.write(&mut file).map(|()| file)).await.unwrap()
}

/// Imports `file` into a log that has `entries`. Lists the old and the new class of each imported record.
async fn import(file: &[u8], entries: &[NewEntry]) -> Result<String, Error> {
    import_into(file, log_of(entries).await).await
}

async fn import_into(file: &[u8], backend: Arc<dyn Log>) -> Result<String, Error> {
    let folder = tempfile::tempdir().unwrap();
    let area = StagingArea::new(folder.path(), None);
    let import = Import::new(Target {
        engine: engine(),
        agent: "pod".into(),
        class: String::new(),
        backend,
        starts_at_zero: true,
        snapshots: Snapshots::temporary(engine(), &folder.path().join("store"), &area),
        events: Default::default(),
    });
    import.configure(super::Settings {
        first_position: Some(verify(file)?.first_position),
        ..Default::default()
    });
    let work = async {
        import.upload(stream::iter([Ok(file.to_vec().into())]).boxed()).await?;
        import.0.state.subscribe().wait_for(|state| matches!(state, State::Complete(_))).await.unwrap();
        let batch = import.log().read(Position(0)).await?.next(Duration::ZERO).await?;
        let notes = batch.entries.iter().filter_map(|stored| Note::of_any_class(&stored.entry.body));
        Ok(notes.map(|note| format!("{}>{}", note.agent, note.class)).collect::<Vec<_>>().join(" "))
    };
    tokio::select! {
        result = timeout(Duration::from_secs(60), work) => result.unwrap(),
        () = Box::pin(import.run()) => panic!("the import has stopped"),
    }
}

async fn assert_refused(file: &[u8], entries: &[NewEntry], words: &str) {
    let result = import(file, entries).await;
    assert!(matches!(&result, Err(Error::Refused(why)) if why.contains(words)), "{result:?}");
}

#[tokio::test]
async fn an_only_class_is_renamed_and_other_new_names_are_refused() {
    let file = export(&[settings("a"), record("a")]).await;
    assert_eq!(import(&file, &[settings("x")]).await.unwrap(), "a>x");
    assert_refused(&file, &[settings("xy")], "no class x or y, only a").await;
    assert_refused(&file, &[settings("a"), settings("x")], "created without class x").await;
}

#[tokio::test]
async fn a_class_that_was_added_later_keeps_its_own_history() {
    let mut entries = vec![settings("a"), settings("ab"), record("a"), record("b")];
    let file = export(&entries).await;
    assert_eq!(verify(&file[..]).unwrap().classes, ["a", "b"]);
    for classes in ["a", "b", "ab"] {
        assert_eq!(import(&file, &[settings(classes)]).await.unwrap(), "a>a b>b");
    }
    assert_refused(&file, &[settings("x")], "no class x, only a, b").await;

    entries.push(settings("b"));
    let file = export(&entries).await;
    assert_eq!(import(&file, &[settings("x")]).await.unwrap(), "a>a b>x");
    assert_refused(&file, &[settings("a")], "no class a, only b").await;
}

#[tokio::test]
async fn a_log_whose_commands_were_applied_takes_no_export() {
    let file = export(&[settings("a")]).await;
    assert_refused(&file, &[settings("a"), record("a")], "the commands of an earlier engine").await;
}

/// The export in format 1, as a sidecar with this protocol `level` wrote it.
fn written_at(level: u32, file: &[u8]) -> Vec<u8> {
    let mut frames = FrameReader::open(file).unwrap();
    let mut header: serde_json::Value = frames.next().unwrap().json().unwrap();
    header["content"]["history"]["level"] = level.into();
    let mut chain = Chain::new();
    let mut old =
        [&MAGIC[..], &[0, 0, 0, 1], &chain.seal(Kind::Header, header.to_string().as_bytes())].concat();
    while let Ok(frame) = frames.next() {
        old.extend(chain.seal(frame.kind, &frame.payload()));
    }
    old
}

#[tokio::test]
async fn an_import_at_level_10_keeps_the_names_that_it_took_from_the_start_of_its_export() {
    let [first, both, last] = ["a", "ab", "b"].map(|classes| settings_at(10, classes));
    let file = written_at(10, &export(&[first, both, record("a"), record("b"), last]).await);
    assert_refused(&file, &[settings_at(10, "x")], "the classes change within the export").await;
    let log = log_of(&[settings("x")]).await;
    assert_eq!(import_into(&file, Arc::clone(&log)).await.unwrap(), "a>a b>x");

    // The same frames in a log at level 10, whose sidecars accepted them.
    let mut entries = vec![settings_at(10, "x")];
    for stored in log.read(Position(1)).await.unwrap().next(Duration::ZERO).await.unwrap().entries {
        entries.push(match stored.entry.body {
            Body::Command(command) => NewEntry::Command(command),
            Body::Control(control) => NewEntry::Control(control),
            Body::Void(why) => panic!("{why}"),
        });
    }
    assert_eq!(import(&file, &entries).await.unwrap(), "a>x b>b");
}
