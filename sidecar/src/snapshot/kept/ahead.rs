//! Moves the reading of a volume out of a handover's pause.
//!
//! Both pods make their copy equal to a [`Baseline`] beforehand, and note the [version](crate::snapshot::volume::version) of each large file. In the pause,
//! they read only the files with another version, and store only the blocks that differ. The old pod keeps its databases
//! pinned in between, so that only their WALs change. A pin that is lost thus costs time, but nothing relies on it.

use std::path::Path;
use std::sync::Arc;

use tokio::time::timeout;

use super::mirror::{Pass, Reading};
use super::pin::Pinning;
use super::{Frozen, KeptCopy, THAW_TIMEOUT};
use crate::snapshot::baseline::{Baseline, Common, Prefetched};
use crate::snapshot::error::{Error, blocking};
use crate::snapshot::ignored::Ignored;
use crate::snapshot::volume::content::Fingerprints;

impl KeptCopy {
    /// Like [`Self::capture`], for a snapshot that is to become the baseline.
    pub(crate) async fn capture_ahead(
        self: &Arc<Self>,
        volume: &Path,
        excluded: &Ignored,
        pinning: Option<Pinning>,
    ) -> Result<Option<Frozen>, Error> {
        let captured = self.capture_by(Reading::Ahead, volume, excluded, pinning, |_| false).await?;
        Ok(captured.map(|(frozen, _)| frozen))
    }

    /// Like [`Self::capture`], but reads only the files that may have changed. It uses up the baseline.
    pub(crate) async fn capture_changes(
        self: &Arc<Self>,
        volume: &Path,
        excluded: &Ignored,
    ) -> Result<Option<(Frozen, Option<Common>)>, Error> {
        self.capture_by(Reading::Changes, volume, excluded, None, |_| false).await
    }

    /// Records that `baseline` has files with these `fingerprints`.
    pub(crate) async fn set_baseline(&self, baseline: Baseline, fingerprints: Fingerprints) {
        if let Ok(mut slot) = timeout(THAW_TIMEOUT, self.mirror.clone().lock_owned()).await
            && let Some(mirror) = &mut *slot
        {
            mirror.set_baseline(baseline, &fingerprints);
        }
    }

    /// Copies a volume that was restored from `baseline`, and that no application has opened.
    pub(crate) async fn copy_prefetched(
        self: &Arc<Self>,
        volume: &Path,
        baseline: Baseline,
        fingerprints: Fingerprints,
    ) {
        let Ok(mut slot) = timeout(THAW_TIMEOUT, self.mirror.clone().lock_owned()).await else { return };
        let kept = self.clone();
        let volume = volume.to_owned();
        let copied = blocking(move || {
            // A restored volume has no excluded files.
            let excluded = Ignored::default();
            kept.update(
                &mut slot,
                Pass { reading: Reading::Changes, ..Pass::new(&volume, &excluded) },
                &|_| true,
            )?;
            if let Some(mirror) = &mut *slot {
                mirror.set_baseline(baseline, &fingerprints);
            }
            Ok(())
        });
        // The update has logged any failure.
        let _ = copied.await;
    }

    /// What a restore need not read. It does not wait for a copy that is being updated.
    pub(crate) fn prefetched(&self) -> Option<Prefetched> {
        self.mirror.try_lock().ok().filter(|_| self.is_warm())?.as_ref()?.prefetched()
    }

    /// Renews the versions of the files whose bytes a restore has kept, because it has set their metadata. The volume must
    /// have these `fingerprints` until this returns. It blocks.
    pub(crate) fn renew_versions(&self, volume: &Path, fingerprints: &Fingerprints) {
        if let Ok(mut slot) = self.mirror.try_lock()
            && let Some(mirror) = &mut *slot
            && let Err(error) = mirror.renew_versions(volume, fingerprints)
        {
            tracing::info!(%error, "cannot list the restored volume; its next snapshot reads all files");
        }
    }
}
