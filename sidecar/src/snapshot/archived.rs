//! Finds the files that a bucket's lifecycle rule has moved to an archive storage class, such as Glacier.
//!
//! Such a file is still listed, and a new snapshot reuses it without reading it. So before each snapshot, its agent probes
//! the oldest files of the recent ones. Once any agent has found an archived file, all of the class's files are probed.
//!
//! A marker in the bucket tells the other agents. They do not trust or build on a snapshot with a marked file, but keep it
//! for the retention period. The marker is deleted once the file can be read again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::Snapshots;
use super::catalog::{CONCURRENT_REQUESTS, Catalog};
use super::error::Error;
use super::manifest::{ARCHIVED_SUFFIX, Manifest};
use super::part::Part;
use super::settings::Settings;
use super::store::Store;

/// Interval between surveys of a class that has archived files.
const SURVEY_INTERVAL: Duration = Duration::from_secs(300);
const SURVEY_RETRY_DELAY: Duration = Duration::from_secs(10);
/// By default, S3's lifecycle rules leave smaller objects where they are.
const MIN_TRANSITION_BYTES: u64 = 128 << 10;

impl Snapshots {
    /// Runs until dropped.
    pub(super) async fn watch_archived(&self) {
        let mut catalogs = self.0.catalog.subscribe();
        loop {
            let catalog = catalogs.borrow_and_update().clone();
            if let Some((active, catalog)) = self.active().zip(catalog)
                && catalog.archived_file(&active.settings.class).is_some()
            {
                let surveyed = self.survey_archived(&catalog, &active.settings.class).await;
                if let Err(error) = &surveyed {
                    tracing::info!(%error, "cannot look for archived snapshot files");
                }
                let replaced = async {
                    loop {
                        self.replace_archived();
                        // Cannot fail, because `self` owns the sender.
                        let _ = catalogs.changed().await;
                    }
                };
                tokio::select! {
                    biased;
                    () = sleep(if surveyed.is_ok() { SURVEY_INTERVAL } else { SURVEY_RETRY_DELAY }) => {}
                    never = replaced => never,
                }
            } else {
                let _ = catalogs.changed().await;
            }
        }
    }

    /// Makes a snapshot due, even in an idle class, while archived files leave it without one or without a fallback.
    pub(super) fn replace_archived(&self) {
        let Some((active, catalog)) = self.active().zip(self.catalog()) else { return };
        let settings @ Settings { class, .. } = &active.settings;
        let newest = || catalog.of(class).rev().filter(|manifest| catalog.is_retainable(manifest));
        if newest().take(settings.copies()).any(|manifest| catalog.archived_part(manifest).is_some())
            && let Some(newest) = newest().next()
        {
            self.want(newest.id.position.next());
        }
    }

    /// Probes the files that a rule would archive first, among those that the next snapshot may reuse or rely on.
    pub(super) async fn has_newly_archived_files(
        &self,
        catalog: &Catalog,
        class: &str,
        keep: u32,
    ) -> Result<bool, Error> {
        // The newest two are in different chains, and hold the oldest files of both.
        let newest = catalog.trusted_of(class).rev().take(keep.min(2) as usize);
        let oldest: BTreeSet<&String> = newest.filter_map(oldest_part).map(|part| &part.name).collect();
        let oldest: Vec<_> = oldest.into_iter().collect();
        Ok(are_archived(&*self.store()?, &oldest).await?.contains(&true))
    }

    /// Probes every file of a class's snapshots, updates the markers, and returns the new catalog.
    pub(super) async fn survey_archived(
        &self,
        catalog: &Catalog,
        class: &str,
    ) -> Result<Arc<Catalog>, Error> {
        let store = self.store()?;
        let names: BTreeSet<_> = catalog.of(class).flat_map(Manifest::parts).map(|part| &part.name).collect();
        let names: Vec<_> = names.into_iter().collect();
        for (name, is_archived) in names.iter().zip(are_archived(&*store, &names).await?) {
            match (is_archived, catalog.is_marked_archived(name)) {
                (true, false) => store.mark_archived(name).await?,
                (false, true) => store.delete(&format!("{name}{ARCHIVED_SUFFIX}")).await?,
                (true, true) | (false, false) => {}
            }
        }
        self.refresh().await
    }
}

/// The oldest of a snapshot's large files, or else of all. Names start with a position.
fn oldest_part(manifest: &Manifest) -> Option<&Part> {
    manifest.parts().min_by_key(|part| (part.bytes < MIN_TRANSITION_BYTES, &part.name))
}

async fn are_archived(store: &dyn Store, names: &[&String]) -> Result<Vec<bool>, Error> {
    let mut verdicts = Vec::new();
    for names in names.chunks(CONCURRENT_REQUESTS) {
        let probes: Vec<_> = names.iter().map(|name| store.probe(name)).collect();
        for probed in join_all(probes).await {
            verdicts.push(match probed {
                Ok(()) | Err(Error::Missing(_)) => false,
                Err(Error::Archived(_)) => true,
                Err(error) => return Err(error),
            });
        }
    }
    Ok(verdicts)
}
