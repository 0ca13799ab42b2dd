//! Temporary directories on the sidecar's volume, in which parts are written and verified.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tempfile::TempDir;

use crate::util::space::{self, Space, VolumeLimit};

/// The space that staging leaves free, or the fraction given by the divisor if that is less. It lies between the
/// Raft log's two watermarks, so that a group that rejects proposals can still take a snapshot.
const RESERVE: u64 = 80 << 20;
const RESERVE_DIVISOR: u64 = 13;
/// The space that optional files leave free, or three eighths of the volume if that is less. `VolumeNearlyFull` is reported
/// at two thirds of it.
const SPARE_RESERVE: u64 = 384 << 20;

fn spare(space: Space) -> u64 {
    space.free.saturating_sub(SPARE_RESERVE.min(space.size / 8 * 3))
}

/// Creates staging directories.
#[derive(Clone, Debug)]
pub(crate) struct StagingArea {
    pub(super) state: PathBuf,
    limit: Option<u64>,
}

impl StagingArea {
    /// `limit` is the size limit of the state directory, in bytes.
    pub(crate) fn new(state: &Path, limit: Option<u64>) -> Self {
        Self { state: state.to_owned(), limit }
    }

    fn folder(&self) -> PathBuf {
        self.state.join("snapshot-staging")
    }

    pub(super) fn kept_copy(&self) -> PathBuf {
        self.folder().join("volume-copy")
    }

    /// Deletes what an earlier process left behind, except its kept copy, which would delay the start.
    pub(super) fn clear(&self) {
        // The directory is usually absent, and leftovers only waste space.
        let Ok(leftovers) = fs::read_dir(self.folder()) else { return };
        for leftover in leftovers.flatten().filter(|leftover| leftover.path() != self.kept_copy()) {
            let _ = fs::remove_dir_all(leftover.path());
        }
    }

    pub(crate) fn create(&self) -> io::Result<Staging> {
        fs::create_dir_all(self.folder())?;
        Ok(Staging { folder: Arc::new(tempfile::tempdir_in(self.folder())?), area: self.clone() })
    }

    /// Measures the sidecar's volume.
    pub(super) fn space(&self) -> io::Result<Space> {
        let disk = Space::of(&self.state)?;
        self.limit.map_or(Ok(disk), |bytes| disk.within(&VolumeLimit { folder: self.state.clone(), bytes }))
    }

    /// The space that optional files may take.
    pub(super) fn spare(&self) -> io::Result<u64> {
        self.space().map(spare)
    }

    /// Measures the volume, after deleting its cache if `bytes` more would not fit in the spare space.
    pub(super) fn make_room(&self, bytes: u64) -> io::Result<Space> {
        let space = self.space()?;
        match space::cache_near(&self.state) {
            Some(cache) if spare(space) <= bytes => {
                cache.evict();
                self.space()
            }
            _ => Ok(space),
        }
    }
}

/// A staging directory. It is deleted with its last clone.
#[derive(Clone, Debug)]
pub(crate) struct Staging {
    folder: Arc<TempDir>,
    area: StagingArea,
}

impl Staging {
    /// The path at which the file with this store name is staged. It is always inside the directory.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(format!("part-{}", name.replace('/', "+")))
    }

    /// Whether `bytes` of optional files fit well before the volume is nearly full.
    pub(crate) fn has_spare(&self, bytes: u64) -> io::Result<bool> {
        Ok(self.area.spare()? > bytes)
    }

    /// Fails unless `bytes` more fit on the volume. The kubelet evicts a pod that exceeds its limit.
    pub(crate) fn check_space(&self, bytes: u64) -> io::Result<()> {
        let space = self.area.make_room(bytes)?;
        if (Space { free: space.free.saturating_sub(bytes), ..space }).exceeds(RESERVE, RESERVE_DIVISOR) {
            return Ok(());
        }
        let message = format!(
            "the sidecar's volume of {} MiB has no space for the snapshot; give it a larger one in spec.sidecar",
            space.size >> 20
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, message))
    }
}
