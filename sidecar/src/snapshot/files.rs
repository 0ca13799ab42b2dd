//! Hashes the data in the application's volume, for a state check that needs no route.
//!
//! Equal data must give equal hashes, so times, permissions, empty files and directories do not count. A SQLite database
//! counts by its schema and rows. The files of other [`stores`] are left out. Snapshots and votes have the result, so a
//! change to these rules needs a protocol level. Every agent then switches at the same settings entry.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use decree_wire::file_state::{self, Part};
use decree_wire::level::LogCapability;
use rustix::fs::FileType;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::ignored::Ignored;
use super::staging::{Staging, StagingArea};
use super::volume::content::Fingerprints;
use super::volume::folder::Folder;
use crate::util::background;

mod fts5;
pub(crate) mod memo;
mod migrations;
pub(crate) mod outline;
pub(crate) mod rows;
mod schema;
mod sqlite;
pub(crate) mod stamp;
mod stores;
#[cfg(test)]
mod tests;

use memo::{Contents, Databases};
use outline::Outline;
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
    pub(crate) outline: Arc<Outline>,
}

impl FileState {
    /// The hash that all files would have without the records of [`migrations`].
    fn without_migrations(&self) -> Option<u128> {
        let total = u128::from_str_radix(file_state::total(&self.hash), 16).ok()?;
        Some(total.wrapping_sub(self.outline.migrations_sum))
    }
}

/// What a hash leaves out within a directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    /// Files, tables and columns.
    pub(crate) ignored: Ignored,
    /// The paths that snapshots lack. Not even their names count, so that a volume and its copy have the same hash.
    pub(crate) excluded: Ignored,
    /// See [`LogCapability::UnhashedIndexes`].
    omits_indexes: bool,
}

impl Scope {
    /// The scope in a log at this protocol `level`.
    pub(crate) fn new(ignored: &[String], excluded: &[String], level: u32) -> Self {
        Self {
            ignored: Ignored::new(ignored),
            excluded: Ignored::new(excluded),
            omits_indexes: LogCapability::UnhashedIndexes.is_in(level),
        }
    }
}

/// Hashes the files under `root` as a state check at the newest protocol level would. See [`file_state`].
///
/// # Errors
/// Fails if a file or a database cannot be read, or keeps changing.
pub fn hash_files(root: &Path, ignored: &[String], excluded: &[String]) -> io::Result<String> {
    let scratch = tempfile::tempdir()?;
    let staging = StagingArea::new(scratch.path(), None).create()?;
    Ok(hash(root, &Scope::new(ignored, excluded, decree_wire::PROTOCOL_LEVEL), &staging)?.hash)
}

/// Hashes the files of a running application. Databases are copied to `staging`, one at a time.
pub(crate) fn hash(root: &Path, scope: &Scope, staging: &Staging) -> io::Result<FileState> {
    walk(Files { root, staging, is_live: true }, scope, Mode::Everything)
}

/// A volume, or a copy of one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Files<'a> {
    pub(crate) root: &'a Path,
    pub(crate) staging: &'a Staging,
    /// An application has the files open.
    pub(crate) is_live: bool,
}

impl Files<'_> {
    /// Whether they differ from `earlier` only by new files, by new tables, columns and other objects in a schema, and by
    /// the records of [`migrations`].
    pub(crate) fn only_add_to(self, earlier: &FileState, scope: &Scope) -> io::Result<bool> {
        let found = walk(self, scope, Mode::Within(&earlier.outline))?;
        Ok(found.without_migrations() == earlier.without_migrations())
    }
}

/// The results for the bytes that were hashed last. It is valid for one [`Scope`].
#[derive(Debug, Default)]
pub(crate) struct Memo {
    volume: Option<(u128, FileState)>,
    databases: Databases,
}

impl Memo {
    /// For a volume that was verified against a snapshot with this `hash`, and that no application has opened yet.
    /// `files` are its fingerprints.
    pub(crate) fn of_restored(
        root: &Path,
        files: &Fingerprints,
        scope: &Scope,
        staging: &Staging,
        hash: String,
    ) -> io::Result<Self> {
        let state = FileState { hash, ..walk(Files { root, staging, is_live: false }, scope, Mode::Known)? };
        let key = memo::volume_key(root, files, &scope.ignored);
        Ok(Self { volume: Some((key, state)), databases: Databases::default() })
    }

    /// The outline of the bytes that were hashed last.
    pub(crate) fn outline(&self) -> Arc<Outline> {
        self.volume.as_ref().map(|(_, state)| state.outline.clone()).unwrap_or_default()
    }

    /// The hash of the files under `root`, if their fingerprints are known.
    pub(crate) fn recall(&self, root: &Path, files: &Fingerprints, scope: &Scope) -> Option<FileState> {
        self.get(memo::volume_key(root, files, &scope.ignored))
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
        let mode = Mode::Changed { files, before, after: &mut self.databases };
        let state = walk(Files { root, staging, is_live: false }, scope, mode)?;
        self.volume = Some((key, state.clone()));
        Ok(state)
    }

    fn get(&self, key: u128) -> Option<FileState> {
        let (known, state) = self.volume.as_ref()?;
        (*known == key).then(|| state.clone())
    }
}

/// What a walk reads.
enum Mode<'a> {
    Everything,
    /// Everything but the databases whose fingerprints are the same as `before`.
    Changed {
        files: &'a Fingerprints,
        before: Databases,
        after: &'a mut Databases,
    },
    /// Only what an earlier hash has covered.
    Within(&'a Outline),
    /// No data, because its hash is known. The walk finds the outline, and the stores that it leaves out.
    Known,
}

fn walk(files: Files<'_>, scope: &Scope, mode: Mode<'_>) -> io::Result<FileState> {
    let outline = Outline::of_empty_volume();
    let mut walk = Walk { files, mode, parts: Vec::new(), uncompared: Vec::new(), outline };
    let sum = walk.folder(&Folder::root(files.root)?, &[], scope, false)?;
    let hash = file_state::encode(sum.hash, &walk.parts);
    Ok(FileState { hash, uncompared: walk.uncompared, outline: Arc::new(walk.outline) })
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
    files: Files<'a>,
    mode: Mode<'a>,
    outline: Outline,
    parts: Vec<(Part, u32)>,
    uncompared: Vec<String>,
}

impl Walk<'_> {
    /// Within the directory of a store, only SQLite databases are compared.
    fn folder(
        &mut self,
        folder: &Folder,
        siblings: &[OsString],
        scope: &Scope,
        is_in_store: bool,
    ) -> io::Result<Sum> {
        let (names, excluded): (Vec<_>, Vec<_>) = folder.retained(&scope.excluded)?.into_iter().unzip();
        if scope.omits_indexes && stores::is_chroma_index(&names, siblings) {
            return Ok(Sum::default());
        }
        let store = if is_in_store {
            None
        } else if scope.omits_indexes && stores::is_lance(folder.path.file_name().unwrap_or_default(), &names)
        {
            Some("LanceDB")
        } else {
            stores::of_folder(&names)
        };
        let is_in_store = is_in_store || store.is_some();
        let name = format!("{}/", folder.path.display());
        if let Some(store) = store {
            self.skip(if name == "/" { "./" } else { &name }, store);
        }
        let first_part = self.parts.len();
        let mut sum = Sum::default();
        for (name, excluded) in names.iter().zip(excluded) {
            background::checkpoint()?;
            let Some(ignored) = scope.ignored.within(&name.to_string_lossy()) else { continue };
            if !is_in_store && is_unknown_log(folder, name, &names, &scope.ignored) {
                self.skip(&folder.path.join(name).to_string_lossy(), "log of an unknown database");
            }
            let scope = Scope { ignored, excluded, omits_indexes: scope.omits_indexes };
            match self.entry(folder, name, &names, &scope, is_in_store) {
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
        let kind = FileType::from_raw_mode(folder.stat(name)?.st_mode);
        if kind == FileType::Directory {
            return self.folder(&folder.subfolder(name)?, siblings, scope, is_in_store);
        }
        let is_new = matches!(&self.mode, Mode::Within(earlier) if earlier.lacks(&path));
        if is_new || stores::is_auxiliary(name, siblings) {
            return Ok(Sum::default());
        }
        self.outline.add_file(&path);
        match kind {
            FileType::Symlink if !is_in_store => {
                Ok(self.add(&path, None, xxh3_128(folder.link_target(name)?.as_bytes())))
            }
            FileType::RegularFile if scope.omits_indexes && name == stores::CHROMA => {
                self.skip(&path.to_string_lossy(), "Chroma");
                Ok(Sum::default())
            }
            FileType::RegularFile => {
                let head = read_head(folder, name)?;
                if head.starts_with(sqlite::MAGIC) {
                    return self.database(folder, name, scope);
                }
                if head.is_empty() || is_in_store {
                    return Ok(Sum::default());
                }
                if let Some(store) = stores::of_file(&head) {
                    self.skip(&path.to_string_lossy(), store);
                    return Ok(Sum::default());
                }
                if let Mode::Known = self.mode {
                    return Ok(Sum::default());
                }
                Ok(self.add(&path, None, content_hash(folder, name)?))
            }
            _ => Ok(Sum::default()),
        }
    }

    fn database(&mut self, folder: &Folder, name: &OsStr, scope: &Scope) -> io::Result<Sum> {
        let path = folder.path.join(name);
        let known = match &mut self.mode {
            Mode::Changed { files, before, .. } => before.take(&path, files),
            Mode::Everything | Mode::Within(_) | Mode::Known => None,
        };
        let contents = known.map_or_else(|| self.read_database(folder, name, scope), Ok)?;
        if let Mode::Changed { files, after, .. } = &mut self.mode {
            after.insert(&path, files, &contents);
        }
        for table in &contents.schema.contentless {
            self.skip(&format!("{}#{table}", path.display()), "contentless FTS5 table");
        }
        self.outline.add_schema(&path, contents.schema);
        for records in &contents.migrations {
            // A table without rows is not a part.
            let hash = |rows| if rows == 0 { 0 } else { part_hash(&path, Some(&records.table), rows) };
            let added = hash(records.whole).wrapping_sub(hash(records.rest));
            self.outline.migrations_sum = self.outline.migrations_sum.wrapping_add(added);
        }
        let mut sum = Sum::default();
        for (table, hash) in contents.tables {
            sum.add(self.add(&path, Some(table), hash));
        }
        Ok(sum)
    }

    fn read_database(&self, folder: &Folder, name: &OsStr, scope: &Scope) -> io::Result<Contents> {
        let path = folder.path.join(name);
        let unreadable = |error: rusqlite::Error| sqlite::unreadable(&path, &error);
        let Files { root, staging, is_live } = self.files;
        let database = match is_live {
            true => Database::stage(folder, name, staging)?,
            false => Database::in_copy(root, folder, name, staging)?,
        };
        let mut schema = Arc::new(database.schema(&scope.ignored, scope.omits_indexes).map_err(unreadable)?);
        if let Mode::Within(outline) = &self.mode
            && let Some(earlier) = outline.schema(&path)
            && schema.extends(earlier)
        {
            schema = earlier.clone();
        }
        let tables = match self.mode {
            Mode::Known => Vec::new(),
            _ => database.hashes(&schema).map_err(unreadable)?,
        };
        let migrations = migrations::read(&database, &schema).map_err(unreadable)?;
        Ok(Contents { schema, tables, migrations })
    }

    fn add(&mut self, path: &Path, table: Option<String>, content: u128) -> Sum {
        let hash = part_hash(path, table.as_deref(), content);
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

fn part_hash(path: &Path, table: Option<&str>, content: u128) -> u128 {
    let name = [path.as_os_str().as_bytes(), table.unwrap_or_default().as_bytes()].join(&0);
    xxh3_128(&[&name[..], &content.to_le_bytes()].concat())
}

fn read_head(folder: &Folder, name: &OsStr) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    folder.open(name)?.take(stores::HEAD_BYTES).read_to_end(&mut head)?;
    Ok(head)
}

/// Whether a file is a write-ahead log with commits that the hash omits, although it covers the database. An encrypted
/// SQLite database has such a log.
fn is_unknown_log(folder: &Folder, name: &OsStr, siblings: &[OsString], ignored: &Ignored) -> bool {
    let Some(owner) = stores::owner_of_log(name, siblings) else { return false };
    let head = |name: &OsStr| {
        let is_file = FileType::from_raw_mode(folder.stat(name).ok()?.st_mode) == FileType::RegularFile;
        if is_file { read_head(folder, name).ok() } else { None }
    };
    let is_known = |head: Vec<u8>| head.starts_with(sqlite::MAGIC) || stores::of_file(&head).is_some();
    ignored.within(&owner.to_string_lossy()).is_some()
        && head(name).is_some_and(|head| !head.is_empty())
        && !head(owner).is_some_and(is_known)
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
