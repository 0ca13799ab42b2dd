//! The kept copy of the application's volume. Commands pause only while it is updated, and it is hashed and compressed
//! afterward. A [pinned](pin) database is even copied afterward.
//!
//! It is a cache on the sidecar's volume. It is never synced, does not outlive the process, and is deleted when space is
//! short. As much space as it takes must stay free, because it cannot be deleted while a snapshot is made of it.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::baseline::Common;
use super::error::{Error, blocking};
use super::ignored::Ignored;
use super::staging::StagingArea;
use super::volume::content::Fingerprints;
use super::volume::walk::{Attempt, until_stable};
use crate::util::space::{self, Cache};
use crate::util::task;

mod ahead;
#[cfg(test)]
mod ahead_tests;
mod frozen;
mod held_pins;
mod mirror;
mod pin;
#[cfg(test)]
mod pin_tests;
#[cfg(test)]
mod tests;

use frozen::CopyStatus;
pub(crate) use frozen::Frozen;
pub(crate) use held_pins::HeldPins;
use mirror::{Mirror, Pass, Reading};
use pin::Pin;
pub(crate) use pin::Pinning;

/// How long a capture waits for the readers of the previous one.
const THAW_TIMEOUT: Duration = Duration::from_secs(60);
const WARM_RETRY_DELAY: Duration = Duration::from_secs(60);
/// How long captures read everything in the pause, after a pinned database could not be copied.
const PIN_RETRY_DELAY: Duration = Duration::from_secs(3600);

#[derive(Debug)]
pub(crate) struct KeptCopy {
    root: PathBuf,
    area: StagingArea,
    /// Locked while the copy is updated or frozen.
    mirror: Arc<tokio::sync::Mutex<Option<Mirror>>>,
    bytes: AtomicU64,
    status: Arc<CopyStatus>,
    /// When the last update failed, if it did.
    failed: Mutex<Option<Instant>>,
}

/// The result of one read of the volume.
struct Updated {
    attempt: Attempt<()>,
    pins: Vec<Pin>,
}

impl KeptCopy {
    pub(super) fn new(area: StagingArea) -> Arc<Self> {
        let kept = Arc::new(Self {
            root: area.kept_copy(),
            area,
            mirror: Arc::default(),
            bytes: AtomicU64::new(0),
            status: Arc::default(),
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
        self.status.is_warm.load(Ordering::Relaxed)
    }

    /// Whether a capture still holds a database's locks.
    pub(crate) fn is_pinned(&self) -> bool {
        self.status.is_pinned.load(Ordering::Relaxed)
    }

    /// How long the last pin lasted. It is returned only once.
    pub(crate) fn take_pin_time(&self) -> Duration {
        std::mem::take(&mut self.status.pin_time.lock())
    }

    /// Updates the copy until a whole read of `volume` finds no change, and freezes it. Changes to the paths that
    /// `may_change` do not count. Returns `None` if no copy can be kept, and fails if a file keeps changing.
    ///
    /// With `pinning`, the caller must soon [complete](Frozen::complete) the result, in the background.
    pub(crate) async fn capture(
        self: &Arc<Self>,
        volume: &Path,
        excluded: &Ignored,
        pinning: Option<Pinning>,
        may_change: impl Fn(&Path) -> bool + Send + 'static,
    ) -> Result<Option<Frozen>, Error> {
        let captured = self.capture_by(Reading::Everything, volume, excluded, pinning, may_change).await?;
        Ok(captured.map(|(frozen, _)| frozen))
    }

    async fn capture_by(
        self: &Arc<Self>,
        reading: Reading,
        volume: &Path,
        excluded: &Ignored,
        pinning: Option<Pinning>,
        may_change: impl Fn(&Path) -> bool + Send + 'static,
    ) -> Result<Option<(Frozen, Option<Common>)>, Error> {
        let Ok(mut mirror) = timeout(THAW_TIMEOUT, self.mirror.clone().lock_owned()).await else {
            return Ok(None);
        };
        let kept = self.clone();
        let volume = volume.to_owned();
        let excluded = excluded.clone();
        let has_failed =
            self.status.pin_failed.lock().is_some_and(|failed| failed.elapsed() < PIN_RETRY_DELAY);
        let pinning = if has_failed { None } else { pinning };
        blocking(move || {
            let whole = Pass { pinning, reading, ..Pass::new(&volume, &excluded) };
            if let Some(mirror) = &mut *mirror {
                mirror.read_bytes = 0;
                if reading == Reading::Ahead {
                    mirror.forget_versions();
                }
            }
            // Each pass takes its own pins, because a database may have been replaced since the previous one.
            let mut pins = Vec::new();
            let mut update = |pass| {
                let updated = kept.update(&mut mirror, pass, &may_change)?;
                pins = updated.pins;
                io::Result::Ok(updated.attempt)
            };
            // A file that nothing has changed is thus read only once.
            if update(Pass { trusts_times: true, ..whole }).is_err() {
                return Ok(None);
            }
            let attempt = until_stable(|| match update(whole)? {
                Attempt::Torn(_) => update(whole),
                stable => Ok(stable),
            });
            let Ok(attempt) = attempt else { return Ok(None) };
            attempt.into_result()?;
            let mut common = None;
            if let Some(mirror) = mirror.as_mut().filter(|_| reading == Reading::Changes) {
                tracing::info!(read_bytes = mirror.read_bytes, "copied the changed files for a handover");
                common = mirror.take_common();
            }
            Ok(Some((Frozen::new(kept.root.clone(), kept.status.clone(), mirror, pins, pinning), common)))
        })
        .await
    }

    /// Reads `volume` once, and updates the copy on the way, so that the next capture need not read it twice. Returns
    /// `None` unless the copy is warm and free. It blocks.
    pub(crate) fn fingerprints(&self, volume: &Path, excluded: &Ignored) -> Option<Fingerprints> {
        let mut mirror = self.mirror.try_lock().ok().filter(|_| self.is_warm())?;
        self.update(&mut mirror, Pass::new(volume, excluded), &|_| true).ok()?;
        mirror.as_ref().map(Mirror::fingerprints)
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
            task::spawn_blocking(move || {
                kept.update(&mut mirror, Pass::new(&volume, &excluded), &|_| true).is_ok()
            })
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
        pass: Pass<'_>,
        may_change: &dyn Fn(&Path) -> bool,
    ) -> io::Result<Updated> {
        let mut attempt = Attempt::Stable(());
        let updated = self.update_mirror(slot, pass, &mut |path| {
            if attempt == Attempt::Stable(()) && !may_change(path) {
                attempt = Attempt::Torn(path.to_owned());
            }
        });
        let pins = updated.inspect_err(|error| {
            self.delete();
            if self.failed.lock().replace(Instant::now()).is_none() {
                tracing::info!(%error, "cannot keep a copy of the volume; snapshots and checks pause for longer");
            }
        })?;
        *self.failed.lock() = None;
        self.status.is_warm.store(true, Ordering::Relaxed);
        Ok(Updated { attempt, pins })
    }

    /// Leaves `slot` empty if it fails.
    fn update_mirror(
        &self,
        slot: &mut Option<Mirror>,
        pass: Pass<'_>,
        changed: &mut dyn FnMut(&Path),
    ) -> io::Result<Vec<Pin>> {
        let mut mirror = match slot.take() {
            Some(mirror) if self.is_warm() => mirror,
            _ => {
                self.delete();
                // A copy that only just fits would soon be deleted again.
                Mirror::create(&self.root, pass.volume, pass.excluded, self.area.spare()? / 9 * 4)?
            }
        };
        let max_bytes = self.area.spare()?.midpoint(self.bytes());
        let pins = mirror.update(pass, max_bytes, &self.bytes, changed)?;
        *slot = Some(mirror);
        Ok(pins)
    }

    /// Deletes the copy, unless it is in use. Returns whether it is gone. It blocks.
    pub(super) fn clear(&self) -> bool {
        let Ok(mut mirror) = self.mirror.try_lock() else { return false };
        *mirror = None;
        self.delete();
        !self.root.exists()
    }

    /// The caller must hold the lock.
    fn delete(&self) {
        self.status.is_warm.store(false, Ordering::Relaxed);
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
        self.clear();
    }
}
