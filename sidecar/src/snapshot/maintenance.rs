//! Verifies stored packs, and deletes the kept copy when space is short.
//!
//! A pack can be referenced for months, and a restore reads only those that it needs. Without verification, both chains
//! could be damaged before anyone noticed.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::sleep;

use super::Snapshots;
use super::catalog::Catalog;
use super::error::{Error, blocking};
use super::manifest::AppState;
use super::part::Part;
use super::store::fetch_or_mark;
use crate::util::ambient::random_id;
use crate::util::space::Cache;

const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time in which an agent verifies each pack once.
const SCRUB_PERIOD: Duration = Duration::from_secs(24 * 3600);
const MAX_SCRUB_INTERVAL: Duration = Duration::from_secs(3600);

impl Snapshots {
    /// Runs until dropped.
    pub(super) async fn maintain(&self) {
        tokio::join!(self.watch_space(), self.scrub(), Box::pin(self.watch_archived()));
    }

    async fn watch_space(&self) {
        let Ok(location) = self.location() else { return };
        loop {
            if location.kept.bytes() > 0 || self.0.volume_bytes.lock().is_none() {
                let area = location.staging.clone();
                // A volume that cannot be measured fails the next snapshot, which reports it.
                if let Ok(space) = blocking(move || Ok(area.make_room(0)?)).await {
                    *self.0.volume_bytes.lock() = Some(space.size);
                }
            }
            sleep(SPACE_CHECK_INTERVAL).await;
        }
    }

    async fn scrub(&self) {
        let mut last = None;
        loop {
            let count = self.catalog().map_or(0, |catalog| self.packs(&catalog).len());
            sleep(MAX_SCRUB_INTERVAL.min(SCRUB_PERIOD / count.max(1) as u32)).await;
            if let Err(error) = self.verify_next_pack(&mut last).await {
                tracing::info!(%error, "cannot verify a snapshot's pack");
            }
        }
    }

    /// The packs that this agent verifies, by name: all on its own volume, or those of its class in a bucket.
    fn packs<'a>(&self, catalog: &'a Catalog) -> BTreeMap<&'a String, &'a Part> {
        let mut packs = BTreeMap::new();
        let Some(active) = self.active() else { return packs };
        for manifest in &catalog.snapshots {
            if let AppState::Blocks(blocks) = &manifest.state
                && (!active.settings.has_bucket() || manifest.id.class == active.settings.class)
            {
                packs.extend(blocks.packs.iter().map(|pack| (&pack.part.name, &pack.part)));
            }
        }
        packs
    }

    /// Verifies the pack before the one named `last`. Names start with a position, so new packs cannot prolong a cycle.
    pub(super) async fn verify_next_pack(&self, last: &mut Option<String>) -> Result<(), Error> {
        let Some((active, catalog)) = self.active().zip(self.catalog()) else { return Ok(()) };
        let packs: Vec<&Part> = self.packs(&catalog).into_values().collect();
        let Some(newest) = packs.last() else { return Ok(()) };
        let part = match last.as_ref() {
            Some(last) => *packs.iter().rfind(|part| part.name < *last).unwrap_or(newest),
            // Pods that are often replaced must not all verify the same packs.
            None => packs[random_id().as_u128() as usize % packs.len()],
        };
        *last = Some(part.name.clone());
        let staging = self.staging()?.create()?;
        match fetch_or_mark(&*self.store()?, part, &staging).await {
            Err(Error::Damaged(_)) => {
                // An idle class would otherwise stay without a fallback.
                let own = || catalog.of(&active.settings.class);
                if own().any(|manifest| manifest.parts().any(|other| other == part))
                    && let Some(newest) = own().next_back()
                {
                    self.want(newest.id.position.next());
                }
                self.refresh().await.map(drop)
            }
            Err(Error::Archived(_)) => self.refresh().await.map(drop),
            Err(Error::Missing(_)) => Ok(()),
            verified => verified,
        }
    }
}
