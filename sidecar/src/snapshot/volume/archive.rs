//! Reads a volume's files from a tar archive, which snapshots and exports of earlier releases hold instead of blocks.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read};
use std::path::{Component, Path, PathBuf};

use tar::{Archive, EntryType};

use super::folder::MARKER;

/// Limit on the names and the sparse map of one file.
const MAX_HEADER_BYTES: u64 = 16 << 20;

/// Extracts an archive into an emptied volume. The `tar` crate refuses entries that would end up outside it.
pub(super) fn extract(from: impl Read, root: &Path) -> io::Result<()> {
    Archive::new(from).unpack(root)
}

/// Checks that an archive from elsewhere holds only files, directories and symbolic links, all inside the volume.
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

#[cfg(test)]
mod tests {
    use std::fs;

    use tar::{Builder, Header};

    use super::*;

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
