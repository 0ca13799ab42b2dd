//! A count of durable writes, kept in a separate file to detect a store that has lost some.
//!
//! A member that forgets acknowledged writes violates Raft's safety guarantees and must not start. The file
//! is also the lock that limits the store to one process.

use std::fs::{File, OpenOptions};
use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::FileExt;
use std::path::Path;

use crate::util::file_lock::FileLock;

/// The file size: the count followed by its bitwise complement.
const SIZE: usize = 16;

/// The counter file.
#[derive(Debug)]
pub(super) struct WriteCounter(FileLock);

impl WriteCounter {
    /// Creates the file with a count of zero and syncs it.
    pub(super) fn create(path: &Path) -> Result<Self> {
        let counter = Self(FileLock::acquire(File::create(path)?)?);
        counter.set(0)?;
        counter.0.sync_all()?;
        Ok(counter)
    }

    /// Opens the file and returns it with the stored count. The file stays locked until it is dropped.
    pub(super) fn open(path: &Path) -> Result<(Self, u64)> {
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let file = FileLock::acquire(file)
            .map_err(|error| Error::new(error.kind(), "the store is locked by another process"))?;
        let mut bytes = [0; SIZE];
        file.read_exact_at(&mut bytes, 0)?;
        let [number, complement] = [0, 8].map(|at| {
            let mut half = [0; 8];
            half.copy_from_slice(&bytes[at..at + 8]);
            u64::from_be_bytes(half)
        });
        if number != !complement {
            return Err(Error::new(ErrorKind::InvalidData, "the store's write counter file is damaged"));
        }
        Ok((Self(file), number))
    }

    /// Records the number of durable writes. No sync is needed: a stale count can miss a loss but never
    /// reports a false one.
    pub(super) fn set(&self, number: u64) -> Result<()> {
        let mut bytes = [0; SIZE];
        bytes[..8].copy_from_slice(&number.to_be_bytes());
        bytes[8..].copy_from_slice(&(!number).to_be_bytes());
        self.0.write_all_at(&bytes, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counter_persists_is_locked_and_detects_corruption() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("mark");
        let counter = WriteCounter::create(&path).unwrap();
        counter.set(7).unwrap();
        drop(counter);
        let (counter, stored) = WriteCounter::open(&path).unwrap();
        assert_eq!(stored, 7);
        assert!(WriteCounter::open(&path).unwrap_err().to_string().contains("locked"));
        drop(counter);
        std::fs::write(&path, [7; SIZE]).unwrap();
        assert!(WriteCounter::open(&path).is_err());
        std::fs::write(&path, []).unwrap();
        assert!(WriteCounter::open(&path).is_err());
    }
}
