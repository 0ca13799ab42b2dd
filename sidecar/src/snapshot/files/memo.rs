//! Remembers the hashes of known bytes, so that their rows are not read again. It trusts no modification time.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use xxhash_rust::xxh3::Xxh3;

use super::migrations::Records;
use super::outline::MAX_OBJECTS;
use super::schema::Schema;
use super::sqlite::{self, TableHashes};
use super::stores;
use crate::snapshot::ignored::{Ignored, database_of};
use crate::snapshot::volume::content::Fingerprints;

/// What a walk has read from one database.
#[derive(Clone, Debug)]
pub(super) struct Contents {
    pub(super) schema: Arc<Schema>,
    pub(super) tables: TableHashes,
    pub(super) migrations: Vec<Records>,
}

/// The fingerprints of a database, its log and its journal.
type DatabaseKey = [Option<u128>; 3];

/// The databases of one walk.
#[derive(Debug, Default)]
pub(super) struct Databases {
    hashes: BTreeMap<PathBuf, (DatabaseKey, Contents)>,
    objects: usize,
}

impl Databases {
    /// Removes the database at `path`, and returns its hashes if its bytes are the same in `files`.
    pub(super) fn take(&mut self, path: &Path, files: &Fingerprints) -> Option<Contents> {
        let (key, hashes) = self.hashes.remove(path)?;
        (key == database_key(path, files)).then_some(hashes)
    }

    pub(super) fn insert(&mut self, path: &Path, files: &Fingerprints, contents: &Contents) {
        self.objects += contents.schema.objects.len().max(1);
        if self.objects <= MAX_OBJECTS && files.contains_key(path) {
            self.hashes.insert(path.to_owned(), (database_key(path, files), contents.clone()));
        }
    }
}

fn database_key(path: &Path, files: &Fingerprints) -> DatabaseKey {
    sqlite::SUFFIXES
        .map(|suffix| files.get(Path::new(&sqlite::with_suffix(path.as_os_str(), suffix))).copied())
}

/// A fingerprint of everything under `root` on which the state's hash depends.
pub(super) fn volume_key(root: &Path, files: &Fingerprints, ignored: &Ignored) -> u128 {
    let mut key = Xxh3::new();
    for (path, fingerprint) in files {
        // Opening a database creates its shared memory and an empty log.
        let is_companion =
            database_of(path.as_os_str()).is_some_and(|name| files.contains_key(Path::new(name)));
        let is_empty = || root.join(path).symlink_metadata().is_ok_and(|metadata| metadata.len() == 0);
        if is_companion && (path.as_os_str().as_encoded_bytes().ends_with(b"-shm") || is_empty()) {
            continue;
        }
        (path, (!is_unread(path, ignored)).then_some(fingerprint)).hash(&mut key);
    }
    key.digest128()
}

/// Whether the content of the file at `path` is certain not to enter the state's hash.
pub(crate) fn is_unread(path: &Path, ignored: &Ignored) -> bool {
    // A database counts with its log, even if a pointer names that.
    let is_database_read = database_of(path.as_os_str()).is_some_and(|name| !ignored.covers(Path::new(name)));
    stores::is_auxiliary(path.as_os_str(), &[]) || ignored.covers(path) && !is_database_read
}
