//! Reads a directory of the application's volume.
//!
//! Everything is opened relative to its directory and without following links, so that the application cannot redirect
//! the sidecar to its own files.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, Stat, openat, readlinkat, statat};

use crate::snapshot::ignored::Ignored;

pub(super) const MARKER: &str = ".decree";
/// Names in the volume's root that are not application state.
pub(crate) const IGNORED: [&str; 2] = [MARKER, "lost+found"];
/// Maximum directory depth, which bounds a recursion.
pub(crate) const MAX_DEPTH: usize = 128;

#[derive(Debug)]
pub(crate) struct Folder {
    pub(super) file: File,
    /// Relative to the volume's root.
    pub(crate) path: PathBuf,
}

impl Folder {
    pub(crate) fn root(root: &Path) -> io::Result<Self> {
        Ok(Self { file: File::open(root)?, path: PathBuf::new() })
    }

    /// The names of its entries, sorted.
    pub(crate) fn names(&self) -> io::Result<Vec<OsString>> {
        let names = Dir::read_from(&self.file)?
            .map(|entry| Ok(OsStr::from_bytes(entry?.file_name().to_bytes()).to_owned()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        let is_root = self.path.as_os_str().is_empty();
        names.retain(|name| {
            name != "." && name != ".." && !(is_root && IGNORED.iter().any(|ignored| name == ignored))
        });
        names.sort();
        Ok(names)
    }

    /// The entries that a snapshot keeps, sorted, each with what is excluded within it.
    pub(crate) fn retained(&self, excluded: &Ignored) -> io::Result<Vec<(OsString, Ignored)>> {
        let is_file = |name: &OsStr| {
            self.stat(name).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile)
        };
        Ok(excluded.retain(&self.names()?, is_file))
    }

    pub(crate) fn stat(&self, name: &OsStr) -> io::Result<Stat> {
        statat(&self.file, name, AtFlags::SYMLINK_NOFOLLOW).map_err(|errno| self.error(name, errno))
    }

    pub(crate) fn open(&self, name: &OsStr) -> io::Result<File> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        openat(&self.file, name, flags, Mode::empty())
            .map(File::from)
            .map_err(|errno| self.error(name, errno))
    }

    pub(crate) fn subfolder(&self, name: &OsStr) -> io::Result<Self> {
        let path = self.path.join(name);
        if path.components().count() > MAX_DEPTH {
            return Err(io::Error::other(format!("{} is nested too deeply", path.display())));
        }
        Ok(Self { file: self.open(name)?, path })
    }

    pub(crate) fn link_target(&self, name: &OsStr) -> io::Result<OsString> {
        let target = readlinkat(&self.file, name, Vec::new()).map_err(|errno| self.error(name, errno))?;
        Ok(OsString::from_vec(target.into_bytes()))
    }

    fn error(&self, name: &OsStr, errno: rustix::io::Errno) -> io::Error {
        let error = io::Error::from(errno);
        io::Error::new(error.kind(), format!("{}: {error}", self.path.join(name).display()))
    }
}

/// Deletes a file or a tree without following links. The application may have left read-only directories.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    let metadata = path.symlink_metadata()?;
    if !metadata.is_dir() {
        return fs::remove_file(path);
    }
    if metadata.permissions().mode() & 0o700 != 0o700 {
        fs::set_permissions(path, Permissions::from_mode(0o700))?;
    }
    fs::read_dir(path)?.try_for_each(|entry| remove(&entry?.path()))?;
    fs::remove_dir(path)
}
