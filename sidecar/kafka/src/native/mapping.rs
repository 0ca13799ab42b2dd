//! An unnamed temporary file that is written with system calls and read as memory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use memmap2::{MmapOptions, MmapRaw, UncheckedAdvice};

/// Bytes in a temporary file, which is deleted when this is dropped or the process ends.
///
/// They are in the page cache, so the kernel can reclaim their memory. A full disk fails [`Self::append`]. If the disk
/// cannot read them back, the process gets `SIGBUS`.
#[derive(Debug)]
pub struct MappedFile {
    file: Option<File>,
    mapping: Arc<Mapping>,
    length: usize,
}

/// The address range of a [`MappedFile`].
#[derive(Debug)]
pub struct Mapping(MmapRaw);

impl MappedFile {
    /// Creates an empty file in `folder` that can grow to `capacity` bytes.
    ///
    /// # Errors
    /// If the file cannot be created or mapped.
    pub fn create(folder: &Path, capacity: usize) -> io::Result<Self> {
        let file = tempfile::tempfile_in(folder)?;
        let mapping = MmapOptions::new().len(capacity).map_raw_read_only(&file)?;
        Ok(Self { file: Some(file), mapping: Arc::new(Mapping(mapping)), length: 0 })
    }

    /// Adds all of `data`, or none of it.
    ///
    /// # Errors
    /// If the write fails, the capacity is exceeded or the file is closed.
    pub fn append(&mut self, data: &[u8]) -> io::Result<()> {
        let fits = data.len() <= self.mapping.0.len() - self.length;
        let Some(file) = self.file.as_ref().filter(|_| fits) else {
            return Err(io::ErrorKind::FileTooLarge.into());
        };
        file.write_all_at(data, self.length as u64)?;
        self.length += data.len();
        Ok(())
    }

    /// Gives up the file descriptor. The bytes stay readable.
    pub fn close(&mut self) {
        self.file = None;
    }

    /// Where the bytes are.
    pub fn mapping(&self) -> &Arc<Mapping> {
        &self.mapping
    }
}

impl AsRef<[u8]> for MappedFile {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the first `length` bytes lie within the mapping and the file. They never change, because the file has
        // no name, and its only descriptor is private and only appends.
        unsafe { std::slice::from_raw_parts(self.mapping.0.as_ptr(), self.length) }
    }
}

impl Mapping {
    /// Removes its pages from the process's resident set.
    pub fn release_pages(&self) {
        // SAFETY: the mapping is shared and read-only, so a later access gets the same bytes from the file.
        // A failure only leaves the pages resident.
        let _ = unsafe { self.0.unchecked_advise(UncheckedAdvice::DontNeed) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_outlast_the_descriptor_and_their_pages_and_a_refused_append_adds_none() {
        let folder = tempfile::tempdir().unwrap();
        let mut file = MappedFile::create(folder.path(), 8).unwrap();
        assert_eq!(file.as_ref(), b"");
        file.append(b"abc").unwrap();
        assert_eq!(file.as_ref(), b"abc");
        file.append(b"too long").unwrap_err();
        file.append(b"de").unwrap();
        file.close();
        file.append(b"f").unwrap_err();
        file.mapping().release_pages();
        assert_eq!(file.as_ref(), b"abcde");
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
    }
}
