//! Moves snapshots between stores and peers, and deletes old ones.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use tokio::sync::watch;

use super::Snapshots;
use super::catalog::{Catalog, read_manifests};
use super::error::{Error, blocking};
use super::manifest::{DAMAGED_SUFFIX, Manifest};
use super::settings::Settings;
use super::store::{self, Files, Store};
use crate::protocol::erasure::position;
use crate::protocol::snapshot_key::SnapshotKey;
use crate::util::ambient;

impl Snapshots {
    pub(super) async fn on_main_runtime<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        ambient::run_on(&self.location()?.runtime, work).await.map_err(Error::failed)?
    }

    /// Keeps this agent from pruning a snapshot's files until the result is dropped.
    pub(super) fn protect(&self, manifest: &Manifest) -> Arc<Manifest> {
        let upload = Arc::new(manifest.clone());
        let mut uploads = self.0.uploads.lock();
        uploads.retain(|upload| upload.strong_count() > 0);
        uploads.push(Arc::downgrade(&upload));
        upload
    }

    /// Copies a snapshot into the store, and prunes its class.
    pub(crate) async fn import(&self, manifest: &Manifest, from: &dyn Files) -> Result<(), Error> {
        self.import_all(&[manifest], from).await
    }

    /// Prunes only after the last snapshot. Other agents may be copying the same ones into a bucket, and a pack that no
    /// stored manifest references yet can be older than all of them.
    pub(super) async fn import_all(&self, manifests: &[&Manifest], from: &dyn Files) -> Result<(), Error> {
        let mut catalog = None;
        let mut classes = BTreeSet::new();
        for manifest in manifests {
            catalog = Some(self.copy_missing(manifest, from).await?);
            classes.insert(&manifest.id.class);
        }
        let Some(catalog) = catalog else { return Ok(()) };
        for class in classes {
            self.prune(&catalog, class).await?;
        }
        Ok(())
    }

    /// Copies the files of a snapshot that the store lacks or has marked as damaged. Returns the new catalog.
    async fn copy_missing(&self, manifest: &Manifest, from: &dyn Files) -> Result<Arc<Catalog>, Error> {
        let _upload = self.protect(manifest);
        let store = self.store()?;
        self.mark_damaged_parts(manifest, &*store).await?;
        let catalog = self.refresh().await?;
        let staging = self.staging()?.create()?;
        let repaired = async |name: &str| match catalog.is_damaged(name) {
            true => store.delete(&format!("{name}{DAMAGED_SUFFIX}")).await,
            false => Ok(()),
        };
        let missing: Vec<_> = manifest.parts().filter(|part| !catalog.has(&part.name)).collect();
        if from.is_remote() && !store.is_remote() {
            // Half a snapshot would only take the space that the log needs.
            let bytes = missing.iter().map(|part| part.bytes).fold(0, u64::saturating_add);
            let staging = staging.clone();
            blocking(move || Ok(staging.check_space(bytes)?)).await?;
        }
        for part in missing {
            store::fetch(from, part, &staging).await?;
            store.upload(&part.name, &staging.path(&part.name)).await?;
            self.set_verified(manifest, part);
            repaired(&part.name).await?;
        }
        store.write(&manifest.name(), manifest.encode()?).await?;
        repaired(&manifest.name()).await?;
        let catalog = self.reread(&[manifest.name()]).await?;
        let is_replaced = catalog.trusted_of(&manifest.id.class).any(|other| other.key() > manifest.key());
        if !is_replaced
            && let Some(part) = manifest.parts().find(|part| !catalog.files.contains_key(&part.name))
        {
            return Err(Error::Unavailable(format!(
                "{} was pruned while its snapshot was copied",
                part.name
            )));
        }
        Ok(catalog)
    }

    pub(super) fn garbage(&self, settings: &Settings, catalog: &Catalog, class: &str) -> Vec<String> {
        let retainable = catalog.of(class).filter(|manifest| catalog.is_retainable(manifest));
        let retained = self.retained(settings, retainable.collect(), &catalog.timeline(class));
        let keep = catalog.keep(class, settings.configured.keep);
        // A bucket may hold the only copy of another log, so only a member's volume is cleared of those.
        catalog.garbage(class, keep as usize, &retained, !settings.has_bucket())
    }

    /// Reads the newest two snapshots back, if the `garbage` has one from before their erasure.
    async fn may_erase(
        &self,
        catalog: &Catalog,
        class: &str,
        garbage: &[String],
        store: &dyn Store,
    ) -> Result<bool, Error> {
        let mut trusted = catalog.trusted_of(class).rev();
        let Some((newest, second)) = trusted.next().zip(trusted.next()) else { return Ok(true) };
        let mut earlier = catalog.of(class).filter(|old| position(old.erasure) < position(second.erasure));
        if !earlier.any(|old| garbage.contains(&old.name())) {
            return Ok(true);
        }
        for part in newest.parts().chain(second.parts()) {
            match store::fetch_or_mark(store, part, &self.staging()?.create()?).await {
                Err(Error::Missing(_) | Error::Damaged(_) | Error::Archived(_)) => return Ok(false),
                fetched => fetched?,
            }
        }
        Ok(true)
    }

    /// Deletes the files of a class that its kept snapshots do not need.
    pub(crate) async fn prune(&self, catalog: &Catalog, class: &str) -> Result<(), Error> {
        let Some(settings) = self.settings() else { return Ok(()) };
        let mut garbage = self.garbage(&settings, catalog, class);
        let store = self.store()?;
        if !Box::pin(self.may_erase(catalog, class, &garbage, &*store)).await? {
            return self.refresh().await.map(drop);
        }
        if !garbage.is_empty() && store.is_remote() {
            let changed = changed_manifests(&*store, catalog, class).await?;
            // The next snapshot prunes instead.
            if !changed.is_empty() {
                return self.reread(&changed).await.map(drop);
            }
        }
        for upload in self.0.uploads.lock().iter().filter_map(Weak::upgrade) {
            // A damaged file must not outlive its mark.
            let intact = upload.parts().map(|part| &part.name).filter(|name| !catalog.is_damaged(name));
            let needed: BTreeSet<&String> = intact.collect();
            garbage.retain(|name| !needed.contains(name));
        }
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
        let missing: Vec<_> =
            catalog.snapshots.iter().filter(|manifest| !remote.snapshots.contains(manifest)).collect();
        self.import_all(&missing, local).await?;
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

/// The cached manifests of a class that are no longer in the store as they were. A prune on their strength could delete
/// the files of their replacements, or the fallback for a damaged one.
async fn changed_manifests(store: &dyn Store, catalog: &Catalog, class: &str) -> Result<Vec<String>, Error> {
    let names: Vec<String> = catalog.of(class).map(Manifest::name).collect();
    let stored = read_manifests(store, &names.iter().collect::<Vec<_>>()).await?;
    let is_changed =
        |manifest: &&Manifest| !matches!(stored.get(&manifest.name()), Some(Ok(found)) if found == *manifest);
    Ok(catalog.of(class).filter(is_changed).map(Manifest::name).collect())
}
