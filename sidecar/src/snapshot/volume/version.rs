//! Tells from its inode that a large file has not changed since it was read.
//!
//! The modification time cannot show that. An application can set it, two writes can get the same one, and a write to a
//! dirty page of a memory map changes no time. A version therefore has the status change time, which only the kernel
//! sets. It is taken once that time has passed, and after the dirty pages were written out.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::content::{BlockReader, Fingerprints, insert_fingerprint};
use super::entry::Entry;
use super::walk::walk;
use crate::snapshot::ignored::Ignored;

/// A smaller file is read about as fast as it is synced.
const MIN_BYTES: u64 = 256 << 10;
/// Writes within this time can get the same change time. It covers a tick of the kernel's clock.
const TIME_STEP: Duration = Duration::from_millis(20);
/// The magic numbers of ext4, XFS and Btrfs. They update the times when a memory map writes to a clean page.
const FILE_SYSTEMS: [u32; 3] = [0xEF53, 0x5846_5342, 0x9123_683E];

/// Any change of the file's bytes or metadata ends its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Version {
    device: u64,
    inode: u64,
    pub(crate) length: u64,
    seconds: i64,
    nanoseconds: i64,
}

impl Version {
    /// Call this before `file`, which is `entry`, is read. Returns `None` if it must be read each time. It blocks.
    pub(crate) fn take(entry: &Entry, file: &File) -> Option<Self> {
        let version = Self::of_unused(entry, file)?;
        file.sync_data().ok()?;
        Some(version)
    }

    /// The same for a file that no application has open.
    pub(crate) fn of_unused(entry: &Entry, file: &File) -> Option<Self> {
        if entry.length() < MIN_BYTES {
            return None;
        }
        let version = Self::of(&file.metadata().ok()?);
        let file_system = rustix::fs::fstatfs(file).ok()?.f_type as u32;
        // Some formats of ext4 store only whole seconds.
        if !FILE_SYSTEMS.contains(&file_system)
            || version.nanoseconds == 0
            || version.length != entry.length()
        {
            return None;
        }
        let changed = Duration::new(version.seconds.try_into().ok()?, version.nanoseconds.try_into().ok()?);
        let age = SystemTime::UNIX_EPOCH.elapsed().ok()?.checked_sub(changed)?;
        std::thread::sleep(TIME_STEP.saturating_sub(age));
        Some(version)
    }

    fn of(metadata: &Metadata) -> Self {
        Self {
            device: metadata.dev(),
            inode: metadata.ino(),
            length: metadata.len(),
            seconds: metadata.ctime(),
            nanoseconds: metadata.ctime_nsec(),
        }
    }

    /// Whether the file with this `metadata` still has this version.
    pub(crate) fn matches(self, metadata: io::Result<Metadata>) -> bool {
        metadata.is_ok_and(|metadata| Self::of(&metadata) == self)
    }
}

/// The fingerprints that some of a volume's files have for as long as their versions last.
#[derive(Debug, Default)]
pub(crate) struct KnownFiles(BTreeMap<PathBuf, (Version, u128)>);

impl KnownFiles {
    /// For a volume with these `fingerprints` that no application has opened yet.
    pub(crate) fn of_unused(root: &Path, fingerprints: &Fingerprints) -> io::Result<Self> {
        let mut known = Self::default();
        walk(root, &Ignored::default(), &mut |entry, file| {
            if let Some(fingerprint) = fingerprints.get(entry.path())
                && let Some(version) = file.and_then(|file| Version::of_unused(entry, &file))
            {
                known.insert(entry.path(), version, *fingerprint);
            }
            Ok(())
        })?;
        Ok(known)
    }

    pub(crate) fn insert(&mut self, path: &Path, version: Version, fingerprint: u128) {
        self.0.insert(path.to_owned(), (version, fingerprint));
    }

    /// The version and the fingerprint of the file at `path` under `root`, unless it has changed.
    pub(crate) fn unchanged(&self, root: &Path, path: &Path) -> Option<(Version, u128)> {
        let (version, fingerprint) = *self.0.get(path)?;
        version.matches(root.join(path).symlink_metadata()).then_some((version, fingerprint))
    }

    /// The fingerprints of all files under `root`. It reads only those that are unknown or have changed.
    pub(crate) fn fingerprints(&self, root: &Path, excluded: &Ignored) -> io::Result<Fingerprints> {
        let mut reader = BlockReader::new();
        let mut fingerprints = Fingerprints::new();
        walk(root, excluded, &mut |entry, file| {
            let fingerprint = match self.unchanged(root, entry.path()) {
                Some((_, fingerprint)) => fingerprint,
                None => reader.fingerprint(entry, file.as_ref())?,
            };
            insert_fingerprint(&mut fingerprints, entry, fingerprint);
            Ok(())
        })?;
        Ok(fingerprints)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::fs;

    use super::*;
    use crate::snapshot::volume::content::fingerprints;
    use crate::snapshot::volume::fixture::{noise, overwrite};

    /// Whether the files under `root` can have versions. Elsewhere, such as on tmpfs, they are always read.
    pub(crate) fn has_versions(root: &Path) -> bool {
        FILE_SYSTEMS.contains(&(rustix::fs::statfs(root).unwrap().f_type as u32))
    }

    #[test]
    fn a_change_with_the_same_length_and_modification_time_ends_a_version() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let nothing = Ignored::default();
        for name in ["kept", "overwritten", "replaced"] {
            fs::write(root.join(name), noise(1, MIN_BYTES as usize)).unwrap();
        }
        fs::write(root.join("small"), "small").unwrap();
        let known = KnownFiles::of_unused(root, &fingerprints(root, &nothing).unwrap()).unwrap();
        overwrite(&root.join("overwritten"), 5000, b"changed");
        fs::write(root.join("new"), noise(2, MIN_BYTES as usize)).unwrap();
        fs::rename(root.join("new"), root.join("replaced")).unwrap();

        let is_unchanged = |name: &str| known.unchanged(root, Path::new(name)).is_some();
        let found = ["kept", "overwritten", "replaced", "small"].map(is_unchanged);
        assert_eq!(found, [has_versions(root), false, false, false]);
        assert_eq!(known.fingerprints(root, &nothing).unwrap(), fingerprints(root, &nothing).unwrap());
    }
}
