//! Temporary directories on the sidecar's volume, in which parts are written and verified.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tempfile::TempDir;

use crate::util::space::{Space, VolumeLimit};

/// The space that staging leaves free, or the fraction given by the divisor if that is less. It lies between the
/// Raft log's two watermarks, so that a group that rejects proposals can still take a snapshot.
const RESERVE: u64 = 80 << 20;
const RESERVE_DIVISOR: u64 = 13;

/// Creates staging directories.
#[derive(Clone, Debug)]
pub(crate) struct StagingArea {
    state: PathBuf,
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

    /// Deletes what an earlier process left behind.
    pub(super) fn clear(&self) {
        // The directory is usually absent, and leftovers only waste space.
        let _ = fs::remove_dir_all(self.folder());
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

    /// Fails unless `bytes` more fit on the volume. The kubelet evicts a pod that exceeds its limit.
    pub(crate) fn check_space(&self, bytes: u64) -> io::Result<()> {
        let space = self.area.space()?;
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
