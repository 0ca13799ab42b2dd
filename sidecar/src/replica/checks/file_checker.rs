//! Hashes the files in the application's volume, for `app.volumeCheck`.

use std::path::PathBuf;

use tokio::sync::watch;

use crate::snapshot::Snapshots;
use crate::snapshot::error::blocking;
use crate::snapshot::files::ignored::Ignored;
use crate::snapshot::files::{self, FileState, stamp};

#[derive(Debug)]
pub(crate) struct FileChecker {
    root: PathBuf,
    snapshots: Snapshots,
    under_load: watch::Receiver<bool>,
    /// The last result, and the fingerprint of the files that had it.
    last: Option<(u64, FileState)>,
}

impl FileChecker {
    pub(crate) fn new(root: PathBuf, snapshots: Snapshots, under_load: watch::Receiver<bool>) -> Self {
        Self { root, snapshots, under_load, last: None }
    }

    pub(super) fn runs_under_load(&self) -> bool {
        *self.under_load.borrow()
    }

    /// Makes the next check read the files. A write through a memory map may not change their fingerprint.
    pub(crate) fn forget(&mut self) {
        self.last = None;
    }

    pub(crate) async fn hash(&mut self, pointers: &[String]) -> Result<FileState, String> {
        let root = self.root.clone();
        let ignored = Ignored::new(pointers);
        let last = self.last.take();
        let area = self.snapshots.staging().map_err(|error| error.to_string())?.clone();
        let hashing = blocking(move || {
            let fingerprint = stamp::fingerprint(&root, &ignored)?;
            match last {
                Some(last) if last.0 == fingerprint => Ok(last),
                _ => Ok((fingerprint, files::hash(&root, &ignored, &area.create()?)?)),
            }
        });
        let (_, state) = self.last.insert(hashing.await.map_err(|error| error.to_string())?);
        Ok(state.clone())
    }
}
