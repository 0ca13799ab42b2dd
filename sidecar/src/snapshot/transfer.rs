//! Moves snapshots between stores and peers, and deletes old ones.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::sync::watch;

use super::Snapshots;
use super::catalog::Catalog;
use super::error::Error;
use super::manifest::{DAMAGED_SUFFIX, Manifest};
use super::store::{self, Files, Store};
use crate::protocol::snapshot_key::SnapshotKey;
use crate::util::ambient;

impl Snapshots {
    pub(super) async fn on_main_runtime<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        ambient::run_on(&self.location()?.runtime, work).await.map_err(Error::failed)?
    }

    /// Copies a snapshot into the store, replacing any damaged files that it shares.
    pub(crate) async fn import(&self, manifest: &Manifest, from: &dyn Files) -> Result<(), Error> {
        let store = self.store()?;
        if manifest.id.origin_of.is_some() && !store.is_remote() {
            self.mark_damaged_parts(manifest, &*store).await?;
        }
        let catalog = self.refresh().await?;
        let staging = self.staging()?.create()?;
        let repaired = async |name: &str| match catalog.is_damaged(name) {
            true => store.delete(&format!("{name}{DAMAGED_SUFFIX}")).await,
            false => Ok(()),
        };
        for part in manifest.parts().filter(|part| !catalog.has(&part.name)) {
            store::fetch(from, part, &staging).await?;
            store.upload(&part.name, &staging.path(&part.name)).await?;
            repaired(&part.name).await?;
        }
        store.write(&manifest.name(), manifest.encode()?).await?;
        repaired(&manifest.name()).await?;
        self.prune(&*self.refresh().await?, &manifest.id.class).await
    }

    /// Verifies the parts of an origin that are already stored, because its handover is about to rely on this copy.
    async fn mark_damaged_parts(&self, origin: &Manifest, store: &dyn Store) -> Result<(), Error> {
        let staging = self.staging()?.create()?;
        for part in origin.parts() {
            match store::fetch_or_mark(store, part, &staging).await {
                Ok(()) | Err(Error::Missing(_) | Error::Damaged(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Deletes the files of a class that its kept snapshots do not need.
    pub(crate) async fn prune(&self, catalog: &Catalog, class: &str) -> Result<(), Error> {
        let Some(settings) = self.settings() else { return Ok(()) };
        let retained =
            self.retained(&settings, catalog.trusted_of(class).collect(), &catalog.timeline(class));
        // A bucket may hold the only copy of another log, so only a member's volume is cleared of those.
        let garbage =
            catalog.garbage(class, settings.configured.keep as usize, &retained, !settings.has_bucket());
        let store = self.store()?;
        for name in &garbage {
            store.delete(name).await?;
        }
        if garbage.is_empty() { Ok(()) } else { self.refresh().await.map(drop) }
    }

    /// Uploads the snapshots that this member kept before S3 was configured, then deletes them.
    pub(super) async fn move_local_to_s3(&self) -> Result<(), Error> {
        if self.s3().is_none() {
            return Ok(());
        }
        let Some(remote) = self.catalog() else { return Ok(()) };
        let local = &*self.location()?.local;
        let catalog = Catalog::load(local, remote.lineage.clone()).await?;
        for manifest in catalog.snapshots.iter().filter(|manifest| !remote.snapshots.contains(manifest)) {
            self.import(manifest, local).await?;
        }
        for name in catalog.files.keys() {
            local.delete(name).await?;
        }
        Ok(())
    }

    /// Reads part of a file in the local store, for a peer.
    pub(crate) async fn serve(&self, name: &str, offset: u64, length: usize) -> Result<Bytes, Error> {
        self.location()?.local.read_range(name, offset, length).await
    }

    /// Watches the last snapshot that any class is known to have stored.
    pub(crate) fn saved(&self) -> watch::Receiver<Option<SnapshotKey>> {
        self.0.saved.subscribe()
    }

    /// Records whether the local store has caught up with the group. Once it has, that stays so.
    pub(crate) fn set_synced(&self, synced: bool) {
        self.0.synced.fetch_or(synced, Ordering::Relaxed);
    }

    /// Whether the store is worth consulting. A new member's store is empty until it has asked its peers.
    pub(crate) fn is_synced(&self) -> bool {
        self.active().is_some_and(|active| active.settings.has_bucket())
            || self.0.synced.load(Ordering::Relaxed)
    }
}
