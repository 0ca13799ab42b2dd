//! Visits a volume's entries in the order of their paths, and detects a torn copy by reading them twice.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::fs::{FileType, Stat};
use xxhash_rust::xxh3::xxh3_64;

use super::entry::{Entry, Kind, read_attributes};
use super::folder::Folder;
use crate::snapshot::error::Error;
use crate::snapshot::ignored::Ignored;

const COPY_ATTEMPTS: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Receives an entry, and the open file if it is one or a hard link to one.
pub(crate) type Visitor<'a, T> = &'a mut dyn FnMut(&Entry, Option<File>) -> io::Result<T>;

/// The result of one attempt at a copy.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Attempt<T> {
    Stable(T),
    /// This path changed meanwhile.
    Torn(PathBuf),
}

/// Repeats `attempt` a few times, until no file changes during it.
pub(crate) fn until_stable<T>(mut attempt: impl FnMut() -> io::Result<Attempt<T>>) -> io::Result<Attempt<T>> {
    for _ in 1..COPY_ATTEMPTS {
        if let stable @ Attempt::Stable(_) = attempt()? {
            return Ok(stable);
        }
        std::thread::sleep(RETRY_DELAY);
    }
    attempt()
}

impl<T> Attempt<T> {
    pub(crate) fn into_result(self) -> Result<T, Error> {
        match self {
            Self::Stable(copy) => Ok(copy),
            Self::Torn(path) => Err(Error::Failed(format!(
                "/{} in the volume keeps changing between commands; if it is not state, list it in \
                 snapshot.volume.exclude",
                path.display()
            ))),
        }
    }
}

/// Passes the entries to `first`, and then again to `second`. Both return a hash of the content that they read, because
/// a write through a memory map may not change the modification time. Returns a path that changed in between.
pub(crate) fn read_twice(
    root: &Path,
    excluded: &Ignored,
    first: Visitor<'_, u128>,
    second: Visitor<'_, u128>,
) -> io::Result<Option<PathBuf>> {
    let mut versions = Vec::new();
    let mut vanished = walk(root, excluded, &mut |entry, file| {
        versions.push((xxh3_64(&entry.path), entry.version(first(entry, file)?)));
        Ok(())
    })?;
    let mut changed = vanished.pop();
    let mut versions = versions.into_iter();
    let mut vanished = walk(root, excluded, &mut |entry, file| {
        let path = xxh3_64(&entry.path);
        if changed.is_none() && versions.next() != Some((path, entry.version(second(entry, file)?))) {
            // Only the hash of a deleted path is known, so the whole volume is named.
            let follows_deleted = versions.any(|(later, _)| later == path);
            changed = Some(if follows_deleted { PathBuf::new() } else { entry.path().to_owned() });
        }
        Ok(())
    })?;
    Ok(vanished.pop().or(changed).or(versions.next().map(|_| PathBuf::new())))
}

/// Visits each directory before its content. Returns the paths that were listed, but deleted before they were opened.
pub(crate) fn walk(root: &Path, excluded: &Ignored, visit: Visitor<'_, ()>) -> io::Result<Vec<PathBuf>> {
    let mut walk = Walk { visit, originals: HashMap::new(), vanished: Vec::new() };
    walk.folder(&Folder::root(root)?, excluded)?;
    Ok(walk.vanished)
}

struct Walk<'a> {
    visit: Visitor<'a, ()>,
    /// The first path of each file that has several, by device and inode.
    originals: HashMap<(u64, u64), Box<[u8]>>,
    vanished: Vec<PathBuf>,
}

impl Walk<'_> {
    fn folder(&mut self, folder: &Folder, excluded: &Ignored) -> io::Result<()> {
        for (name, excluded) in folder.retained(excluded)? {
            match self.open(folder, &name) {
                Ok(Opened::Directory(entry, folder)) => {
                    (self.visit)(&entry, None)?;
                    self.folder(&folder, &excluded)?;
                }
                Ok(Opened::Leaf(entry, file)) => (self.visit)(&entry, file)?,
                Ok(Opened::Stateless) => {}
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    self.vanished.push(folder.path.join(name))
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn open(&mut self, folder: &Folder, name: &OsStr) -> io::Result<Opened> {
        let stat = folder.stat(name)?;
        let mut entry = Entry {
            path: folder.path.join(name).into_os_string().into_vec().into(),
            kind: Kind::Directory,
            mode: stat.st_mode & 0o7777,
            seconds: stat.st_mtime,
            nanoseconds: stat.st_mtime_nsec as u32,
            attributes: Box::default(),
        };
        Ok(match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => {
                let folder = folder.subfolder(name)?;
                entry.attributes = read_attributes(&folder.file)?;
                Opened::Directory(entry, folder)
            }
            FileType::RegularFile => {
                let file = folder.open(name)?;
                entry.attributes = read_attributes(&file)?;
                entry.kind = self.file_kind(&entry.path, &stat);
                Opened::Leaf(entry, Some(file))
            }
            FileType::Symlink => {
                entry.kind = Kind::Symlink { target: folder.link_target(name)?.into_vec().into() };
                Opened::Leaf(entry, None)
            }
            _ => Opened::Stateless,
        })
    }

    fn file_kind(&mut self, path: &[u8], stat: &Stat) -> Kind {
        if stat.st_nlink > 1 {
            let original = self.originals.entry((stat.st_dev, stat.st_ino)).or_insert_with(|| path.into());
            if **original != *path {
                return Kind::HardLink { original: original.clone() };
            }
        }
        Kind::File { length: stat.st_size.unsigned_abs() }
    }
}

enum Opened {
    Directory(Entry, Folder),
    Leaf(Entry, Option<File>),
    /// A socket, a pipe or a device.
    Stateless,
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::snapshot::volume::content::BlockReader;
    use crate::snapshot::volume::fixture::overwrite;

    #[test]
    fn a_databases_log_is_excluded_only_together_with_it() {
        let root = tempfile::tempdir().unwrap();
        for name in ["app.db", "app.db-wal", "cache.db", "cache.db-wal", "other-wal"] {
            fs::write(root.path().join(name), "").unwrap();
        }
        let mut paths = Vec::new();
        let excluded = Ignored::new(&["/*-wal".into(), "/cache.db".into()]);
        let mut list = |entry: &Entry, _| {
            paths.push(entry.path().display().to_string());
            Ok(())
        };
        walk(root.path(), &excluded, &mut list).unwrap();
        assert_eq!(paths, ["app.db", "app.db-wal"]);
    }

    #[test]
    fn a_change_between_the_reads_is_detected_without_a_new_size_or_time() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("file");
        fs::write(&path, "old").unwrap();
        let read = |entry: &Entry, file: Option<File>| BlockReader::new().fingerprint(entry, file.as_ref());
        let mut read_and_change = |entry: &Entry, file| {
            let fingerprint = read(entry, file);
            overwrite(&path, 0, b"new");
            fingerprint
        };
        for expected in [Some("file".into()), None] {
            let changed = read_twice(root.path(), &Ignored::default(), &mut read_and_change, &mut { read });
            assert_eq!(changed.unwrap(), expected);
        }
    }

    #[test]
    fn a_file_that_is_added_or_deleted_between_the_reads_tears_the_copy() {
        for (name, named) in [("a", ""), ("b", "b"), ("c", ""), ("d", "d")] {
            let root = tempfile::tempdir().unwrap();
            for existing in ["a", "c"] {
                fs::write(root.path().join(existing), "").unwrap();
            }
            let path = root.path().join(name);
            let mut toggle = |entry: &Entry, _| {
                if entry.path() == Path::new("c") && fs::remove_file(&path).is_err() {
                    fs::write(&path, "").unwrap();
                }
                Ok(0)
            };
            let changed = read_twice(root.path(), &Ignored::default(), &mut toggle, &mut |_, _| Ok(0));
            assert_eq!(changed.unwrap(), Some(named.into()), "{name}");
        }
    }
}
