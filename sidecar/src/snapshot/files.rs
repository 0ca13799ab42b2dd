//! Hashes the data in the application's volume, for a state check that needs no route.
//!
//! Equal data must give equal hashes, so times, permissions, empty files and directories do not count. A SQLite database
//! counts by its schema and rows. The files of other [`stores`] are left out. Snapshots store the result, so a change to
//! these rules needs another [`file_state::VOLUME`] in it.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use decree_wire::file_state::{self, Part};
use rustix::fs::FileType;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::ignored::Ignored;
use super::staging::Staging;
use super::volume::content::{self, Fingerprints};
use super::volume::folder::Folder;
use crate::util::background;

pub(crate) mod memo;
pub(crate) mod rows;
mod sqlite;
pub(crate) mod stamp;
mod stores;
#[cfg(test)]
mod tests;

use memo::Databases;
use sqlite::Database;
use stamp::Stamp;

/// A directory with more parts than this is named as a whole.
const MAX_FOLDER_PARTS: usize = 16;
/// More than fit into a result.
const MAX_PARTS: usize = 512;
const MAX_UNCOMPARED: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileState {
    /// See [`file_state`].
    pub(crate) hash: String,
    /// The stores that are left out, each as its path and its kind.
    pub(crate) uncompared: Vec<String>,
}

/// What a hash leaves out within a directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    /// Files, tables and columns.
    pub(crate) ignored: Ignored,
    /// The paths that snapshots lack. Not even their names count, so that a volume and its copy have the same hash.
    pub(crate) excluded: Ignored,
}

impl Scope {
    pub(crate) fn new(ignored: &[String], excluded: &[String]) -> Self {
        Self { ignored: Ignored::new(ignored), excluded: Ignored::new(excluded) }
    }
}

/// Hashes the files of a running application. Databases are copied to `staging`, one at a time.
pub(crate) fn hash(root: &Path, scope: &Scope, staging: &Staging) -> io::Result<FileState> {
    walk(root, scope, Source::Live(staging))
}

/// The results for the bytes that were hashed last. It is valid for one [`Scope`].
#[derive(Debug, Default)]
pub(crate) struct Memo {
    volume: Option<(u128, FileState)>,
    databases: Databases,
}

impl Memo {
    /// For a volume that was verified against a snapshot with this `hash`, and that no application has opened yet.
    pub(crate) fn of_restored(root: &Path, scope: &Scope, hash: String) -> io::Result<Self> {
        let state = FileState { hash, ..walk(root, scope, Source::Known)? };
        Ok(Self { volume: Some((read_key(root, scope)?, state)), databases: Databases::default() })
    }

    /// Reads the files under `root`, and returns their hash if their bytes are known.
    pub(crate) fn recall(&self, root: &Path, scope: &Scope) -> io::Result<Option<FileState>> {
        Ok(self.get(read_key(root, scope)?))
    }

    /// Hashes a copy that does not change. `files` are its fingerprints.
    pub(crate) fn hash_copy(
        &mut self,
        root: &Path,
        files: &Fingerprints,
        scope: &Scope,
        staging: &Staging,
    ) -> io::Result<FileState> {
        let key = memo::volume_key(root, files, &scope.ignored);
        if let Some(state) = self.get(key) {
            return Ok(state);
        }
        let before = std::mem::take(&mut self.databases);
        let state =
            walk(root, scope, Source::Copy { root, files, staging, before, after: &mut self.databases })?;
        self.volume = Some((key, state.clone()));
        Ok(state)
    }

    fn get(&self, key: u128) -> Option<FileState> {
        let (known, state) = self.volume.as_ref()?;
        (*known == key).then(|| state.clone())
    }
}

fn read_key(root: &Path, scope: &Scope) -> io::Result<u128> {
    Ok(memo::volume_key(root, &content::fingerprints(root, &scope.excluded)?, &scope.ignored))
}

/// What a walk reads.
enum Source<'a> {
    Live(&'a Staging),
    Copy {
        root: &'a Path,
        files: &'a Fingerprints,
        staging: &'a Staging,
        before: Databases,
        after: &'a mut Databases,
    },
    /// Files whose hash is known. The walk only lists the stores that it leaves out.
    Known,
}

fn walk(root: &Path, scope: &Scope, source: Source<'_>) -> io::Result<FileState> {
    let mut walk = Walk { source, parts: Vec::new(), uncompared: Vec::new() };
    let sum = walk.folder(&Folder::root(root)?, scope, false)?;
    Ok(FileState { hash: file_state::encode(sum.hash, &walk.parts), uncompared: walk.uncompared })
}

/// The hashes of some parts, combined in a way that does not depend on their order.
#[derive(Clone, Copy, Debug, Default)]
struct Sum {
    hash: u128,
    files: usize,
    has_tables: bool,
}

impl Sum {
    fn add(&mut self, other: Self) {
        self.hash = self.hash.wrapping_add(other.hash);
        self.files += other.files;
        self.has_tables |= other.has_tables;
    }
}

struct Walk<'a> {
    source: Source<'a>,
    parts: Vec<(Part, u32)>,
    uncompared: Vec<String>,
}

impl Walk<'_> {
    /// Within the directory of a store, only SQLite databases are compared.
    fn folder(&mut self, folder: &Folder, scope: &Scope, is_in_store: bool) -> io::Result<Sum> {
        let (names, excluded): (Vec<_>, Vec<_>) = folder.retained(&scope.excluded)?.into_iter().unzip();
        let store = if is_in_store { None } else { stores::of_folder(&names) };
        let name = format!("{}/", folder.path.display());
        if let Some(store) = store {
            self.skip(if name == "/" { "./" } else { &name }, store);
        }
        let first_part = self.parts.len();
        let mut sum = Sum::default();
        for (name, excluded) in names.iter().zip(excluded) {
            background::checkpoint()?;
            let Some(ignored) = scope.ignored.within(&name.to_string_lossy()) else { continue };
            let scope = Scope { ignored, excluded };
            match self.entry(folder, name, &names, &scope, is_in_store || store.is_some()) {
                // It was temporary.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                found => sum.add(found?),
            }
        }
        if sum.files > MAX_FOLDER_PARTS && !sum.has_tables && name != "/" {
            self.parts.truncate(first_part);
            self.list(Part::new(name, None), sum.hash);
        }
        Ok(sum)
    }

    fn entry(
        &mut self,
        folder: &Folder,
        name: &OsStr,
        siblings: &[OsString],
        scope: &Scope,
        is_in_store: bool,
    ) -> io::Result<Sum> {
        let path = folder.path.join(name);
        match FileType::from_raw_mode(folder.stat(name)?.st_mode) {
            FileType::Directory => self.folder(&folder.subfolder(name)?, scope, is_in_store),
            FileType::Symlink if !is_in_store && !stores::is_auxiliary(name, siblings) => {
                Ok(self.add(&path, None, xxh3_128(folder.link_target(name)?.as_bytes())))
            }
            FileType::RegularFile if !stores::is_auxiliary(name, siblings) => {
                let mut head = Vec::new();
                folder.open(name)?.take(stores::HEAD_BYTES).read_to_end(&mut head)?;
                if head.starts_with(sqlite::MAGIC) {
                    return self.database(folder, name, &scope.ignored);
                }
                if head.is_empty() || is_in_store {
                    return Ok(Sum::default());
                }
                if let Some(store) = stores::of_file(&head) {
                    self.skip(&path.to_string_lossy(), store);
                    return Ok(Sum::default());
                }
                if let Source::Known = self.source {
                    return Ok(Sum::default());
                }
                Ok(self.add(&path, None, content_hash(folder, name)?))
            }
            _ => Ok(Sum::default()),
        }
    }

    fn database(&mut self, folder: &Folder, name: &OsStr, ignored: &Ignored) -> io::Result<Sum> {
        let path = folder.path.join(name);
        let read =
            |database: Database| database.hashes(ignored).map_err(|error| sqlite::unreadable(&path, &error));
        let tables = match &mut self.source {
            Source::Live(staging) => read(Database::stage(folder, name, staging)?)?,
            Source::Copy { root, files, staging, before, after } => {
                let tables = match before.take(&path, files) {
                    Some(tables) => tables,
                    None => read(Database::in_copy(root, folder, name, staging)?)?,
                };
                after.insert(&path, files, &tables);
                tables
            }
            Source::Known => Vec::new(),
        };
        let mut sum = Sum::default();
        for (table, hash) in tables {
            sum.add(self.add(&path, Some(table), hash));
        }
        Ok(sum)
    }

    fn add(&mut self, path: &Path, table: Option<String>, content: u128) -> Sum {
        let name = [path.as_os_str().as_bytes(), table.as_deref().unwrap_or_default().as_bytes()].join(&0);
        let hash = xxh3_128(&[&name[..], &content.to_le_bytes()].concat());
        let sum = Sum { hash, files: 1, has_tables: table.is_some() };
        self.list(Part::new(path.to_string_lossy().into(), table), hash);
        sum
    }

    fn list(&mut self, part: Part, hash: u128) {
        if self.parts.len() < MAX_PARTS {
            self.parts.push((part, hash as u32));
        }
    }

    fn skip(&mut self, path: &str, store: &str) {
        if self.uncompared.len() < MAX_UNCOMPARED {
            self.uncompared.push(format!("{} ({store})", decree_wire::shown::truncate(path)));
        }
    }
}

fn content_hash(folder: &Folder, name: &OsStr) -> io::Result<u128> {
    stamp::while_unchanged(
        &folder.path.join(name),
        || Ok(Stamp::of(&folder.stat(name)?)),
        || {
            let mut file = folder.open(name)?;
            let mut hash = Xxh3::new();
            let mut buffer = [0; 32 << 10];
            loop {
                background::checkpoint()?;
                match file.read(&mut buffer)? {
                    0 => return Ok(hash.digest128()),
                    read => hash.update(&buffer[..read]),
                }
            }
        },
    )
}
