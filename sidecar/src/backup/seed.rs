//! Builds an export from an application's existing data, which is only read.

use std::io::{self, Read, Write};
use std::path::Path;

use bytes::Bytes;
use decree_wire::command::Command;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::{Incarnation, Position};

use super::error::Error;
use super::format::entry::fingerprint;
use super::format::header::{Content, Header, Trailer};
use super::format::writer::Writer;
use crate::log::StoredEntry;
use crate::snapshot::blocks::pack::Packing;
use crate::snapshot::ignored::Ignored;
use crate::snapshot::manifest::{AppState, SnapshotId};
use crate::snapshot::part::PartWriter;
use crate::snapshot::staging::{Staging, StagingArea};
use crate::util::ambient::{now_ms, random_id};

const STATE_PART: &str = "seed/state";
/// A new engine's first position is a multiple of this.
const ROUNDING: u64 = 1000;

/// Exports the files under `folder` as the `snapshot.volume` of `class`. `scratch` is a temporary directory.
///
/// # Errors
/// Fails if the files cannot be read, or keep changing.
pub fn seed_from_files(
    folder: &Path,
    class: Option<String>,
    scratch: &Path,
    out: impl Write,
) -> Result<(), Error> {
    let staging = StagingArea::new(scratch, None).create()?;
    // It only names the parts, which the import renames.
    let id = SnapshotId::new("seed".into(), Incarnation("seed".into()), Position(0));
    let packing = Packing { id, base: None, staging };
    let blocks = packing.pack_volume(folder, &Ignored::default())?;
    write_state(class, AppState::Blocks(blocks), &packing.staging, out)
}

/// Exports `body` as what the `snapshot.http` of `class` loads. `scratch` is a temporary directory.
///
/// # Errors
/// Fails if reading or writing does.
pub fn seed_from_state(
    (mut body, content_type): (impl Read, Option<String>),
    class: Option<String>,
    scratch: &Path,
    out: impl Write,
) -> Result<(), Error> {
    let staging = StagingArea::new(scratch, None).create()?;
    let mut part = PartWriter::create(&staging, STATE_PART.into())?;
    let length = io::copy(&mut body, &mut part)?;
    write_state(class, AppState::Http { part: part.finish()?, content_type, length }, &staging, out)
}

/// Exports the first `count` of `commands` as a log.
///
/// # Errors
/// Fails with the first error in `commands`, or if writing fails.
pub fn seed_from_requests(
    count: u64,
    commands: impl Iterator<Item = Result<Command, Error>>,
    out: impl Write,
) -> Result<(), Error> {
    let header = header(count, Content::Seed { class: None, state: None });
    let mut writer = Writer::new(out, &header)?;
    let log_time = header.created;
    let mut commands = (1..=count).zip(commands);
    let mut last = 0;
    let written = writer.entries(|| {
        let Some((position, command)) = commands.next() else { return Ok(None) };
        last = position;
        let entry = Entry { position: Position(position), log_time, body: Body::Command(command?) };
        Ok(Some(StoredEntry { entry, mark: fingerprint(Bytes::new(), log_time) }))
    });
    writer.finish(written.map(|()| Trailer {
        last: Position(last),
        time: log_time,
        commands: last,
        ..Trailer::default()
    }))
}

fn header(last: u64, content: Content) -> Header {
    let first_position = Position((last + 1).next_multiple_of(ROUNDING));
    Header { id: random_id().to_string(), created: now_ms(), first_position, content }
}

fn write_state(
    class: Option<String>,
    state: AppState,
    staging: &Staging,
    out: impl Write,
) -> Result<(), Error> {
    let header = header(0, Content::Seed { class, state: Some(state) });
    let mut writer = Writer::new(out, &header)?;
    let written = writer.parts(&header, staging);
    writer.finish(written.map(|()| Trailer { time: header.created, ..Trailer::default() }))
}
