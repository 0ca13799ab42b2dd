//! Hashes the files in the application's volume, for `app.volumeCheck`.
//!
//! Commands wait only while the kept copy is updated. Without room for that, they wait until the volume itself is hashed.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::check::{Earlier, Hashed, Hashing, Occasion};
use crate::snapshot::Snapshots;
use crate::snapshot::error::{Error, blocking};
use crate::snapshot::files::outline::Outline;
use crate::snapshot::files::{self, FileState, Files, Memo, Scope, memo, stamp};
use crate::snapshot::kept::{Frozen, Pinning};
use crate::snapshot::volume::content::{Fingerprints, fingerprints};
use crate::snapshot::volume::version::KnownFiles;

#[derive(Debug)]
pub(crate) struct FileChecker {
    root: PathBuf,
    snapshots: Snapshots,
    under_load: watch::Receiver<bool>,
    scope: Scope,
    /// The fingerprint of the files' stamps at the last check, and its result once that is known.
    last: Option<(u64, Arc<OnceLock<Hashed>>)>,
    /// Locked throughout a hash, and so never on the replica's thread.
    memo: Arc<Mutex<Memo>>,
    /// The outline of a volume that has not been checked since it was restored.
    pub(super) restored: Option<Arc<Outline>>,
    /// The files that its first check need not read, unless the application's start has changed them.
    restored_files: KnownFiles,
}

impl FileChecker {
    pub(crate) fn new(root: PathBuf, snapshots: Snapshots, under_load: watch::Receiver<bool>) -> Self {
        Self {
            root,
            snapshots,
            under_load,
            scope: Scope::default(),
            last: None,
            memo: Arc::default(),
            restored: None,
            restored_files: KnownFiles::default(),
        }
    }

    pub(super) fn runs_under_load(&self) -> bool {
        *self.under_load.borrow()
    }

    /// Whether a check would have to wait for the kept copy, or could make a handover wait for it.
    pub(super) fn is_busy(&self) -> bool {
        self.is_copy_busy() || self.snapshots.is_provider()
    }

    fn is_copy_busy(&self) -> bool {
        self.snapshots.kept().is_ok_and(|kept| kept.is_busy())
    }

    /// Whether a check or a snapshot still holds a database's locks.
    pub(super) fn is_pinned(&self) -> bool {
        self.snapshots.kept().is_ok_and(|kept| kept.is_pinned())
    }

    pub(super) fn take_pin_time(&self) -> Duration {
        self.snapshots.kept().map(|kept| kept.take_pin_time()).unwrap_or_default()
    }

    /// Starts to fill the kept copy, so that the first pause need not.
    pub(super) fn warm(&self) {
        if let Ok(kept) = self.snapshots.kept() {
            drop(kept.warm(&self.root, &self.scope.excluded));
        }
    }

    pub(super) fn set_scope(&mut self, scope: Scope) {
        self.scope = scope;
        self.memo = Arc::default();
        self.forget();
    }

    /// Makes the next check read the files. A write through a memory map may not change their stamps.
    pub(super) fn forget(&mut self) {
        self.last = None;
    }

    /// Notes that the volume holds exactly the files that had `hash`. It reads them unless `files` describes them.
    pub(super) async fn restored(&mut self, hash: String, files: Option<Fingerprints>) -> Result<(), Error> {
        let root = self.root.clone();
        let scope = self.scope.clone();
        let area = self.snapshots.staging()?.clone();
        let (memo, known) = blocking(move || {
            let files = files.map_or_else(|| fingerprints(&root, &scope.excluded), Ok)?;
            let memo = Memo::of_restored(&root, &files, &scope, &area.create()?, hash)?;
            Ok((memo, KnownFiles::of_unused(&root, &files)?))
        })
        .await?;
        self.restored = Some(memo.outline());
        self.restored_files = known;
        self.memo = Arc::new(Mutex::new(memo));
        Ok(())
    }

    /// Does the part of a check for which commands must wait. `frozen` is a snapshot's copy at the same position.
    /// If the check `finishes_late`, it may pin databases.
    pub(super) async fn read(
        &mut self,
        occasion: Occasion,
        finishes_late: bool,
        frozen: Option<Frozen>,
        earlier: Option<Earlier>,
    ) -> Result<Hashing, Error> {
        let root = self.root.clone();
        let scope = self.scope.clone();
        let stamps =
            blocking(move || Ok(stamp::fingerprint(&root, &scope.ignored, &scope.excluded)?)).await?;
        if let Some((before, result)) = &self.last
            && *before == stamps
            && !occasion.is_for_snapshot()
            && let Some(state) = result.get()
        {
            return Ok(known(state.clone()));
        }
        let result = Arc::new(OnceLock::new());
        // A snapshot's copy is older than the stamps, so it may lack a write that they include.
        self.last = frozen.is_none().then(|| (stamps, result.clone()));
        let hashing = match frozen {
            Some(frozen) => self.hash_later(frozen, earlier)?,
            None => {
                let pinning = if finishes_late { self.snapshots.pinning() } else { None };
                self.read_volume(occasion, pinning, earlier).await?
            }
        };
        Ok(Box::new(move || hashing().map(|state| result.get_or_init(|| state).clone())))
    }

    async fn read_volume(
        &mut self,
        occasion: Occasion,
        pinning: Option<Pinning>,
        earlier: Option<Earlier>,
    ) -> Result<Hashing, Error> {
        if self.restored.take().is_some()
            && let Some(state) = self.recall().await
        {
            return Ok(known(state.into()));
        }
        if let Some(frozen) = self.freeze(occasion, pinning).await {
            return self.hash_later(frozen, earlier);
        }
        let root = self.root.clone();
        let scope = self.scope.clone();
        let area = self.snapshots.staging()?.clone();
        let hashed = blocking(move || {
            let staging = &area.create()?;
            let state = files::hash(&root, &scope, staging)?;
            Ok(classify(state, earlier, Files { root: &root, staging, is_live: true }, &scope))
        });
        hashed.await.map(known)
    }

    async fn recall(&mut self) -> Option<FileState> {
        let root = self.root.clone();
        let scope = self.scope.clone();
        let memo = self.memo.clone();
        let kept = self.snapshots.kept().ok()?.clone();
        let known = std::mem::take(&mut self.restored_files);
        let recalled = blocking(move || {
            let files = kept.fingerprints(&root, &scope.excluded);
            let files = files.map_or_else(|| known.fingerprints(&root, &scope.excluded), Ok)?;
            Ok(memo.lock().recall(&root, &files, &scope))
        });
        recalled.await.ok()?
    }

    async fn freeze(&self, occasion: Occasion, pinning: Option<Pinning>) -> Option<Frozen> {
        if self.is_copy_busy() && !occasion.is_for_snapshot() {
            return None;
        }
        let ignored = self.scope.ignored.clone();
        let kept = self.snapshots.kept().ok()?;
        let frozen = kept
            .capture(&self.root, &self.scope.excluded, pinning, move |path| memo::is_unread(path, &ignored));
        // The file that keeps changing may belong to a store that is not compared.
        frozen
            .await
            .inspect_err(|error| tracing::debug!(%error, "cannot copy the volume for a check"))
            .ok()?
    }

    fn hash_later(&self, frozen: Frozen, earlier: Option<Earlier>) -> Result<Hashing, Error> {
        let scope = self.scope.clone();
        let memo = self.memo.clone();
        let staging = self.snapshots.staging()?.create()?;
        Ok(Box::new(move || {
            let fingerprints = frozen.fingerprints().map_err(|error| error.to_string())?;
            let hashed = memo.lock().hash_copy(frozen.root(), &fingerprints, &scope, &staging);
            let files = Files { root: frozen.root(), staging: &staging, is_live: false };
            hashed.map(|state| classify(state, earlier, files, &scope)).map_err(|error| {
                // The fault may be the copy's.
                frozen.discard();
                error.to_string()
            })
        }))
    }
}

/// Reads the `files` again if their `state` has changed without a command, to tell an addition from altered data.
fn classify(state: FileState, earlier: Option<Earlier>, files: Files<'_>, scope: &Scope) -> Hashed {
    let changed_from =
        earlier.filter(|earlier| earlier.last != state.hash && earlier.first.hash != state.hash);
    let only_adds = changed_from.is_some_and(|earlier| {
        let compared = files.only_add_to(&earlier.first, scope);
        compared
            .inspect_err(|error| tracing::info!(%error, "cannot tell how the volume has changed"))
            .unwrap_or(false)
    });
    Hashed { state, only_adds }
}

fn known(state: Hashed) -> Hashing {
    Box::new(move || Ok(state))
}
