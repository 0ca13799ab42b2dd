//! Freezes the main file of a SQLite database in WAL mode, by holding the lock of a reader.
//!
//! The application goes on writing to the WAL, but its automatic checkpoints copy nothing. A pause therefore has to copy
//! only the WAL.
//!
//! A pin must not change a command, so it gives way to whatever needs the main file. Its [lock](read_lock) ends when a
//! checkpoint waits for it. The main file itself is not locked: the last connection can thus checkpoint and delete the WAL
//! when it closes, after which a command may move or copy that file. Only [`Pin::check_unchanged`] tells whether a pin has
//! held.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use crate::snapshot::volume::entry::Entry;
use crate::snapshot::volume::folder::Folder;

mod read_lock;

use read_lock::ReadLock;

/// Each pin needs three open files and a thread.
pub(super) const MAX_PINS: usize = 64;
const MAX_DURATION: Duration = Duration::from_secs(600);
/// The WAL may grow by this much, or by a quarter of the database if that is more.
const MAX_WAL_GROWTH: u64 = 256 << 20;

const MAGIC: &[u8] = b"SQLite format 3\0";
/// The header's write and read versions, which follow the page size.
const WAL_VERSIONS: [u8; 2] = [2, 2];
/// Writes within this time can get the same modification time. It covers a tick of the kernel's clock.
const FINE_TIME_STEP: Duration = Duration::from_millis(20);
/// The same on a file system that stores whole seconds.
const COARSE_TIME_STEP: Duration = Duration::from_secs(2);

/// Which databases are pinned, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pinning {
    pub(super) min_bytes: u64,
    pub(super) min_duration: Duration,
}

impl Pinning {
    /// Those that would take long to read.
    pub(crate) const LARGE: Self = Self { min_bytes: 16 << 20, min_duration: Duration::ZERO };
    /// All, and for long enough that commands meet the pin. That shows whether it changes their results.
    pub(crate) const ALWAYS: Self = Self { min_bytes: 0, min_duration: Duration::from_millis(500) };
}

/// The main file was written to under its pin, usually by a checkpoint to which the pin gave way.
#[derive(Debug, thiserror::Error)]
#[error("/{} changed while it was pinned", .0.display())]
pub(super) struct Changed(PathBuf);

impl Changed {
    pub(super) fn is_cause_of(error: &io::Error) -> bool {
        error.get_ref().is_some_and(<dyn std::error::Error + Send + Sync>::is::<Self>)
    }
}

/// While this exists, SQLite's automatic checkpoints do not write to the database's main file.
#[derive(Debug)]
pub(super) struct Pin {
    pub(super) entry: Entry,
    database: File,
    _lock: ReadLock,
    wal: File,
    max_wal_bytes: u64,
    taken: Instant,
}

impl Pin {
    /// Pins `file`, which is `entry` in `volume`. Returns `None` unless it is an open database in WAL mode, and no
    /// checkpoint is running.
    pub(super) fn take(volume: &Path, entry: &Entry, file: &File, pinning: Pinning) -> Option<Self> {
        if entry.length() < pinning.min_bytes || !is_in_wal_mode(file) {
            return None;
        }
        Self::lock(volume, entry, file)
            .inspect_err(|error| tracing::debug!(path = ?entry.path(), %error, "cannot pin a database"))
            .ok()
    }

    fn lock(volume: &Path, entry: &Entry, file: &File) -> io::Result<Self> {
        if file.metadata()?.nlink() != 1 {
            return Err(io::Error::other("it has another name, and so may have another WAL"));
        }
        let database = file.try_clone()?;
        let lock = ReadLock::take(open_companion(volume, entry.path(), "-shm")?)?;
        wait_until_writes_show(&database)?;
        let wal = open_companion(volume, entry.path(), "-wal")?;
        let space = rustix::fs::fstatvfs(&wal)?;
        let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
        let growth = MAX_WAL_GROWTH.max(entry.length() / 4).min(free_bytes / 2);
        let max_wal_bytes = wal.metadata()?.len() + growth;
        let pin =
            Self { entry: entry.clone(), database, _lock: lock, wal, max_wal_bytes, taken: Instant::now() };
        pin.check_unchanged()?;
        Ok(pin)
    }

    pub(super) fn file(&self) -> &File {
        &self.database
    }

    /// Fails if the pin has not held, has lasted too long, or has made the WAL grow too much.
    pub(super) fn check_bounds(&self) -> io::Result<()> {
        self.check_unchanged()?;
        let path = self.entry.path().display();
        if self.taken.elapsed() > MAX_DURATION {
            return Err(io::Error::other(format!("/{path} was pinned for more than {MAX_DURATION:?}")));
        }
        if self.wal.metadata()?.len() > self.max_wal_bytes {
            return Err(io::Error::other(format!("the WAL of /{path} grew too much while it was pinned")));
        }
        Ok(())
    }

    /// Fails unless the main file has the length and the modification time of its entry.
    pub(super) fn check_unchanged(&self) -> io::Result<()> {
        let found = self.file().metadata()?;
        let is_unchanged = found.len() == self.entry.length()
            && found.mtime() == self.entry.seconds
            && found.mtime_nsec() == i64::from(self.entry.nanoseconds);
        if is_unchanged { Ok(()) } else { Err(self.changed()) }
    }

    pub(super) fn changed(&self) -> io::Error {
        io::Error::other(Changed(self.entry.path().to_owned()))
    }
}

/// Waits until any further write to `file` would change its modification time. Fails if that would take long.
fn wait_until_writes_show(file: &File) -> io::Result<()> {
    let metadata = file.metadata()?;
    let age = SystemTime::now().duration_since(metadata.modified()?).unwrap_or_default();
    if metadata.mtime_nsec() == 0 && age < COARSE_TIME_STEP {
        return Err(io::Error::other("its modification time would not show another write"));
    }
    std::thread::sleep(FINE_TIME_STEP.saturating_sub(age));
    Ok(())
}

fn is_in_wal_mode(file: &File) -> bool {
    let mut header = [0; 20];
    file.read_exact_at(&mut header, 0).is_ok() && header.starts_with(MAGIC) && header.ends_with(&WAL_VERSIONS)
}

/// Opens the file whose name is that of `database` followed by `suffix`, without following links.
fn open_companion(volume: &Path, database: &Path, suffix: &str) -> io::Result<File> {
    let mut names = database.iter();
    let mut name = names.next_back().unwrap_or_default().to_owned();
    name.push(suffix);
    names.try_fold(Folder::root(volume)?, |folder, inner| folder.subfolder(inner))?.open(&name)
}
