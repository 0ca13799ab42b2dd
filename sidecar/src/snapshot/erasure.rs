//! Removes deleted data from the engine's storage, by replacing everything that is older than a note in the log.
//!
//! ```text
//!   note ─▶ the journal drops earlier responses ─▶ two new snapshots ─▶ read back ─▶ earlier snapshots are pruned
//!        ─▶ the log is trimmed ─▶ each Raft member rewrites its store ─▶ all members report that
//! ```
//!
//! Pruning and trimming follow their usual rules, so an erasure waits wherever they do. Its progress is derived from what is
//! stored, so a pod that restarts or returns only has to look.

use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use decree_wire::document::erasure::Policy;
use decree_wire::position::Position;
use tokio::time::{Instant, sleep};

use super::Snapshots;
use super::catalog::Catalog;
use super::error::{Error, blocking};
use super::settings::Settings;
use crate::protocol::erasure::{Erasure, position};
use crate::util::ambient::now_ms;

pub(super) mod progress;
mod request;

use progress::{Progress, advance};

/// Interval between checks while no erasure is in progress, or one waits for the retention period.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// For everything that an erasure waits for.
pub(crate) const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(100))
    .with_factor(1.3)
    .with_max_delay(Duration::from_secs(10))
    .without_max_times();

/// What an erasure waits for, in words that follow "waits for".
pub(crate) type Obstacle = String;

impl Snapshots {
    /// Processes an entry that begins or extends an erasure. The journal has done its part.
    pub(crate) fn observe_erasure(&self, erasure: Erasure) {
        self.update_erasure(|progress| progress.kept_copy_predates = Some(erasure.position));
        self.set_applied_erasure(Some(erasure));
    }

    pub(crate) fn set_applied_erasure(&self, erasure: Option<Erasure>) {
        self.update_erasure(|progress| {
            progress.applied = erasure;
            advance(&mut progress.begun, erasure);
        });
    }

    /// No new snapshot may reference a file from before this position.
    pub(super) fn last_erasure(&self) -> Position {
        position(self.0.erasure.borrow().begun).unwrap_or_default()
    }

    /// Waits for an erasure that the snapshots and the log's start follow, and that has not finished.
    pub(crate) async fn trimmed_erasure(&self) -> Option<Erasure> {
        let mut progress = self.0.erasure.subscribe();
        progress
            .wait_for(|progress| position(progress.finished) < position(progress.trimmed))
            .await
            .ok()?
            .trimmed
    }

    /// The last erasure before which this pod's disk has nothing.
    pub(crate) fn local_erasure(&self) -> Option<Erasure> {
        self.0.erasure.borrow().local
    }

    pub(crate) fn set_local_erasure(&self, erasure: Erasure) {
        self.update_erasure(|progress| advance(&mut progress.local, Some(erasure)));
    }

    /// Records the last erasure that all members have finished, and why that is not a later one.
    pub(crate) fn finish_erasure(&self, erasure: Option<Erasure>, obstacle: Option<Obstacle>) {
        self.update_erasure(|progress| {
            advance(&mut progress.finished, erasure);
            progress.finish_obstacle = obstacle;
        });
    }

    fn update_erasure(&self, change: impl FnOnce(&mut Progress)) {
        self.0.erasure.send_if_modified(|progress| {
            let before = progress.clone();
            change(progress);
            *progress != before
        });
    }

    /// Waits until the engine has a time limit that can hold.
    async fn erasure_policy(&self) -> Policy {
        let mut active = self.0.active.subscribe();
        loop {
            let policy =
                active.borrow_and_update().as_ref().and_then(|active| active.settings.erasure.clone());
            if let Some(policy) = policy.filter(|policy| policy.obstacle().is_none()) {
                return policy;
            }
            // Cannot fail, because `self` owns the sender.
            let _ = active.changed().await;
        }
    }

    /// Carries out the erasures that have begun. `unsent_from` returns the first entry that a subscription has to send.
    /// Runs until dropped.
    pub(crate) async fn erase(&self, unsent_from: impl Fn() -> Option<Position>) {
        let mut saved = self.saved();
        let mut progress = self.0.erasure.subscribe();
        let mut backoff = BACKOFF.build();
        loop {
            self.erasure_policy().await;
            let Some(settings) = self.settings() else { continue };
            let obstacle = Box::pin(self.advance_erasure(&settings, unsent_from())).await.err();
            self.update_erasure(|progress| {
                progress.since.get_or_insert_with(now_ms);
                progress.trim_obstacle = obstacle;
            });
            let Progress { begun, applied, trimmed, .. } = progress.borrow_and_update().clone();
            let is_forced = begun.and_then(|erasure| erasure.forced) > position(trimmed);
            let is_active =
                position(trimmed) < position(begun) && (is_forced || settings.retention.is_none());
            let delay = backoff.next().filter(|_| is_active).unwrap_or(IDLE_INTERVAL);
            tokio::select! {
                biased;
                _ = saved.changed() => backoff = BACKOFF.build(),
                () = async { _ = progress.wait_for(|progress| (progress.begun, progress.applied) != (begun, applied)).await } => backoff = BACKOFF.build(),
                () = sleep(delay) => {}
            }
        }
    }

    /// Fails if the last erasure that has begun is not trimmed.
    async fn advance_erasure(
        &self,
        settings: &Settings,
        unsent_from: Option<Position>,
    ) -> Result<(), Obstacle> {
        let store_failed = |error: Error| format!("the snapshots' store ({error})");
        let progress = self.0.erasure.borrow().clone();
        let is_pending = position(progress.trimmed) < position(progress.begun);
        // A dedicated voter learns of an erasure only from the snapshots.
        let is_voter = settings.class.is_empty();
        if !is_pending && !is_voter {
            return Ok(());
        }
        let catalog = self.refresh().await.map_err(store_failed)?;
        let stored: Vec<_> = catalog.snapshots.iter().filter_map(|manifest| manifest.erasure).collect();
        let newest = stored.iter().copied().max_by_key(|erasure| erasure.position);
        self.update_erasure(|progress| advance(&mut progress.begun, newest));
        let begun = self.last_erasure();
        if let Some(applied) = progress.applied {
            self.want_successors(settings, &catalog, applied, unsent_from);
        }
        let catalog = self.prune_earlier(settings, catalog, begun).await.map_err(store_failed)?;

        let mut erasure = catalog.erasure(&settings.classes);
        if !is_voter && position(progress.applied) < position(erasure) {
            erasure = progress.applied;
        }
        // A class's second snapshot follows the events of its first, so it shows every extension.
        erasure.take_if(|erasure| stored.iter().any(|other| other.is_extension_of(*erasure)));
        if let Some(erasure) = erasure.filter(|erasure| Some(erasure.position) > position(progress.trimmed)) {
            self.complete_trim(settings, &catalog, erasure).await?;
        }
        if position(erasure) >= Some(begun) {
            return Ok(());
        }
        if !is_voter && position(progress.applied) < Some(begun) {
            return Err(format!("pod {} to apply the log", settings.agent));
        }
        Err(snapshot_obstacle(settings, &catalog, begun, unsent_from))
    }

    fn want_successors(
        &self,
        settings: &Settings,
        catalog: &Catalog,
        applied: Erasure,
        unsent_from: Option<Position>,
    ) {
        // A snapshot would need the log from that event on.
        if unsent_from.is_some_and(|unsent| unsent < applied.position) {
            return;
        }
        let trusted: Vec<_> = catalog.trusted_of(&settings.class).collect();
        let is_retained =
            settings.retention.is_some_and(|retention| retention.awaits_snapshot(&trusted, now_ms()));
        if is_retained || !has_successors(catalog, &settings.class, applied.position) {
            let next = trusted.last().map(|newest| newest.id.position.next());
            self.want(applied.position.max(next.unwrap_or_default()));
        }
    }

    /// Repeats a prune that has failed or was put off, because an idle class takes no further snapshot.
    async fn prune_earlier(
        &self,
        settings: &Settings,
        mut catalog: Arc<Catalog>,
        begun: Position,
    ) -> Result<Arc<Catalog>, Error> {
        // The agent that stores a snapshot prunes by itself, and only one needs to read the new ones back.
        if !self.0.rounds.lock().may_request(Instant::now()) || self.is_busy() {
            return Ok(catalog);
        }
        for class in
            settings.classes.iter().filter(|class| !settings.has_bucket() || **class == settings.class)
        {
            let garbage = self.garbage(settings, &catalog, class);
            if catalog.files_before(begun).any(|name| garbage.contains(name)) {
                self.prune(&catalog, class).await?;
                catalog = self.refresh().await?;
            }
        }
        Ok(catalog)
    }

    /// Checks the log's start and the store's files, once every snapshot follows `erasure`.
    async fn complete_trim(
        &self,
        settings: &Settings,
        catalog: &Catalog,
        erasure: Erasure,
    ) -> Result<(), Obstacle> {
        if self.log_start() < Some(erasure.position) {
            return Err(format!("the log to be trimmed to position {}", erasure.position));
        }
        // Without the log after them, the snapshots of a removed class are of no use.
        let orphans = catalog.orphans_before(erasure.position, &settings.classes);
        for name in &orphans {
            let deleted = async { self.store()?.delete(name).await };
            deleted.await.map_err(|error| format!("the deletion of {name} ({error})"))?;
        }
        if let Some(name) = catalog.files_before(erasure.position).find(|name| !orphans.contains(name)) {
            return Err(format!("the deletion of {name}"));
        }
        let predates = self.0.erasure.borrow().kept_copy_predates;
        let kept = self.kept().cloned();
        if predates.is_some() && blocking(move || Ok(kept?.clear())).await != Ok(true) {
            return Err(format!("pod {} to delete its copy of the volume", settings.agent));
        }
        self.update_erasure(|progress| {
            progress.kept_copy_predates.take_if(|note| *note <= erasure.position);
            progress.trimmed = Some(erasure);
            if !settings.stores_log {
                progress.finished = Some(erasure);
            }
        });
        Ok(())
    }
}

fn has_successors(catalog: &Catalog, class: &str, erasure: Position) -> bool {
    catalog.successors(class).first().is_some_and(|newest| position(newest.erasure) >= Some(erasure))
}

/// Why some class still has a snapshot from before the erasure at `begun`.
fn snapshot_obstacle(
    settings: &Settings,
    catalog: &Catalog,
    begun: Position,
    unsent_from: Option<Position>,
) -> Obstacle {
    if let Some(unsent) = unsent_from.filter(|unsent| *unsent < begun) {
        return format!("a subscription to send the event at position {unsent}");
    }
    match settings.classes.iter().find(|class| !has_successors(catalog, class, begun)) {
        Some(class) => format!("two new snapshots of class {class}"),
        None if settings.retention.is_some() => {
            "the earlier snapshots to be deleted after snapshots.retain".into()
        }
        None => "the earlier snapshots to be deleted".into(),
    }
}
