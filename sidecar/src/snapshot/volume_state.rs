//! Turns a volume into the state of a snapshot and back.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::Snapshots;
use super::baseline::{Baseline, Common};
use super::blocks::base;
use super::blocks::pack::Packing;
use super::blocks::restore::{Effort, Restored, cancelled, restore};
use super::candidate::Candidate;
use super::error::{Error, blocking};
use super::ignored::Ignored;
use super::kept::Frozen;
use super::manifest::{AppState, Blocks, SnapshotId};
use super::part::{Part, PartReader};
use super::staging::Staging;
use super::store::{Store, fetch_or_mark};
use super::volume::Volume;
use crate::util::ambient;
use crate::util::background::Job;

/// How long a paused replica waits for its base's index, before it stores all blocks instead.
const BASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether anything waits for a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Priority {
    /// Commands continue, and need the CPU too.
    Background,
    Urgent,
}

/// These methods may be called from any runtime.
impl Snapshots {
    /// Compresses the application's own files into `staging`, while commands are paused.
    pub(crate) async fn copy_volume(
        &self,
        root: &Path,
        excluded: &Ignored,
        id: &SnapshotId,
        staging: &Staging,
    ) -> Result<AppState, Error> {
        let root = root.to_owned();
        let excluded = excluded.clone();
        let staging = staging.clone();
        let base = timeout(BASE_TIMEOUT, self.stage_base(id, &staging)).await.unwrap_or(Ok(None))?;
        let packing = Packing { id: id.clone(), base, staging };
        blocking(move || packing.pack_volume(&root, &excluded).map(AppState::Blocks)).await
    }

    /// Compresses the kept copy into `staging`.
    pub(super) async fn compress(
        &self,
        frozen: Frozen,
        common: Option<Common>,
        id: &SnapshotId,
        staging: &Staging,
        priority: Priority,
    ) -> Result<AppState, Error> {
        let is_ahead = priority == Priority::Background && self.is_taking_ahead(id.position);
        let reused = common.zip(self.catalog()).and_then(|(common, catalog)| {
            Some((base::of_baseline(id, &catalog, &common.baseline.blocks, self.last_erasure())?, common))
        });
        let (base, common) = match reused {
            Some((base, Common { baseline, files })) => {
                baseline.linked_into(staging.clone())?;
                (Some(base), files)
            }
            None => (self.stage_base(id, staging).await?, BTreeMap::new()),
        };
        let packing = Packing { id: id.clone(), base, staging: staging.clone() };
        let mut job = Job::spawn(move || {
            let blocks = packing.pack_frozen(&frozen, &common)?;
            io::Result::Ok((blocks, is_ahead.then(|| frozen.fingerprints()).transpose()?))
        });
        if priority == Priority::Background {
            tokio::select! {
                biased;
                () = job.wait() => {}
                () = self.0.preempted.notified() => {}
            }
        }
        job.hurry();
        job.wait().await;
        let finished = job.take().ok_or_else(|| Error::failed("the compression has stopped"))??;
        let (blocks, fingerprints) = finished.output?;
        if let Some(fingerprints) = fingerprints {
            // The upload takes the index out of `staging`.
            let packed = Baseline { blocks: blocks.clone(), staging: staging.clone() };
            self.kept()?.set_baseline(packed.linked_into(self.staging()?.create()?)?, fingerprints).await;
        }
        Ok(AppState::Blocks(blocks))
    }

    async fn stage_base(&self, id: &SnapshotId, staging: &Staging) -> Result<Option<Blocks>, Error> {
        let Some((active, catalog)) = self.active().zip(self.catalog()) else { return Ok(None) };
        let Some(base) = base::choose(id, &catalog, active.settings.configured.keep, self.last_erasure())
        else {
            return Ok(None);
        };
        match self.stage_part(self.store()?, &base.index, staging).await {
            Err(Error::Missing(_) | Error::Damaged(_) | Error::Archived(_)) => Ok(None),
            staged => staged.map(|()| Some(base)),
        }
    }

    async fn stage_part(&self, store: Arc<dyn Store>, part: &Part, staging: &Staging) -> Result<(), Error> {
        let part = part.clone();
        let staging = staging.clone();
        let staged = self.on_main_runtime(async move { fetch_or_mark(&*store, &part, &staging).await });
        staged.await.inspect_err(|_| self.0.stale.notify_one())
    }

    /// Restores a volume ahead of a handover, and copies it, so that the pause need not read its files.
    pub(crate) async fn prefetch_volume(
        &self,
        snapshot: &Candidate,
        volume: Arc<Volume>,
    ) -> Result<(), Error> {
        let AppState::Blocks(blocks) = snapshot.manifest.state.clone() else { return Ok(()) };
        let baseline = Baseline { blocks, staging: self.staging()?.create()? };
        let restored = self.restore_blocks(snapshot.store.clone(), baseline.clone(), volume.clone()).await?;
        self.kept()?.copy_prefetched(volume.root(), baseline, restored.fingerprints).await;
        Ok(())
    }

    /// Makes a volume that has not been released equal to a snapshot's files. Dropping the future cancels that.
    /// Returns `None` for an archive, which is extracted in full.
    ///
    /// After an error, the volume holds a mix of both until it is restored or reset.
    pub(crate) async fn restore_volume(
        &self,
        snapshot: &Candidate,
        volume: Arc<Volume>,
    ) -> Result<Option<Restored>, Error> {
        let store = snapshot.store.clone();
        let staging = self.staging()?.create()?;
        match snapshot.manifest.state.clone() {
            AppState::Blocks(blocks) => {
                self.restore_blocks(store, Baseline { blocks, staging }, volume).await.map(Some)
            }
            AppState::Volume { part } => {
                self.stage_part(store, &part, &staging).await?;
                let archive = PartReader::open(&staging, &part)?;
                blocking(move || Ok(volume.reset(Some(archive))?)).await?;
                Ok(None)
            }
            AppState::Http { .. } | AppState::Commands { .. } => {
                Err(Error::failed("the snapshot has no files"))
            }
        }
    }

    /// Stages the index of `wanted`, and restores its files.
    async fn restore_blocks(
        &self,
        store: Arc<dyn Store>,
        wanted: Baseline,
        volume: Arc<Volume>,
    ) -> Result<Restored, Error> {
        let started = Instant::now();
        let Baseline { blocks, staging } = wanted;
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        self.stage_part(store.clone(), &blocks.index, &staging).await?;
        let snapshots = self.clone();
        let kept = self.kept()?.clone();
        let restored = blocking(move || {
            let mut fetch = |part: &Part| {
                // Its own directory frees each pack's space as soon as it has been read.
                let staging = snapshots.staging()?.create()?;
                let staged = cancel.run_until_cancelled(snapshots.stage_part(store.clone(), part, &staging));
                ambient::block_on(staged).flatten().ok_or_else(cancelled)??;
                Ok(PartReader::open(&staging, part)?)
            };
            let _writing = volume.lock()?;
            if cancel.is_cancelled() {
                return Err(cancelled());
            }
            let prefetched = kept.prefetched();
            let restored =
                restore(volume.root(), &blocks, &staging, prefetched.as_ref(), &mut fetch, &cancel)?;
            if prefetched.is_some() {
                kept.renew_versions(volume.root(), &restored.fingerprints);
            }
            Ok(restored)
        })
        .await?;
        let Effort { kept_bytes, written_bytes, fetched_bytes } = restored.effort;
        let read_bytes = restored.read_bytes;
        let took = started.elapsed();
        tracing::info!(kept_bytes, read_bytes, written_bytes, fetched_bytes, ?took, "restored the volume");
        Ok(restored)
    }
}
