//! The kept copy of the application's volume. Commands pause only while it is updated, and it is hashed and compressed
//! afterward.
//!
//! It is a cache on the sidecar's volume. It is never synced, does not outlive the process, and is deleted when space is
//! short. As much space as it takes must stay free, because it cannot be deleted while a snapshot is made of it.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Seek};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, timeout};

use super::error::{Error, blocking};
use super::ignored::Ignored;
use super::part::{Part, PartWriter};
use super::staging::{Staging, StagingArea};
use super::volume::archive::ArchiveWriter;
use super::volume::content::{BlockReader, Fingerprints, insert_fingerprint};
use super::volume::entry::Kind;
use super::volume::walk::{Attempt, Visitor, until_stable};
use crate::util::space::{self, Cache};
use crate::util::{background, task};

mod mirror;
#[cfg(test)]
mod tests;

use mirror::{Copied, Mirror};

/// How long a capture waits for the readers of the previous one.
const THAW_TIMEOUT: Duration = Duration::from_secs(60);
const WARM_RETRY_DELAY: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct KeptCopy {
    root: PathBuf,
    area: StagingArea,
    /// Locked while the copy is updated or frozen.
    mirror: Arc<tokio::sync::Mutex<Option<Mirror>>>,
    bytes: AtomicU64,
    /// Whether the next update can build on the copy.
    is_warm: AtomicBool,
    /// When the last update failed, if it did.
    failed: Mutex<Option<Instant>>,
}

impl KeptCopy {
    pub(super) fn new(area: StagingArea) -> Arc<Self> {
        let kept = Arc::new(Self {
            root: area.kept_copy(),
            area,
            mirror: Arc::default(),
            bytes: AtomicU64::new(0),
            is_warm: AtomicBool::new(false),
            failed: Mutex::new(None),
        });
        space::register(Arc::<Self>::downgrade(&kept));
        if kept.root.exists() {
            let leftover = kept.clone();
            drop(task::spawn_blocking(move || leftover.evict()));
        }
        kept
    }

    /// Whether a capture would have to wait.
    pub(crate) fn is_busy(&self) -> bool {
        self.mirror.try_lock().is_err()
    }

    pub(crate) fn is_warm(&self) -> bool {
        self.is_warm.load(Ordering::Relaxed)
    }

    /// Updates the copy until a whole read of `volume` finds no change, and freezes it. Changes to the paths that
    /// `may_change` do not count. Returns `None` if no copy can be kept, and fails if a file keeps changing.
    pub(crate) async fn capture(
        self: &Arc<Self>,
        volume: &Path,
        excluded: &Ignored,
        may_change: impl Fn(&Path) -> bool + Send + 'static,
    ) -> Result<Option<Frozen>, Error> {
        let Ok(mut mirror) = timeout(THAW_TIMEOUT, self.mirror.clone().lock_owned()).await else {
            return Ok(None);
        };
        let kept = self.clone();
        let volume = volume.to_owned();
        let excluded = excluded.clone();
        blocking(move || {
            let mut update = || kept.update(&mut mirror, &volume, &excluded, &may_change);
            let attempt = until_stable(|| match update()? {
                Attempt::Torn(_) => update(),
                stable => Ok(stable),
            });
            let Ok(attempt) = attempt else { return Ok(None) };
            attempt.into_result()?;
            Ok(Some(Frozen { kept, mirror: Arc::new(mirror) }))
        })
        .await
    }

    /// Starts to fill the copy while commands continue, so that the first capture writes little. The result need not be
    /// awaited.
    pub(crate) fn warm(
        self: &Arc<Self>,
        volume: &Path,
        excluded: &Ignored,
    ) -> impl Future<Output = ()> + Send + use<> {
        let is_due =
            !self.is_warm() && self.failed.lock().is_none_or(|failed| failed.elapsed() > WARM_RETRY_DELAY);
        let mirror = if is_due { self.mirror.clone().try_lock_owned().ok() } else { None };
        let warming = mirror.map(|mut mirror| {
            let kept = self.clone();
            let volume = volume.to_owned();
            let excluded = excluded.clone();
            task::spawn_blocking(move || kept.update(&mut mirror, &volume, &excluded, &|_| true))
        });
        async move {
            if let Some(warming) = warming {
                // The update has logged any failure.
                let _ = warming.await;
            }
        }
    }

    /// Reads the volume once. Deletes the copy if that fails.
    fn update(
        &self,
        slot: &mut Option<Mirror>,
        volume: &Path,
        excluded: &Ignored,
        may_change: &dyn Fn(&Path) -> bool,
    ) -> io::Result<Attempt<()>> {
        let mut attempt = Attempt::Stable(());
        let updated = self.update_mirror(slot.take(), volume, excluded, &mut |path| {
            if attempt == Attempt::Stable(()) && !may_change(path) {
                attempt = Attempt::Torn(path.to_owned());
            }
        });
        *slot = Some(updated.inspect_err(|error| {
            self.delete();
            if self.failed.lock().replace(Instant::now()).is_none() {
                tracing::info!(%error, "cannot keep a copy of the volume; snapshots and checks pause for longer");
            }
        })?);
        *self.failed.lock() = None;
        self.is_warm.store(true, Ordering::Relaxed);
        Ok(attempt)
    }

    fn update_mirror(
        &self,
        mirror: Option<Mirror>,
        volume: &Path,
        excluded: &Ignored,
        changed: &mut dyn FnMut(&Path),
    ) -> io::Result<Mirror> {
        let mut mirror = match mirror {
            Some(mirror) if self.is_warm() => mirror,
            _ => {
                self.delete();
                // A copy that only just fits would soon be deleted again.
                Mirror::create(&self.root, volume, excluded, self.area.spare()? / 9 * 4)?
            }
        };
        let max_bytes = self.area.spare()?.midpoint(self.bytes());
        mirror.update(volume, excluded, max_bytes, &self.bytes, changed)?;
        Ok(mirror)
    }

    /// The caller must hold the lock.
    fn delete(&self) {
        self.is_warm.store(false, Ordering::Relaxed);
        match fs::remove_dir_all(&self.root) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!(%error, "cannot delete the copy of the volume");
            }
            _ => self.bytes.store(0, Ordering::Relaxed),
        }
    }
}

impl Cache for KeptCopy {
    fn state(&self) -> &Path {
        &self.area.state
    }

    fn folder(&self) -> &Path {
        &self.root
    }

    fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    fn evict(&self) {
        if let Ok(mut mirror) = self.mirror.try_lock() {
            *mirror = None;
            self.delete();
        }
    }
}

/// The volume's files at one position. The copy is neither updated nor deleted until the last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct Frozen {
    kept: Arc<KeptCopy>,
    mirror: Arc<OwnedMutexGuard<Option<Mirror>>>,
}

impl Frozen {
    /// A directory with the volume's names and bytes, but not its modes and times. It must not be changed.
    pub(crate) fn root(&self) -> &Path {
        &self.kept.root
    }

    fn copies(&self) -> impl Iterator<Item = &Copied> {
        self.mirror.iter().flat_map(|mirror| &mirror.copies)
    }

    pub(crate) fn fingerprints(&self) -> Fingerprints {
        let mut fingerprints = Fingerprints::new();
        for copied in self.copies() {
            insert_fingerprint(&mut fingerprints, &copied.entry, copied.fingerprint);
        }
        fingerprints
    }

    /// Makes the next capture copy everything again.
    pub(crate) fn discard(&self) {
        self.kept.is_warm.store(false, Ordering::Relaxed);
    }

    /// Visits the entries, and fails unless `visit` returns the fingerprint that each had in the volume.
    pub(super) fn read(&self, visit: Visitor<'_, u128>) -> io::Result<()> {
        let read = self.copies().try_for_each(|Copied { entry, fingerprint, .. }| {
            let path = self.root().join(entry.path());
            let has_content = matches!(entry.kind, Kind::File { .. } | Kind::HardLink { .. });
            let file = has_content.then(|| File::open(&path)).transpose()?;
            if visit(entry, file)? != *fingerprint {
                return Err(io::Error::other(format!(
                    "{} is damaged; check the storage for faults",
                    path.display()
                )));
            }
            Ok(())
        });
        let is_cancelled = background::checkpoint().is_err();
        if read.is_err() && !is_cancelled {
            self.discard();
        }
        read
    }

    /// Writes the files into a new part, as a tar archive.
    pub(super) fn archive(&self, staging: &Staging, name: String) -> io::Result<Part> {
        let mut out = PartWriter::create(staging, name)?;
        let mut archive = ArchiveWriter::new(&mut out);
        let mut reader = BlockReader::new();
        self.read(&mut |entry, mut file| {
            let fingerprint = reader.fingerprint(entry, file.as_ref())?;
            // The `tar` crate keeps holes only if it takes the metadata from the file.
            if let Some(file) = &mut file {
                file.rewind()?;
                file.set_permissions(entry.permissions())?;
                rustix::fs::futimens(&*file, &entry.times())?;
            }
            archive.add(entry, file.as_mut())?;
            if let Some(file) = file {
                file.set_permissions(Permissions::from_mode(0o600))?;
            }
            Ok(fingerprint)
        })?;
        archive.finish()?;
        out.finish()
    }
}
