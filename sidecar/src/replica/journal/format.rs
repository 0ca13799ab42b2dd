//! The journal's format version, and the migrations from version 1, which was a fjall database, and version 2, which
//! had narrower slots in the window.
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
const FORMAT: &[u8] = b"decree journal 3\n";
const NARROW_SLOTS_FORMAT: &[u8] = b"decree journal 2\n";
/// The converted window. It replaces the old one once the new version is written.
const MIGRATED_WINDOW: &str = "window.new";
/// How fjall's version file starts.
const FJALL_FORMAT: &[u8] = b"FJL";

/// Creates an empty journal in `folder`.
pub(super) fn create(folder: &Path) -> Result<Store, Error> {
    Window::create(folder)?;
    write_version(folder)?;
    Store::create(folder)
}

/// Brings the journal in `folder` to the current format. An interrupted migration starts over.
pub(super) fn migrate(folder: &Path) -> Result<(), Error> {
    let version = fs::read(folder.join(VERSION_FILE)).map_err(Error::during("open"))?;
    if version.starts_with(FJALL_FORMAT) {
        tracing::info!("migrating the journal from format 1");
        copy_from_fjall(folder)?;
        write_version(folder)?;
    } else if version == NARROW_SLOTS_FORMAT {
        tracing::info!("migrating the journal from format 2");
        widen_window(folder).map_err(Error::during("open"))?;
        write_version(folder)?;
    } else if version != FORMAT {
        return Err(Error::during("open")(
            "it has an unknown format; use a newer sidecar, or replace the pod",
        ));
    }
    adopt_migrated_window(folder).and_then(|()| delete_fjall_files(folder)).map_err(Error::during("open"))
}

fn widen_window(folder: &Path) -> std::io::Result<()> {
    let migrated = folder.join(MIGRATED_WINDOW);
    delete_if_present(&migrated)?;
    fs::create_dir(&migrated)?;
    for entry in fs::read_dir(folder.join(window::NAME))? {
        let entry = entry?;
        fs::write(migrated.join(entry.file_name()), window::widen_slots(&fs::read(entry.path())?))?;
    }
    Ok(())
}

fn adopt_migrated_window(folder: &Path) -> std::io::Result<()> {
    let migrated = folder.join(MIGRATED_WINDOW);
    let current = folder.join(window::NAME);
    if migrated.try_exists()? {
        delete_if_present(&current)?;
        fs::rename(migrated, current)?;
    }
    Ok(())
}

fn delete_if_present(directory: &Path) -> std::io::Result<()> {
    if directory.try_exists()? { fs::remove_dir_all(directory) } else { Ok(()) }
}

fn write_version(folder: &Path) -> Result<(), Error> {
    let temporary = folder.join("version.new");
    let path = folder.join(VERSION_FILE);
    fs::write(&temporary, FORMAT).and_then(|()| fs::rename(&temporary, path)).map_err(Error::during("open"))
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
