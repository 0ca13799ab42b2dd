//! Measures free disk space, taking the volume's size limit into account.

use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// The unit of `st_blocks`, in bytes.
const BLOCK: u64 = 512;
/// Maximum number of files to scan. A member normally has a few hundred.
const MAX_FILES: usize = 100_000;
/// The space that Raft keeps free: `RESERVE` bytes, or the fraction given by the divisor if that is less.
pub(crate) const RESERVE: u64 = 128 << 20;
pub(crate) const RESERVE_DIVISOR: u64 = 8;

static CACHES: Mutex<Vec<Weak<dyn Cache>>> = Mutex::new(Vec::new());

/// A directory in the state directory that can be deleted to make space. It may have too many files to scan.
pub(crate) trait Cache: Send + Sync {
    /// The state directory.
    fn state(&self) -> &Path;

    fn folder(&self) -> &Path;

    /// Its disk usage.
    fn bytes(&self) -> u64;

    /// Deletes it, unless it is in use. Blocks.
    fn evict(&self);
}

/// Makes a cache known to every measurement, until it is dropped.
pub(crate) fn register(cache: Weak<dyn Cache>) {
    let mut caches = CACHES.lock();
    caches.retain(|cache| cache.strong_count() > 0);
    caches.push(cache);
}

/// The cache of the state directory that is or contains `folder`.
pub(crate) fn cache_near(folder: &Path) -> Option<Arc<dyn Cache>> {
    CACHES.lock().iter().rev().filter_map(Weak::upgrade).find(|cache| folder.starts_with(cache.state()))
}

/// A volume's size limit, regardless of the underlying disk. The kubelet evicts a pod whose emptyDir exceeds
/// it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeLimit {
    /// The volume's root directory. Everything under it counts toward the limit.
    pub folder: PathBuf,
    /// The limit in bytes.
    pub bytes: u64,
}

/// Free and total disk space, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Space {
    /// The space available to this process.
    pub free: u64,
    /// The total capacity.
    pub size: u64,
}

impl Space {
    /// Measures the file system that contains `folder`.
    ///
    /// # Errors
    /// Fails if the file system cannot be queried.
    pub(crate) fn of(folder: &Path) -> io::Result<Self> {
        let found = rustix::fs::statvfs(folder)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        Ok(Self { free: bytes(found.f_bavail), size: bytes(found.f_blocks) })
    }

    /// Caps the free and total space by a volume's size limit.
    ///
    /// # Errors
    /// Fails if the volume's usage cannot be measured.
    pub(crate) fn within(self, limit: &VolumeLimit) -> io::Result<Self> {
        let remaining = limit.bytes.saturating_sub(used(&limit.folder)?);
        Ok(Self { free: self.free.min(remaining), size: self.size.min(limit.bytes) })
    }

    /// The free space below which Raft refuses proposals.
    pub(crate) fn reserve(self) -> u64 {
        RESERVE.min(self.size / RESERVE_DIVISOR)
    }

    /// Whether the free space exceeds the smaller of `reserve` and `size / part`.
    pub(crate) fn exceeds(self, reserve: u64, part: u64) -> bool {
        self.free > reserve.min(self.size / part)
    }
}

/// Returns the disk usage of a directory tree, counted the way the kubelet does.
fn used(folder: &Path) -> io::Result<u64> {
    let cache = cache_near(folder);
    let mut bytes = 0_u64;
    let mut files = 0;
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        let Some(entries) = if_accessible(std::fs::read_dir(&folder))? else { continue };
        for entry in entries {
            let Some(found) = if_accessible(entry.and_then(|entry| Ok((entry.metadata()?, entry.path()))))?
            else {
                continue;
            };
            let (metadata, path) = found;
            bytes = bytes.saturating_add(metadata.blocks().saturating_mul(BLOCK));
            files += 1;
            if files > MAX_FILES {
                return Err(io::Error::other(format!("more than {MAX_FILES} files")));
            }
            if let Some(cache) = cache.as_ref().filter(|cache| cache.folder() == path) {
                bytes = bytes.saturating_add(cache.bytes());
            } else if metadata.is_dir() {
                folders.push(path);
            }
        }
    }
    Ok(bytes)
}

/// Ignores paths that were deleted during the scan, and inaccessible ones such as `lost+found`, which do not
/// belong to this process.
fn if_accessible<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directorys_file_system_reports_its_size_and_free_space() {
        let folder = tempfile::tempdir().unwrap();
        let space = Space::of(folder.path()).unwrap();
        assert!(space.size > 0 && space.free <= space.size);
    }

    #[test]
    fn free_and_total_space_are_capped_by_the_volume_limit() {
        let folder = tempfile::tempdir().unwrap();
        let inner = folder.path().join("raft/tables");
        std::fs::create_dir_all(&inner).unwrap();
        std::fs::write(inner.join("one"), vec![7; 3 << 20]).unwrap();
        std::fs::write(folder.path().join("journal"), vec![7; 1 << 20]).unwrap();
        let disk = Space { free: 100 << 30, size: 200 << 30 };
        let limit = |bytes| VolumeLimit { folder: folder.path().to_owned(), bytes };
        let remaining = disk.within(&limit(10 << 20)).unwrap();
        assert_eq!(remaining.size, 10 << 20);
        assert!((5 << 20..=6 << 20).contains(&remaining.free), "{remaining:?}");
        assert_eq!(disk.within(&limit(2 << 20)).unwrap().free, 0, "usage exceeds the limit");
        assert_eq!(
            disk.within(&limit(1 << 40)).unwrap().size,
            disk.size,
            "the disk is smaller than the limit"
        );
    }
}
