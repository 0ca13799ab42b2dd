//! Freezes the main file of a SQLite database in WAL mode, by holding the locks of a reader.
//!
//! The application goes on writing to the WAL, but it can neither checkpoint that nor delete it. A pause therefore has to
//! copy only the WAL. The locked bytes are those of <https://sqlite.org/walformat.html>.
//!
//! The locks belong to the open file description. A process's own locks would end whenever it closes the same file
//! elsewhere. The files are open only for reading.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;

use crate::snapshot::volume::entry::Entry;
use crate::snapshot::volume::folder::Folder;

/// Each pin needs three open files.
pub(super) const MAX_PINS: usize = 64;
const MAX_DURATION: Duration = Duration::from_secs(600);
/// The WAL may grow by this much, or by a quarter of the database if that is more.
const MAX_WAL_GROWTH: u64 = 256 << 20;

const MAGIC: &[u8] = b"SQLite format 3\0";
/// The header's write and read versions, which follow the page size.
const WAL_VERSIONS: [u8; 2] = [2, 2];
/// In the main file. It keeps the last connection from deleting the WAL, and any from leaving WAL mode.
const SHARED: Span = Span { start: 0x4000_0002, length: 510 };
/// In the `-shm` file. Every connection holds it, so that a new one does not reset that file.
const IN_USE: Span = Span { start: 128, length: 1 };
/// In the `-shm` file. It declares a reader of the main file alone, so a checkpoint must not write there.
const READ_LOCK_0: Span = Span { start: 123, length: 1 };
const WHOLE_FILE: Span = Span { start: 0, length: 0 };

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

/// While this exists, SQLite does not write to the database's main file.
#[derive(Debug)]
pub(super) struct Pin {
    pub(super) entry: Entry,
    database: Locked,
    _index: Locked,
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
        // This comes first, because the other two files can be replaced until then.
        let database = Locked(file.try_clone()?);
        database.lock(SHARED)?;
        let index = Locked(open_companion(volume, entry.path(), "-shm")?);
        if !index.is_locked_elsewhere(IN_USE)? {
            return Err(io::Error::other("no connection is open"));
        }
        index.lock(IN_USE)?;
        index.lock(READ_LOCK_0)?;
        let wal = open_companion(volume, entry.path(), "-wal")?;
        let space = rustix::fs::fstatvfs(&wal)?;
        let free_bytes = space.f_bavail.saturating_mul(space.f_frsize);
        let growth = MAX_WAL_GROWTH.max(entry.length() / 4).min(free_bytes / 2);
        let max_wal_bytes = wal.metadata()?.len() + growth;
        let pin =
            Self { entry: entry.clone(), database, _index: index, wal, max_wal_bytes, taken: Instant::now() };
        pin.check_unchanged()?;
        Ok(pin)
    }

    pub(super) fn file(&self) -> &File {
        &self.database.0
    }

    /// Fails if the pin has lasted too long, or has made the WAL grow too much.
    pub(super) fn check_bounds(&self) -> io::Result<()> {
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
        io::Error::other(format!("/{} changed while it was pinned", self.entry.path().display()))
    }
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

/// A range of bytes. A length of 0 reaches to the file's end.
#[derive(Clone, Copy)]
struct Span {
    start: libc::off_t,
    length: libc::off_t,
}

impl Span {
    fn request(self, kind: libc::c_int) -> libc::flock {
        libc::flock {
            l_type: kind as libc::c_short,
            l_whence: libc::SEEK_SET as libc::c_short,
            l_start: self.start,
            l_len: self.length,
            l_pid: 0,
        }
    }
}

/// A file whose locks end when this is dropped, even if another descriptor shares its description.
#[derive(Debug)]
struct Locked(File);

impl Locked {
    /// Takes a read lock, without waiting.
    fn lock(&self, span: Span) -> io::Result<()> {
        fcntl(&self.0, FcntlArg::F_OFD_SETLK(&span.request(libc::F_RDLCK)))?;
        Ok(())
    }

    fn is_locked_elsewhere(&self, span: Span) -> io::Result<bool> {
        let mut conflict = span.request(libc::F_WRLCK);
        fcntl(&self.0, FcntlArg::F_OFD_GETLK(&mut conflict))?;
        Ok(libc::c_int::from(conflict.l_type) != libc::F_UNLCK)
    }
}

impl Drop for Locked {
    fn drop(&mut self) {
        // Closing the last descriptor ends the locks too.
        let _ = fcntl(&self.0, FcntlArg::F_OFD_SETLK(&WHOLE_FILE.request(libc::F_UNLCK)));
    }
}
