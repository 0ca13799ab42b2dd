//! Copies a volume's files into a tar stream and back. Sparse files stay sparse.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Component, Path, PathBuf};

use tar::{Archive, Builder, EntryType, Header};
use xxhash_rust::xxh3::Xxh3;

use super::entry::{Entry, Kind, as_path};
use super::folder::MARKER;
use super::walk::read_twice;
use crate::snapshot::ignored::Ignored;
use crate::util::background;

/// Limit on the names and the sparse map of one file.
const MAX_HEADER_BYTES: u64 = 16 << 20;

/// Writes the archive, then reads the files again. Returns a path that changed in the meantime.
pub(super) fn write(root: &Path, excluded: &Ignored, out: impl Write) -> io::Result<Option<PathBuf>> {
    let mut first = ArchiveWriter::new(out);
    let mut second = ArchiveWriter::new(io::sink());
    let changed = read_twice(
        root,
        excluded,
        &mut |entry, mut file| first.add(entry, file.as_mut()),
        &mut |entry, mut file| second.add(entry, file.as_mut()),
    )?;
    first.finish()?;
    Ok(changed)
}

/// Extracts an archive into an emptied volume. The `tar` crate refuses entries that would end up outside it.
pub(super) fn extract(from: impl Read, root: &Path) -> io::Result<()> {
    Archive::new(from).unpack(root)
}

/// Checks that an archive from elsewhere holds only what [`write`] could have put in it, and nothing outside the volume.
pub(crate) fn check(from: impl Read) -> io::Result<()> {
    let invalid = |why: String| io::Error::new(ErrorKind::InvalidData, why);
    let budget = Cell::new(MAX_HEADER_BYTES);
    let mut folder = PathBuf::new();
    let mut archive = Archive::new(Budgeted(from, &budget));
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let kind = entry.header().entry_type();
        let is_plain = path.components().all(|component| matches!(component, Component::Normal(_)));
        // Every entry follows its directory, so none can be reached through a link.
        let is_allowed = is_plain && !path.starts_with(MARKER);
        let Some(parent) = path.parent().filter(|parent| is_allowed && folder.starts_with(parent)) else {
            return Err(invalid(format!("the path {path:?} leaves the volume")));
        };
        folder = match kind {
            EntryType::Directory => path.clone(),
            EntryType::Regular | EntryType::GNUSparse | EntryType::Symlink => parent.to_owned(),
            _ => return Err(invalid(format!("{path:?} is not a file, a directory or a symbolic link"))),
        };
        // Leave the content to the next iteration, which skips it without filling the holes of a sparse file.
        let stored = entry.header().entry_size()?;
        budget.set(stored.saturating_add(MAX_HEADER_BYTES));
        if kind != EntryType::GNUSparse {
            io::copy(&mut entry, &mut io::sink())?;
        }
    }
    Ok(())
}

/// Fails once more is read than the budget allows. The `tar` crate holds long names in memory.
struct Budgeted<'a, R>(R, &'a Cell<u64>);

impl<R: Read> Read for Budgeted<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(buffer)?;
        let left = self.1.get().checked_sub(read as u64);
        let too_long =
            || io::Error::other(format!("a file's header expands beyond {MAX_HEADER_BYTES} bytes"));
        self.1.set(left.ok_or_else(too_long)?);
        Ok(read)
    }
}

/// Stores a hard link as a separate file, times in whole seconds, and no extended attributes.
pub(crate) struct ArchiveWriter<W: Write>(Builder<Hashing<W>>);

impl<W: Write> ArchiveWriter<W> {
    pub(crate) fn new(out: W) -> Self {
        Self(Builder::new(Hashing(out, Box::default())))
    }

    /// Returns the hash of what it wrote for a file, or else 0.
    pub(crate) fn add(&mut self, entry: &Entry, file: Option<&mut File>) -> io::Result<u128> {
        if let Some(file) = file {
            self.0.get_mut().1.reset();
            self.0.append_file(entry.path(), file)?;
            return Ok(self.0.get_ref().1.digest128());
        }
        let mut header = Header::new_gnu();
        header.set_size(0);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mode(entry.mode);
        header.set_mtime(entry.seconds.max(0).unsigned_abs());
        if let Kind::Symlink { target } = &entry.kind {
            header.set_entry_type(EntryType::Symlink);
            self.0.append_link(&mut header, entry.path(), as_path(target))?;
        } else {
            header.set_entry_type(EntryType::Directory);
            self.0.append_data(&mut header, entry.path(), io::empty())?;
        }
        Ok(0)
    }

    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.0.finish()
    }
}

struct Hashing<W>(W, Box<Xxh3>);

impl<W: Write> Write for Hashing<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        background::checkpoint()?;
        self.0.write_all(bytes)?;
        self.1.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};

    use super::*;

    #[test]
    fn holes_modes_and_links_survive_and_nothing_outside_is_read() {
        let [from, to, outside] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        fs::write(outside.path().join("key"), "private").unwrap();
        symlink(outside.path(), from.path().join("link")).unwrap();
        fs::create_dir_all(from.path().join("a/empty")).unwrap();
        fs::write(from.path().join(MARKER), "marker").unwrap();
        let sparse = File::create(from.path().join("a/sparse")).unwrap();
        sparse.set_len(2 << 30).unwrap();
        sparse.write_all_at(b"data", 1 << 30).unwrap();
        sparse.set_permissions(fs::Permissions::from_mode(0o640)).unwrap();

        let mut archive = Vec::new();
        assert_eq!(write(from.path(), &Ignored::default(), &mut archive).unwrap(), None);
        assert!(archive.len() < 1 << 20 && !archive.windows(7).any(|bytes| bytes == b"private"));
        extract(&archive[..], to.path()).unwrap();

        let restored = File::open(to.path().join("a/sparse")).unwrap();
        let mut data = [0; 4];
        restored.read_exact_at(&mut data, 1 << 30).unwrap();
        let metadata = restored.metadata().unwrap();
        assert_eq!((&data, metadata.len(), metadata.mode() & 0o777), (b"data", 2 << 30, 0o640));
        assert!(metadata.blocks() * 512 < 1 << 20);
        assert_eq!(fs::read_link(to.path().join("link")).unwrap(), outside.path());
        assert!(to.path().join("a/empty").is_dir() && !to.path().join(MARKER).exists());
    }

    #[test]
    fn a_change_during_the_copy_is_detected_without_a_new_size_or_time() {
        /// Changes the file once its old content has been archived.
        struct Changing(File);
        impl Write for Changing {
            fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
                if bytes.starts_with(b"old") {
                    let modified = self.0.metadata()?.modified()?;
                    self.0.write_all_at(b"new", 0)?;
                    self.0.set_modified(modified)?;
                }
                Ok(bytes.len())
            }
            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let root = tempfile::tempdir().unwrap();
        let mut file = File::create(root.path().join("file")).unwrap();
        file.write_all(b"old").unwrap();
        assert_eq!(write(root.path(), &Ignored::default(), Changing(file)).unwrap(), Some("file".into()));
        assert_eq!(write(root.path(), &Ignored::default(), io::sink()).unwrap(), None);
    }

    #[test]
    fn an_archive_cannot_write_through_a_link() {
        let [to, outside] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let mut builder = Builder::new(Vec::new());
        let mut header = Header::new_gnu();
        header.set_size(0);
        header.set_mode(0o644);
        let mut link = header.clone();
        link.set_entry_type(EntryType::Symlink);
        builder.append_link(&mut link, "link", outside.path()).unwrap();
        builder.append_data(&mut header, "link/file", io::empty()).unwrap();
        assert!(extract(&builder.into_inner().unwrap()[..], to.path()).is_err());
        assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
    }
}
