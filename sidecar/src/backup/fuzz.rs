//! Builds exports with valid checksums around any content, so that a fuzzer gets past them.

use std::fmt::Debug;
use std::io::Write;

use bytes::Bytes;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use sha2::{Digest, Sha256};

use super::format::entry;
use super::format::frame::{Chain, FORMAT, Kind, MAGIC};
use super::format::header::{Content, Header, Section, Trailer};
use super::format::writer::Writer;
use crate::log::StoredEntry;
use crate::snapshot::manifest::AppState;
use crate::snapshot::part::Part;

/// Decodes an entry.
pub fn export_entry(bytes: &[u8]) -> Option<(impl Debug + PartialEq + use<>, Vec<u8>)> {
    let stored = entry::decode(Bytes::copy_from_slice(bytes)).ok()?;
    Some((stored.entry.clone(), entry::encode(stored, false).ok()?))
}

/// Encodes an entry at position 1.
pub fn encode_export_entry(body: Body) -> Vec<u8> {
    let entry = Entry { position: Position(1), log_time: 2, body };
    entry::encode(StoredEntry { entry, mark: entry::fingerprint(Bytes::new(), 2) }, false)
        .expect("encode the entry")
}

/// An export with only this header.
pub fn export_with_header(json: &[u8]) -> Vec<u8> {
    let mut chain = Chain::new();
    let trailer = serde_json::to_vec(&Trailer::default()).expect("encode the trailer");
    [
        MAGIC.to_vec(),
        FORMAT.to_be_bytes().to_vec(),
        chain.seal(Kind::Header, json),
        chain.seal(Kind::End, &trailer),
    ]
    .concat()
}

/// An export whose entries, from position 1 on, decompress to `content`.
pub fn export_with_entries(content: &[u8]) -> Vec<u8> {
    seed(None, &Section::Entries(Position(1)), &compress(content))
}

/// An export whose volume decompresses to `archive`.
pub fn export_with_files(archive: &[u8]) -> Vec<u8> {
    with_state(archive, |part| AppState::Volume { part })
}

pub(super) fn with_state(content: &[u8], state: impl FnOnce(Part) -> AppState) -> Vec<u8> {
    let data = compress(content);
    let part = Part {
        name: "a/state".into(),
        bytes: data.len() as u64,
        sha256: format!("{:x}", Sha256::digest(&data)),
    };
    seed(Some(state(part)), &Section::Part("a/state".into()), &data)
}

fn compress(content: &[u8]) -> Vec<u8> {
    zstd::encode_all(content, 1).expect("compress")
}

fn seed(state: Option<AppState>, section: &Section, data: &[u8]) -> Vec<u8> {
    let content = Content::Seed { class: None, state };
    let header = Header { id: "id".into(), created: 0, first_position: Position(1000), content };
    let mut file = Vec::new();
    let mut writer = Writer::new(&mut file, &header).expect("write the header");
    writer.section(section).expect("start the section");
    writer.write_all(data).expect("write the section");
    writer.finish(Ok(Trailer { last: Position(999), ..Trailer::default() })).expect("write the trailer");
    file
}
