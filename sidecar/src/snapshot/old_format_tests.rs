//! Tests that snapshots in formats 1 to 5 open whole. The fixtures come from the writers of 0.7.0. Never change them.

use std::fs;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use decree_wire::position::EngineName;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::candidate::Candidate;
use super::command::StoredCommand;
use super::files::hash_files;
use super::manifest::{AppState, Manifest};
use super::part::{Part, PartReader};
use super::staging::{Staging, StagingArea};
use super::volume::Volume;
use super::{Snapshots, checked_json};
use crate::replica::fuzz::import_journal_rows;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/snapshots");

/// A snapshot whose parts are verified and staged.
struct Fixture {
    snapshots: Snapshots,
    candidate: Candidate,
    staging: Staging,
    /// The manifest's first line.
    stored: Value,
    _state: TempDir,
}

impl Fixture {
    async fn open(name: &str) -> Self {
        let folder = Path::new(FIXTURES).join(name);
        let text = fs::read_to_string(folder.join("manifest")).unwrap();
        let manifest: Manifest = checked_json::decode(name, text.as_bytes()).unwrap();
        let state = TempDir::new().unwrap();
        let engine = EngineName { namespace: "n".into(), name: "e".into() };
        let snapshots = Snapshots::temporary(engine, state.path(), &StagingArea::new(state.path(), None));
        let store = snapshots.store().unwrap();
        for part in manifest.parts() {
            store.write(&part.name, fs::read(folder.join(file_name(part))).unwrap().into()).await.unwrap();
        }
        let candidate = Candidate { manifest, is_rejected: false, store };
        let staging = snapshots.stage(&candidate).await.unwrap();
        let stored = serde_json::from_str(text.lines().next().unwrap()).unwrap();
        Self { snapshots, candidate, staging, stored, _state: state }
    }

    fn reader(&self, part: &Part) -> PartReader {
        PartReader::open(&self.staging, part).unwrap()
    }

    fn content(&self, part: &Part) -> Vec<u8> {
        let mut content = Vec::new();
        self.reader(part).read_to_end(&mut content).unwrap();
        content
    }
}

/// A part's name without its class, position and log.
fn file_name(part: &Part) -> PathBuf {
    part.name.split_once('.').unwrap().1.into()
}

#[tokio::test]
async fn every_format_keeps_its_manifest_and_fills_a_journal() {
    for (name, format) in
        [("commands", 1), ("tar", 1), ("events", 2), ("origin", 3), ("resync", 4), ("blocks", 5)]
    {
        let fixture = Fixture::open(name).await;
        let manifest = &fixture.candidate.manifest;
        assert_eq!(json!({"format": format, "content": manifest}), fixture.stored, "{name}");
        let window: Vec<u8> =
            manifest.window.iter().flat_map(|segment| fixture.content(&segment.part)).collect();
        let values = fixture.content(&manifest.values);
        let rows = import_journal_rows(&values, &window, &fixture.content(&manifest.outcomes)).unwrap();
        let records: u64 = manifest.window.iter().map(|segment| segment.records).sum();
        assert!(records > 0 && rows.len() as u64 == records, "{name}");
    }
}

#[tokio::test]
async fn the_commands_of_format_1_decode() {
    let fixture = Fixture::open("commands").await;
    let AppState::Commands { segments } = &fixture.candidate.manifest.state else { panic!("no commands") };
    let segment = &segments[0];
    let mut reader = fixture.reader(&segment.part);
    let mut positions = Vec::new();
    while let Some(record) = reader.record().unwrap() {
        positions.push(StoredCommand::decode(&record).unwrap().position);
    }
    assert_eq!(positions.len() as u64, segment.records);
    assert_eq!((positions.first(), positions.last()), (Some(&segment.first), Some(&segment.last)));
}

#[tokio::test]
async fn a_restored_volume_has_the_hash_that_its_snapshot_recorded() {
    for name in ["tar", "blocks"] {
        let fixture = Fixture::open(name).await;
        let root = TempDir::new().unwrap();
        let volume = Arc::new(Volume::claim(root.path(), "a", "pod").unwrap());
        fs::write(root.path().join("stray"), "x").unwrap();
        fixture.snapshots.restore_volume(&fixture.candidate, volume).await.unwrap();
        let values: Value =
            serde_json::from_slice(&fixture.content(&fixture.candidate.manifest.values)).unwrap();
        assert_eq!(hash_files(root.path(), &[], &[]).unwrap(), values["stateHash"]["hash"], "{name}");
    }
}
