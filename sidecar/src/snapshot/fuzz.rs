//! Fuzzing entry points for the snapshot format. `crate::fuzz` describes what they return.

use std::fmt::Debug;
use std::hint::black_box;
use std::io::Write;

use decree_wire::command::{Command, Identity};
use decree_wire::delivery::{Place, apply_headers, replicate_headers};
use decree_wire::position::{Incarnation, Position};
use tempfile::TempDir;

use super::blocks::index::{IndexReader, IndexWriter};
use super::checked_json;
use super::command::StoredCommand;
use super::manifest::{Lineage, Manifest};
use super::part::{PartReader, PartWriter};
use super::staging::{Staging, StagingArea};

/// Decodes a manifest with its checksum, and derives what the catalog needs from it.
pub fn manifest(bytes: &[u8]) -> Option<(impl Debug + PartialEq + use<>, Vec<u8>)> {
    let manifest: Manifest = checked_json::decode("manifest", bytes).ok()?;
    let lineage = Lineage { incarnation: manifest.id.log.clone(), ancestors: Vec::new() };
    black_box((
        manifest.name(),
        manifest.bytes(),
        manifest.respects(&manifest.skips, &Default::default(), &lineage),
    ));
    black_box(manifest.parts().filter_map(|part| lineage.position_of(&part.name)).max());
    let encoded = manifest.encode().expect("encode the manifest");
    Some((manifest, encoded.into()))
}

/// Decodes a stored command, and builds the headers with which a restore delivers it.
pub fn stored_command(bytes: &[u8]) -> Option<(impl Debug + PartialEq + use<>, Vec<u8>)> {
    let stored = StoredCommand::decode(bytes).ok()?;
    let incarnation = Incarnation("log".into());
    let place = Place { incarnation: &incarnation, position: stored.position, log_time: stored.log_time };
    black_box(apply_headers(&stored.command, &stored.identity, place));
    black_box(replicate_headers(&stored.command, &stored.identity, place));
    Some((stored.clone(), stored.encode().expect("encode the command")))
}

/// Encodes a command as a snapshot stores it.
pub fn encode_stored_command(command: Command) -> Vec<u8> {
    let identity = Identity { source: "source".into(), id: "id".into() };
    let stored = StoredCommand {
        position: Position(7),
        log_time: 1,
        identity,
        succeeded: Some(true),
        command,
        ..StoredCommand::default()
    };
    stored.encode().expect("encode the command")
}

/// Decodes the uncompressed index of a volume's blocks.
pub fn block_index(content: &[u8]) -> Option<(impl Debug + PartialEq + use<>, Vec<u8>)> {
    let mut reader = IndexReader::new(content).ok()?;
    let mut writer = IndexWriter::new(Vec::new(), &reader.key).expect("encode the key");
    let mut entries = Vec::new();
    while let Some(entry) = reader.entry().ok()? {
        writer.entry(&entry).expect("encode the entry");
        let mut blocks = Vec::new();
        while let Some(block) = reader.block_up_to(u64::MAX).ok()? {
            writer.block(&block).expect("encode the block");
            blocks.push(block);
        }
        entries.push((entry, blocks));
    }
    Some((entries, writer.into_inner()))
}

/// Splits the uncompressed content of a part into records.
pub fn part_records(content: &[u8]) -> Option<(Vec<Vec<u8>>, Vec<u8>)> {
    let parts = TempParts::new();
    let mut reader = parts.with_content("in", content);
    let records: Vec<_> =
        std::iter::from_fn(|| reader.record().transpose()).collect::<Result<_, _>>().ok()?;
    let mut reader = parts.write("out", |out| records.iter().try_for_each(|record| out.record(&[record])));
    let mut encoded = Vec::new();
    std::io::copy(&mut reader, &mut encoded).expect("read the part");
    Some((records, encoded))
}

/// Parts in a temporary directory.
pub(crate) struct TempParts {
    staging: Staging,
    pub(crate) folder: TempDir,
}

impl TempParts {
    pub(crate) fn new() -> Self {
        let folder = tempfile::tempdir().expect("create a temporary directory");
        let staging = StagingArea::new(folder.path(), None).create().expect("create a staging directory");
        Self { staging, folder }
    }

    /// Writes a part with this uncompressed content, and opens it.
    pub(crate) fn with_content(&self, name: &str, content: &[u8]) -> PartReader {
        self.write(name, |out| out.write_all(content))
    }

    fn write(&self, name: &str, fill: impl FnOnce(&mut PartWriter) -> std::io::Result<()>) -> PartReader {
        let mut out = PartWriter::create(&self.staging, name.into()).expect("create the part");
        let part = fill(&mut out).and_then(|()| out.finish()).expect("write the part");
        PartReader::open(&self.staging, &part).expect("open the part")
    }
}
