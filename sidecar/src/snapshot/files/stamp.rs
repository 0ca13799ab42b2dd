//! Notices from their metadata that files have changed.

use std::hash::{Hash, Hasher};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustix::fs::{FileType, Stat};
use xxhash_rust::xxh3::Xxh3;

use crate::snapshot::ignored::Ignored;
use crate::snapshot::volume::folder::Folder;

const READ_ATTEMPTS: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Two writes within this time can give a file the same timestamp.
const CLOCK_TICK: Duration = Duration::from_millis(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Stamp {
    inode: u64,
    pub(super) size: u64,
    /// Since the Unix epoch.
    modified: Duration,
}

impl Stamp {
    /// Uses the time of the last write. SQLite changes a file's other metadata whenever it opens a log.
    pub(super) fn of(stat: &Stat) -> Self {
        let modified = Duration::new(stat.st_mtime.max(0).unsigned_abs(), stat.st_mtime_nsec as u32);
        Self { inode: stat.st_ino, size: stat.st_size.unsigned_abs(), modified }
    }
}

/// Repeats `read` until the `stamp` of `path` is the same before and after it.
pub(super) fn while_unchanged<S: PartialEq, T>(
    path: &Path,
    stamp: impl Fn() -> io::Result<S>,
    read: impl Fn() -> io::Result<T>,
) -> io::Result<T> {
    for _ in 0..READ_ATTEMPTS {
        let before = stamp()?;
        let result = read();
        if stamp()? == before {
            return result;
        }
        std::thread::sleep(RETRY_DELAY);
    }
    Err(io::Error::other(format!(
        "{} keeps changing between commands; if it is not state, list it in app.stateCheckIgnore",
        path.display()
    )))
}

/// A hash of the names and stamps of the files under `root`. Any write after this returns changes it, unless it goes
/// through a memory map.
pub(crate) fn fingerprint(root: &Path, ignored: &Ignored, excluded: &Ignored) -> io::Result<u64> {
    let mut hash = Xxh3::new();
    let newest = add_folder(&Folder::root(root)?, ignored, excluded, &mut hash)?;
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    std::thread::sleep(CLOCK_TICK.saturating_sub(now.saturating_sub(newest)));
    Ok(hash.finish())
}

/// Returns the time of the last write.
fn add_folder(
    folder: &Folder,
    ignored: &Ignored,
    excluded: &Ignored,
    hash: &mut Xxh3,
) -> io::Result<Duration> {
    let mut newest = Duration::ZERO;
    for (name, excluded) in folder.retained(excluded)? {
        let Some(ignored) = ignored.within(&name.to_string_lossy()) else { continue };
        let mut add = || {
            let stat = folder.stat(&name)?;
            if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
                return add_folder(&folder.subfolder(&name)?, &ignored, &excluded, hash);
            }
            let stamp = Stamp::of(&stat);
            // A connection that only reads creates an empty log, and writes to its index.
            if stamp.size == 0 || name.as_bytes().ends_with(b"-shm") {
                return Ok(Duration::ZERO);
            }
            (&folder.path, &name, stamp).hash(hash);
            Ok(stamp.modified)
        };
        match add() {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            modified => newest = newest.max(modified?),
        }
    }
    Ok(newest)
}
