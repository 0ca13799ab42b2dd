//! Small JSON files that record what a member has found out about its store.
//!
//! They are inside the store's directory, so they move with it, and can be read without opening it. Releases that do not
//! know a marker ignore it.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The store's directory, inside the member's.
pub(super) const STORE: &str = "log";

pub(super) fn path(folder: &Path, name: &str) -> PathBuf {
    folder.join(STORE).join(name)
}

pub(super) fn read<T: DeserializeOwned>(folder: &Path, name: &str) -> io::Result<Option<T>> {
    let path = path(folder, name);
    let unreadable = |error| io::Error::other(format!("parse {}: {error}", path.display()));
    match fs::read(&path) {
        Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(unreadable),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Replaces a marker atomically and durably.
pub(super) fn write(folder: &Path, name: &str, marker: &impl Serialize) -> io::Result<()> {
    let path = path(folder, name);
    let temporary = path.with_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(&serde_json::to_vec(marker)?)?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    File::open(folder.join(STORE))?.sync_all()
}

/// Renames the store to `name`, in place of any earlier one, so that the member starts with a new ID.
pub(super) fn move_store(folder: &Path, name: &str) -> io::Result<()> {
    let target = folder.join(name);
    if target.exists() {
        fs::remove_dir_all(&target)?;
    }
    fs::rename(folder.join(STORE), &target)?;
    tracing::warn!(path = %target.display(), "set the Raft log aside, to join the group as a new member");
    File::open(folder)?.sync_all()
}
