//! Gives a directory exactly the names, kinds and metadata of a list of entries, and keeps the files that it can.
//!
//! An earlier application may have left links anywhere. Each directory is checked before anything in it is touched, and a
//! file with several names is replaced instead of changed, so no write reaches another place.

use std::ffi::OsString;
use std::fs::{self, File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD};
use rustix::process::{getegid, geteuid};

use super::entry::{Entry, Kind, as_path};
use super::folder::{Folder, remove};

/// The bit with which a directory passes its group on. The kubelet sets it for a pod's `fsGroup`.
const SET_GROUP: u32 = 0o2000;

pub(crate) struct Layout {
    root: PathBuf,
    /// The owner that a new file gets.
    user: u32,
    group: u32,
    /// The mode of a directory until its content is complete.
    folder_mode: u32,
    /// The directories above the last entry, outermost first.
    open: Vec<OpenFolder>,
}

struct OpenFolder {
    path: PathBuf,
    /// The existing names that no entry has reached yet, in reverse order.
    remaining: Vec<OsString>,
}

impl OpenFolder {
    fn new(path: PathBuf, mut remaining: Vec<OsString>) -> Self {
        remaining.sort_by(|a, b| b.cmp(a));
        Self { path, remaining }
    }

    fn remove_remaining(self) -> io::Result<()> {
        self.remaining.iter().try_for_each(|name| remove(&self.path.join(name)))
    }
}

impl Layout {
    pub(crate) fn new(root: &Path) -> io::Result<Self> {
        let root = root.canonicalize()?;
        let metadata = root.metadata()?;
        let inherited = metadata.mode() & SET_GROUP;
        Ok(Self {
            user: geteuid().as_raw(),
            group: if inherited == 0 { getegid().as_raw() } else { metadata.gid() },
            folder_mode: 0o700 | inherited,
            open: vec![OpenFolder::new(root.clone(), Folder::root(&root)?.names()?)],
            root,
        })
    }

    /// Creates or keeps the next entry, and returns it if it is a file. Entries must be in the order of their paths.
    pub(crate) fn place(&mut self, entry: &Entry) -> io::Result<Option<File>> {
        let path = self.root.join(entry.path());
        let is_kept = self.advance_to(&path)? && self.keep_or_remove(&path, &entry.kind)?;
        match &entry.kind {
            Kind::File { .. } => {
                return OpenOptions::new().read(true).write(true).create_new(!is_kept).open(&path).map(Some);
            }
            Kind::Directory => {
                if !is_kept {
                    fs::create_dir(&path)?;
                }
                let names =
                    fs::read_dir(&path)?.map(|found| Ok(found?.file_name())).collect::<io::Result<_>>()?;
                self.open.push(OpenFolder::new(path, names));
            }
            Kind::Symlink { target } => symlink(as_path(target), &path)?,
            Kind::HardLink { original } => {
                let original = self.root.join(as_path(original));
                if original.canonicalize()? != original {
                    return Err(io::Error::other("it is a hard link through a symbolic link"));
                }
                fs::hard_link(original, &path)?;
            }
        }
        Ok(None)
    }

    /// Deletes what lies between the last entry and `path`. Returns whether `path` exists.
    fn advance_to(&mut self, path: &Path) -> io::Result<bool> {
        while let Some(folder) = self.open.pop_if(|folder| path.parent() != Some(folder.path.as_path())) {
            folder.remove_remaining()?;
        }
        let (Some(folder), Some(name)) = (self.open.last_mut(), path.file_name()) else {
            return Err(io::Error::other("it does not follow its directory"));
        };
        while let Some(stale) = folder.remaining.pop_if(|existing| existing.as_os_str() < name) {
            remove(&folder.path.join(stale))?;
        }
        Ok(folder.remaining.pop_if(|existing| existing.as_os_str() == name).is_some())
    }

    /// Returns whether the existing `path` is kept. It is then writable.
    fn keep_or_remove(&self, path: &Path, kind: &Kind) -> io::Result<bool> {
        let existing = path.symlink_metadata()?;
        let is_kept = match kind {
            Kind::Directory => existing.is_dir() && self.adopt(path, &existing, self.folder_mode),
            Kind::File { .. } => {
                existing.is_file() && existing.nlink() == 1 && self.adopt(path, &existing, 0o600)
            }
            Kind::Symlink { .. } | Kind::HardLink { .. } => false,
        };
        if !is_kept {
            remove(path)?;
        }
        Ok(is_kept)
    }

    /// Returns whether `path` now has this mode, and the owner of a new file.
    fn adopt(&self, path: &Path, existing: &Metadata, mode: u32) -> bool {
        existing.uid() == self.user
            && (existing.gid() == self.group || lchown(path, None, Some(self.group)).is_ok())
            && fs::set_permissions(path, Permissions::from_mode(mode)).is_ok()
    }

    /// Deletes what follows the last entry.
    pub(crate) fn remove_remaining(&mut self) -> io::Result<()> {
        self.open.drain(..).try_for_each(OpenFolder::remove_remaining)
    }

    /// Call this once all files have their content, because a write would change their times.
    pub(crate) fn set_metadata(&self, entry: &Entry) -> io::Result<()> {
        let path = self.root.join(entry.path());
        match entry.kind {
            Kind::Directory | Kind::File { .. } => entry.apply_to(&File::open(path)?),
            Kind::Symlink { .. } => {
                Ok(rustix::fs::utimensat(CWD, path, &entry.times(), AtFlags::SYMLINK_NOFOLLOW)?)
            }
            Kind::HardLink { .. } => Ok(()),
        }
    }
}
