//! Builds and stores a confirmed capture, and tells a failure from a round that other agents have overtaken.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use decree_wire::position::Position;
use tokio::time::Instant;

use super::Snapshots;
use super::build::{self, Base};
use super::capture::{Capture, CapturedState};
use super::catalog::Catalog;
use super::error::Error;
use super::manifest::{AppState, Manifest, SnapshotId};
use super::settings::Settings;
use super::volume_state::Priority;
use crate::util::ambient::spawn_blocking;

#[cfg(test)]
mod tests;

/// How a round ended for the agent that won it, unless it failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Published {
    Stored,
    /// Files or entries that it needed were deleted meanwhile, because newer snapshots replace them.
    Lost,
}

impl Snapshots {
    /// `log_start` is where the log started when the round began, if that is known.
    pub(super) async fn publish(
        &self,
        capture: Arc<Capture>,
        log_start: Option<Position>,
    ) -> Result<Published, Error> {
        self.publish_with(capture, log_start, Priority::Background).await
    }

    pub(super) async fn publish_with(
        &self,
        capture: Arc<Capture>,
        log_start: Option<Position>,
        priority: Priority,
    ) -> Result<Published, Error> {
        let started = Instant::now();
        let Settings { agent, class, configured, .. } =
            self.settings().ok_or_else(|| Error::failed("snapshots are off"))?;
        capture.export.confirm_writes().await?;
        capture.export.store_class_starts().await?;
        let store = self.store()?;
        // A new snapshot lets every agent trim behind the earlier ones, so their faults must be marked before it appears.
        let before = match capture.id.origin_of {
            None => Box::pin(self.check_recent(&class, configured.keep)).await?,
            Some(_) => self.refresh().await?,
        };
        // The rules may be why a snapshot failed its check, and this one is going to replace the log.
        let may_compact = before.of(&class).all(|manifest| !before.is_rejected(manifest));
        let base = Base::of(&capture, &before, configured.keep, may_compact || self.has_whole_log().await?);
        let built = async {
            let time = self.0.clock.stamp();
            let events = capture.export.logged_events();
            let state = match &capture.state {
                CapturedState::Copied(state) => state.clone(),
                CapturedState::Frozen(files) => {
                    let (frozen, common) =
                        files.lock().take().ok_or_else(|| Error::failed("the capture is used up"))?;
                    self.compress(frozen, common, &capture.id, &capture.staging, priority).await?
                }
                CapturedState::Commands(rules) => {
                    let rules = if may_compact { rules.clone() } else { Vec::new() };
                    AppState::Commands {
                        segments: build::commands(&capture, rules, base.as_ref(), &*store).await?,
                    }
                }
            };
            build::build(capture.clone(), base, state, events, agent, time).await
        };
        let mut manifest = match Box::pin(built).await {
            Ok(manifest) => manifest,
            Err(error @ (Error::Damaged(_) | Error::Archived(_) | Error::Unavailable(_))) => {
                return Err(error);
            }
            Err(error) => {
                let is_lost =
                    self.is_overtaken(&capture.id, &before).await || self.is_trimmed_since(log_start).await;
                return if is_lost { Ok(Published::Lost) } else { Err(error) };
            }
        };
        share_unchanged_state(&mut manifest, &before);
        if let Some(name) = before.archived_part(&manifest) {
            return Err(Error::Archived(name.clone()));
        }
        let upload = self.protect(&manifest);
        for part in manifest.parts().filter(|part| !before.has(&part.name)) {
            store.upload(&part.name, &capture.staging.path(&part.name)).await?;
        }
        if self.is_taking_ahead(manifest.id.position) {
            self.mark_damaged_parts(&manifest, &*store).await?;
        }
        // This deletes the staged files that were not needed, which may be large.
        spawn_blocking(move || drop(capture)).await.map_err(Error::failed)?;
        store.write(&manifest.name(), manifest.encode()?).await?;
        let after = self.reread(&[manifest.name()]).await?;
        drop(upload);
        if !after.snapshots.contains(&manifest) && has_overtaken(&manifest.id, &before, &after) {
            return Ok(Published::Lost);
        }
        self.0.saves.fetch_add(1, Ordering::Relaxed);
        *self.0.save_time.lock() = Some(started.elapsed());
        tracing::info!(position = %manifest.id.position, bytes = manifest.bytes(), "stored a snapshot");
        // An agent that stored a snapshot at the same time may be deleting files that this one references.
        let is_known = |found: &Manifest| *found == manifest || before.snapshots.contains(found);
        if after.of(&class).all(is_known) {
            self.prune(&after, &class).await?;
        }
        Ok(Published::Stored)
    }

    async fn check_recent(&self, class: &str, keep: u32) -> Result<Arc<Catalog>, Error> {
        let catalog = self.reread_recent().await?;
        if self.has_newly_archived_files(&catalog, class, keep).await? {
            return self.survey_archived(&catalog, class).await;
        }
        Ok(catalog)
    }

    async fn is_overtaken(&self, id: &SnapshotId, before: &Catalog) -> bool {
        self.refresh().await.is_ok_and(|after| has_overtaken(id, before, &after))
    }

    async fn is_trimmed_since(&self, start: Option<Position>) -> bool {
        let Some(start) = start else { return false };
        let Ok(log) = self.log() else { return false };
        log.earliest().await.is_ok_and(|now| now > start)
    }
}

/// Makes an origin reference the state of the snapshot that it was made from, if the new revision saved the same bytes.
/// The paused class then waits for no second copy. Neither snapshot is a fallback for the other.
fn share_unchanged_state(manifest: &mut Manifest, catalog: &Catalog) {
    let Manifest { id, state, .. } = manifest;
    if id.origin_of.is_some()
        && let AppState::Http { part, .. } = state
        && let Some(source) = catalog.of(&id.class).find(|source| source.id.position == id.position)
        && let AppState::Http { part: stored, .. } = &source.state
        && stored.sha256 == part.sha256
    {
        part.clone_from(stored);
    }
}

/// Whether the class has a later snapshot than `id`, or has had one pruned between two listings.
fn has_overtaken(id: &SnapshotId, before: &Catalog, after: &Catalog) -> bool {
    after.trusted_of(&id.class).any(|other| other.id.position > id.position)
        || before.of(&id.class).any(|other| !after.files.contains_key(&other.name()))
}
