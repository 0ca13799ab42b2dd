//! The snapshots that a replica can start from: finding, downloading and rejecting them.
//!
//! Every file is staged on the sidecar's volume and verified before any is loaded, because an application cannot undo a
//! partial import. A volume's files are the exception, because the application does not run while they are restored.
//!
//! A rejected snapshot is marked, not deleted. The fault may lie with one version of the application, and the snapshot
//! may be the only way back to the other.

use std::cmp::Reverse;
use std::sync::Arc;

use super::Snapshots;
use super::catalog::Catalog;
use super::error::Error;
use super::manifest::{Manifest, REJECTED_SUFFIX};
use super::staging::Staging;
use super::store::{self, Store};
use crate::protocol::note::Content;

/// A snapshot of this agent's class, and where it is.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    pub(crate) manifest: Manifest,
    /// It has failed its check in an earlier restore.
    pub(crate) is_rejected: bool,
    pub(super) store: Arc<dyn Store>,
}

fn candidates(catalog: &Catalog, class: &str, store: &Arc<dyn Store>) -> Vec<Candidate> {
    let candidate = |manifest: &Manifest| Candidate {
        manifest: manifest.clone(),
        is_rejected: catalog.is_rejected(manifest),
        store: store.clone(),
    };
    catalog.of(class).map(candidate).collect()
}

/// These methods may be called from any runtime.
impl Snapshots {
    /// Lists the class's snapshots, also in the previous buckets. The newest comes first, and rejected ones last.
    pub(crate) async fn candidates(&self) -> Result<Vec<Candidate>, Error> {
        let snapshots = self.clone();
        self.on_main_runtime(async move {
            let Some(active) = snapshots.active() else { return Ok(Vec::new()) };
            let class = &active.settings.class;
            // An agent that repeats a step of a handover replaces the newest manifest.
            let newest =
                snapshots.catalog().and_then(|catalog| catalog.of(class).next_back().map(Manifest::name));
            let listed = snapshots.reread(newest.as_slice()).await;
            let current = listed.and_then(|catalog| Ok(candidates(&catalog, class, &snapshots.store()?)));
            let mut found = current.clone().unwrap_or_default();
            let mut failure: Option<Error> = current.err();
            for bucket in &active.previous {
                let store: Arc<dyn Store> = bucket.clone();
                match snapshots.load(&*store, snapshots.lineage().await?).await {
                    Ok(catalog) => found.extend(candidates(&catalog, class, &store)),
                    Err(error) => _ = failure.get_or_insert(error),
                }
            }
            found.sort_by_key(|snapshot| Reverse(snapshot.manifest.key()));
            found.dedup_by(|later, first| later.manifest == first.manifest);
            found.sort_by_key(|snapshot| snapshot.is_rejected);
            match failure {
                Some(error) if found.is_empty() => Err(error),
                _ => Ok(found),
            }
        })
        .await
    }

    /// Downloads and verifies the parts of a snapshot, except a volume's files.
    pub(crate) async fn stage(&self, snapshot: &Candidate) -> Result<Staging, Error> {
        let staging = self.staging()?.create()?;
        let Candidate { manifest, store, .. } = snapshot.clone();
        let staged = self.on_main_runtime(async move {
            let files = if manifest.state.is_volume() { manifest.state.parts() } else { Vec::new() };
            for part in manifest.parts().filter(|part| !files.contains(part)) {
                store::fetch_or_mark(&*store, part, &staging).await?;
            }
            Ok(staging)
        });
        staged.await.inspect_err(|_| self.0.stale.notify_one())
    }

    /// Marks a snapshot that failed its check, and tells the other agents. Returns whether the mark is stored.
    ///
    /// It stays available, because the fault may be this agent's version of the application.
    pub(crate) async fn reject(&self, snapshot: &Candidate, why: &str) -> bool {
        let snapshots = self.clone();
        let Candidate { manifest, store, is_rejected } = snapshot.clone();
        let why = why.to_owned();
        tracing::warn!(position = %manifest.id.position, why, "a snapshot failed its check");
        let marked = self.on_main_runtime(async move {
            mark(&*store, &manifest.name(), &why).await?;
            // Before the replica goes on, so that this member cannot purge its log behind the snapshot.
            let _ = snapshots.refresh().await;
            snapshots.append_note(Content::SnapshotRejected { manifest: manifest.name(), why }).await;
            Ok(())
        });
        is_rejected
            || marked.await.inspect_err(|error| tracing::warn!(%error, "cannot mark the snapshot")).is_ok()
    }

    /// Marks the snapshots that other agents have rejected.
    pub(crate) async fn mark_rejections(&self) -> Result<(), Error> {
        let Some(catalog) = self.catalog() else { return Ok(()) };
        let mut rejections = std::mem::take(&mut *self.0.rejections.lock());
        rejections.retain(|name, _| catalog.has(name) && !catalog.rejected.contains_key(name));
        for (name, why) in &rejections {
            mark(&*self.store()?, name, why).await?;
        }
        if rejections.is_empty() { Ok(()) } else { self.refresh().await.map(drop) }
    }
}

pub(super) async fn mark(store: &dyn Store, manifest: &str, why: &str) -> Result<(), Error> {
    store.write(&format!("{manifest}{REJECTED_SUFFIX}"), why.to_owned().into()).await
}
