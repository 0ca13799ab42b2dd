//! Converts a journal of an earlier format when it is opened. No other module reads those formats.
//!
//! | Format | Difference from the next |
//! | --- | --- |
//! | 1 | A fjall database. Its checkpoint may be JSON, and its delivery intent may be a row. |
//! | 2 | The window's slots have no response fingerprint. |
//! | 3 | The window's slots have no checksum. |

use std::fs;
use std::path::Path;

use decree_wire::command::Fingerprint;
use decree_wire::position::Position;
use fjall::{Database, KeyspaceCreateOptions, Slice};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use super::error::Error;
use super::format::{VERSION, read_version, write_version};
use super::intent::IntentFile;
use super::store::{Batch, Store};
use super::window::{self, SLOT_BYTES, Window, WindowRow};
use super::{CHECKPOINT, put_checkpoint};

/// The row of format 1 that holds a delivery intent.
const INTENT_ROW: &str = "begun";
/// The window as converted to formats 3 and 4. Each replaces the old one once its version is written.
const WINDOW_3: &str = "window.new";
const WINDOW_4: &str = "window.4";
const FORMAT_2_SLOT_BYTES: usize = 66;
const FORMAT_3_SLOT_BYTES: usize = 70;

/// Brings the journal in `folder` to the current format. An interrupted migration starts over.
pub(super) fn migrate(folder: &Path) -> Result<(), Error> {
    let version = read_version(folder)?;
    if version > VERSION {
        return Err(Error::during("open")(
            "it has an unknown format; use a newer sidecar, or replace the pod",
        ));
    }
    if version < VERSION {
        tracing::info!("migrating the journal from format {version}");
    }
    if version == 1 {
        copy_from_fjall(folder)?;
        write_version(folder, VERSION)?;
    }
    if version == 2 {
        convert_window(folder, WINDOW_3, |_, segment| widen_slots(segment)).map_err(Error::during("open"))?;
        write_version(folder, 3)?;
    }
    if matches!(version, 2 | 3) {
        adopt_window(folder, WINDOW_3).map_err(Error::during("open"))?;
        convert_window(folder, WINDOW_4, add_checksums).map_err(Error::during("open"))?;
        write_version(folder, VERSION)?;
    }
    adopt_window(folder, WINDOW_4).and_then(|()| delete_fjall_files(folder)).map_err(Error::during("open"))
}

/// Writes a copy of the window to the directory `name`. `convert` gets each segment's first position and content.
fn convert_window(folder: &Path, name: &str, convert: impl Fn(u64, &[u8]) -> Vec<u8>) -> std::io::Result<()> {
    let converted = folder.join(name);
    delete_if_present(&converted)?;
    fs::create_dir(&converted)?;
    for entry in fs::read_dir(folder.join(window::NAME))? {
        let entry = entry?;
        if let Ok(first) = entry.file_name().to_string_lossy().parse() {
            fs::write(converted.join(entry.file_name()), convert(first, &fs::read(entry.path())?))?;
        }
    }
    Ok(())
}

/// Replaces the window with the directory `name`, if that exists.
fn adopt_window(folder: &Path, name: &str) -> std::io::Result<()> {
    let converted = folder.join(name);
    let current = folder.join(window::NAME);
    if converted.try_exists()? {
        delete_if_present(&current)?;
        fs::rename(converted, current)?;
    }
    Ok(())
}

fn delete_if_present(directory: &Path) -> std::io::Result<()> {
    if directory.try_exists()? { fs::remove_dir_all(directory) } else { Ok(()) }
}

/// Converts a segment from format 2 to 3.
pub(super) fn widen_slots(segment: &[u8]) -> Vec<u8> {
    let (slots, _) = segment.as_chunks::<FORMAT_2_SLOT_BYTES>();
    let mut widened = Vec::with_capacity(slots.len() * FORMAT_3_SLOT_BYTES);
    for [row @ .., kind] in slots {
        widened.extend_from_slice(row);
        // Zeros mean that the response has no fingerprint.
        widened.extend([0; FORMAT_3_SLOT_BYTES - FORMAT_2_SLOT_BYTES]);
        widened.push(*kind);
    }
    widened
}

/// Converts a segment that starts at position `first` from format 3 to 4.
pub(super) fn add_checksums(first: u64, segment: &[u8]) -> Vec<u8> {
    let (contents, _) = segment.as_chunks::<FORMAT_3_SLOT_BYTES>();
    let mut slots = Vec::with_capacity(contents.len() * SLOT_BYTES);
    for (position, content) in (first..).zip(contents) {
        match WindowRow::from_content(Position(position), content) {
            Some(row) => row.write_slot(&mut slots),
            None => slots.extend([0; SLOT_BYTES]),
        }
    }
    slots
}

fn copy_from_fjall(folder: &Path) -> Result<(), Error> {
    let database = Database::builder(folder).cache_size(1 << 20).worker_threads(1).open();
    let database = database.map_err(Error::during("open"))?;
    let store = Store::create(folder)?;
    let window = Window::create(folder)?;
    let mut batch = Batch::default();
    for_each_row(&database, "state", |name, value| {
        match &*String::from_utf8_lossy(&name) {
            CHECKPOINT if value.starts_with(b"{") => {
                put_checkpoint(&mut batch, &from_json(CHECKPOINT, &value)?)?
            }
            INTENT_ROW => IntentFile::open(folder)?.0.write(&from_json(INTENT_ROW, &value)?)?,
            name => batch.insert(name, &value),
        }
        Ok(())
    })?;
    for_each_row(&database, "fates", |key, result| {
        batch.insert(position(&key)?, &result);
        batch.take_if_full().map_or(Ok(()), |full| store.commit(full))
    })?;
    store.commit(batch)?;
    // Two scans are much faster than a lookup for each row. A row gets no fingerprint if its identity has recurred,
    // and it is then outside the window.
    let corrupt = || Error::corrupt("an identity");
    for_each_row(&database, "positions", |key, hash_and_flags| {
        let row = WindowRow::decode(position(&key)?, &[&[0; 32], &*hash_and_flags].concat());
        window.write(&[row.ok_or_else(corrupt)?])
    })?;
    for_each_row(&database, "identities", |hash, value| {
        let (at, fingerprint) = value.split_last_chunk().ok_or_else(corrupt)?;
        let row = window.get(position(at)?)?.filter(|row| row.key.0 == *hash);
        window.write(row.map(|row| WindowRow { fingerprint: Fingerprint(*fingerprint), ..row }).as_slice())
    })
}

/// Decodes the JSON of a checkpoint or an intent. It calls the instance `life`, and may lack two fields of a checkpoint.
fn from_json<T: DeserializeOwned>(name: &str, json: &[u8]) -> Result<T, Error> {
    let corrupt = |_| Error::corrupt(name);
    let mut fields: Map<String, Value> = serde_json::from_slice(json).map_err(corrupt)?;
    if let Some(instance) = fields.remove("life") {
        fields.insert("instance".into(), instance);
    }
    fields.entry("rebuilding").or_insert(false.into());
    fields.entry("ended").or_insert(0.into());
    serde_json::from_value(fields.into()).map_err(corrupt)
}

fn for_each_row(
    database: &Database,
    keyspace: &str,
    mut visit: impl FnMut(Slice, Slice) -> Result<(), Error>,
) -> Result<(), Error> {
    let keyspace =
        database.keyspace(keyspace, KeyspaceCreateOptions::default).map_err(Error::during("open"))?;
    keyspace.iter().try_for_each(|row| {
        let (key, value) = row.into_inner().map_err(Error::during("read"))?;
        visit(key, value)
    })
}

fn position(key: &[u8]) -> Result<Position, Error> {
    key.try_into().map(|bytes| Position(u64::from_be_bytes(bytes))).map_err(|_| Error::corrupt("a position"))
}

fn delete_fjall_files(folder: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.ends_with("keyspaces") {
            fs::remove_dir_all(path)?;
        } else if path.extension().is_some_and(|extension| extension == "jnl") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
