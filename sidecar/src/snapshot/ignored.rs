//! Matches `app.stateCheckIgnore` and `snapshot.volume.exclude` against files, tables and columns. No I/O.
//!
//! A pointer's segments name directories, a file, a table and a column, in that order.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// What remains of the pointers below one file, table or directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ignored(Vec<Vec<String>>);

impl Ignored {
    pub(crate) fn new(pointers: &[String]) -> Self {
        let unescape = |segment: &str| segment.replace("~1", "/").replace("~0", "~");
        let segments =
            |pointer: &String| pointer.split('/').filter(|name| !name.is_empty()).map(unescape).collect();
        Self(pointers.iter().map(segments).collect())
    }

    /// What is ignored within `name`, or `None` if all of it is.
    pub(crate) fn within(&self, name: &str) -> Option<Self> {
        let mut remaining = Vec::new();
        for pointer in &self.0 {
            match pointer.split_first() {
                Some((first, [])) if matches(first, name) => return None,
                Some((first, rest)) if matches(first, name) => remaining.push(rest.to_vec()),
                _ => {}
            }
        }
        Some(Self(remaining))
    }

    /// Whether a pointer names the file at `path`, or a directory above it.
    pub(crate) fn covers(&self, path: &Path) -> bool {
        path.iter().try_fold(self.clone(), |ignored, name| ignored.within(&name.to_string_lossy())).is_none()
    }

    /// Those of a directory's `names` that a snapshot keeps, each with what is excluded within it.
    ///
    /// A database's log is kept exactly if the database is. Without it, the database would lose commits.
    /// LevelDB, RocksDB and Pebble name theirs like `000003.log`, which a pattern for text logs would match.
    pub(crate) fn retain(
        &self,
        names: &[OsString],
        is_file: impl Fn(&OsStr) -> bool,
    ) -> Vec<(OsString, Self)> {
        let is_manifest = |name: &&OsString| name.as_bytes().starts_with(b"MANIFEST-");
        let keeps_store =
            names.iter().filter(is_manifest).any(|name| self.within(&name.to_string_lossy()).is_some());
        let retained = names.iter().filter_map(|name| {
            let stem = name.as_bytes().strip_suffix(b".log");
            if keeps_store && stem.is_some_and(|stem| stem.iter().all(u8::is_ascii_digit)) {
                return Some((name.clone(), Self::default()));
            }
            let within = self.within(&name.to_string_lossy());
            let Some(database) = database_of(name).filter(|database| is_file(database) && is_file(name))
            else {
                return Some((name.clone(), within?));
            };
            self.within(&database.to_string_lossy())?;
            Some((name.clone(), within.unwrap_or_default()))
        });
        retained.collect()
    }
}

/// The SQLite database whose log, journal or shared memory would have this name or path.
pub(crate) fn database_of(name: &OsStr) -> Option<&OsStr> {
    let without = |suffix: &str| name.as_bytes().strip_suffix(suffix.as_bytes());
    ["-wal", "-shm", "-journal"].into_iter().find_map(without).map(OsStr::from_bytes)
}

/// The first `*` in `pattern` matches any text.
fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == name,
    }
}
