//! The journal's format version, and the migrations from earlier ones. Version 1 was a fjall database. The window's slots
//! had no response fingerprint before version 3, and no checksum before version 4.
//!
//! The version is in the file in which fjall keeps its own. An older sidecar therefore refuses this journal. It would
//! otherwise take it for an empty one, and deliver every command again.

use std::fs;
use std::path::Path;

use decree_wire::command::Fingerprint;
use decree_wire::position::Position;
use fjall::{Database, KeyspaceCreateOptions, Slice};

use super::error::Error;
use super::store::{Batch, Store};
use super::window::{self, Window, WindowRow};

const VERSION_FILE: &str = "version";
const VERSION_PREFIX: &str = "decree journal ";
const VERSION: u32 = 4;
/// The window as converted to versions 3 and 4. Each replaces the old one once its version is written.
const WINDOW_3: &str = "window.new";
const WINDOW_4: &str = "window.4";
/// How fjall's version file starts.
const FJALL_FORMAT: &[u8] = b"FJL";

/// Creates an empty journal in `folder`.
pub(super) fn create(folder: &Path) -> Result<Store, Error> {
    Window::create(folder)?;
    write_version(folder, VERSION)?;
    Store::create(folder)
}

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
        convert_window(folder, WINDOW_3, |_, segment| window::widen_slots(segment))
            .map_err(Error::during("open"))?;
        write_version(folder, 3)?;
    }
    if matches!(version, 2 | 3) {
        adopt_window(folder, WINDOW_3).map_err(Error::during("open"))?;
        convert_window(folder, WINDOW_4, window::add_checksums).map_err(Error::during("open"))?;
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

fn read_version(folder: &Path) -> Result<u32, Error> {
    let content = fs::read(folder.join(VERSION_FILE)).map_err(Error::reading("open"))?;
    if content.starts_with(FJALL_FORMAT) {
        return Ok(1);
    }
    let number =
        || str::from_utf8(&content).ok()?.strip_prefix(VERSION_PREFIX)?.strip_suffix('\n')?.parse().ok();
    number().filter(|version: &u32| *version > 1).ok_or_else(|| Error::damaged("the version file is corrupt"))
}

fn write_version(folder: &Path, version: u32) -> Result<(), Error> {
    let temporary = folder.join("version.new");
    fs::write(&temporary, format!("{VERSION_PREFIX}{version}\n"))
        .and_then(|()| fs::rename(&temporary, folder.join(VERSION_FILE)))
        .map_err(Error::during("open"))
}

fn copy_from_fjall(folder: &Path) -> Result<(), Error> {
    let database = Database::builder(folder).cache_size(1 << 20).worker_threads(1).open();
    let database = database.map_err(Error::during("open"))?;
    let store = Store::create(folder)?;
    let window = Window::create(folder)?;
    let mut batch = Batch::default();
    for_each_row(&database, "state", |name, value| {
        batch.insert(&*String::from_utf8_lossy(&name), &value);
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
