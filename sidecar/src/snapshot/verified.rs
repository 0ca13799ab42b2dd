//! Verifies the parts that a Raft member already has, before a handover relies on its copy of an origin.
//!
//! The parts of a large volume would take too long to read in the pause. A member therefore verifies those as it copies
//! ordinary snapshots, one of which precedes the handover.

use std::time::Duration;

use tokio::time::Instant;

use super::Snapshots;
use super::error::Error;
use super::manifest::{AppState, Manifest};
use super::part::Part;
use super::preparation::LARGE_BYTES;
use super::store::{Store, fetch_or_mark};

/// An ordinary snapshot's part is verified again after this time.
const INTERVAL: Duration = Duration::from_secs(300);
/// An origin relies on a verification for this long. It adds the time that a preparation may take.
const MAX_AGE: Duration = Duration::from_secs(1200);

fn is_large(manifest: &Manifest) -> bool {
    matches!(&manifest.state, AppState::Blocks(blocks) if blocks.length >= LARGE_BYTES)
}

impl Snapshots {
    /// Marks those of a snapshot's parts that are damaged in a member's `store`, if they are due for verification.
    pub(super) async fn mark_damaged_parts(
        &self,
        manifest: &Manifest,
        store: &dyn Store,
    ) -> Result<(), Error> {
        let is_paused = manifest.revisions.as_ref().is_some_and(|stored| stored.revisions.open.is_some());
        let max_age = match manifest.id.origin_of {
            _ if store.is_remote() => return Ok(()),
            Some(_) => MAX_AGE,
            None if is_large(manifest) && !is_paused => INTERVAL,
            None => return Ok(()),
        };
        let staging = self.staging()?.create()?;
        for part in manifest.parts() {
            let verified = self.0.verified.lock().get(&part.name).copied();
            if is_large(manifest) && verified.is_some_and(|time| time.elapsed() < max_age) {
                continue;
            }
            match fetch_or_mark(store, part, &staging).await {
                Ok(()) => self.set_verified(manifest, part),
                Err(Error::Missing(_) | Error::Damaged(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Records that the store has just received or verified a part of this snapshot.
    pub(super) fn set_verified(&self, manifest: &Manifest, part: &Part) {
        if is_large(manifest) {
            let mut verified = self.0.verified.lock();
            verified.retain(|_, time| time.elapsed() < MAX_AGE);
            verified.insert(part.name.clone(), Instant::now());
        }
    }
}
