//! The background work of an agent: keeps the catalog current, appends its votes, and takes due snapshots.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use decree_wire::control::Control;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use decree_wire::snapshot::{SnapshotEntry, Step};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::Snapshots;
use super::capture::Capture;
use super::clock::SnapshotAge;
use super::error::{Error, blocking};
use super::publish::Published;
use super::settings::{Postponement, Settings};
use crate::log::NewEntry;
use crate::protocol::long_commands;
use crate::protocol::note::{Content, Note};
use crate::protocol::rounds::{LEASE, Unconfirmed, Usage};
use crate::protocol::vote::Vote;
use crate::util::ambient::random_id;
use crate::util::space::Space;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Interval between listings, in case the replica is not reading the entries that announce new snapshots.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
const REFRESH_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Interval between measurements of the free space, while snapshots are paced.
const SPACE_INTERVAL: Duration = Duration::from_secs(5);
/// Backoff after a failed snapshot, which lets another agent try first.
const MIN_BACKOFF: Duration = Duration::from_secs(5);
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(MIN_BACKOFF)
    .with_max_delay(Duration::from_secs(300))
    .without_max_times();
/// How long to wait for the replica to reach one of this agent's own entries.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(120);
/// How long to wait for the class's events up to a snapshot's position.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(60);

/// A replica that starts from the snapshot cannot produce earlier events, and the log before it may be deleted.
pub(super) async fn wait_for_events(capture: &Capture) -> Result<(), Error> {
    let emitted = async {
        while capture.export.has_unemitted_events() {
            sleep(POLL_INTERVAL / 4).await;
        }
    };
    timeout(EVENTS_TIMEOUT, emitted)
        .await
        .map_err(|_| Error::failed("the events before it are not emitted yet"))
}

impl Snapshots {
    /// Runs until dropped. `position` returns the replica's position while it is fit to provide a snapshot.
    /// `is_behind` tells whether it is too far behind to vote in time, and `is_disputed` whether its own vote is not enough.
    /// `overlapping_since` returns when its oldest running command with a key began.
    pub(crate) async fn run(
        &self,
        position: impl Fn() -> Option<Position>,
        is_behind: impl Fn() -> bool,
        is_disputed: impl Fn() -> bool,
        overlapping_since: impl Fn() -> Option<Instant>,
    ) {
        self.enabled().await;
        tokio::join!(
            Box::pin(self.keep_catalog()),
            self.append_votes(),
            Box::pin(self.track_log_start()),
            Box::pin(self.maintain()),
            self.announce_while(is_behind),
            Box::pin(self.announce_hashing()),
            Box::pin(self.take_when_due(position, is_disputed, overlapping_since))
        );
    }

    /// The part of [`Self::run`] for a dedicated voter, which stores snapshots but takes none. Runs until dropped.
    pub(crate) async fn keep_copies(&self) {
        self.enabled().await;
        tokio::join!(Box::pin(self.keep_catalog()), Box::pin(self.maintain()), Box::pin(self.erase(|| None)));
    }

    async fn keep_catalog(&self) {
        let mut reread_at = Instant::now();
        loop {
            self.enabled().await;
            // No new snapshot checks the stored manifests of an idle class.
            let listed = if reread_at.elapsed() >= REFRESH_INTERVAL {
                reread_at = Instant::now();
                self.reread_recent().await.is_ok()
            } else {
                self.refresh().await.is_ok()
            };
            if listed && let Err(error) = self.mark_rejections().await {
                tracing::warn!(%error, "cannot mark a rejected snapshot");
            }
            if listed && let Err(error) = self.move_local_to_s3().await {
                tracing::warn!(%error, "cannot move the snapshots from the volume to the bucket");
            }
            let is_moved = Box::pin(self.leave_previous_buckets()).await;
            let pause = if listed && is_moved { REFRESH_INTERVAL } else { REFRESH_RETRY_DELAY };
            // A replay passes many announcements in quick succession.
            let _ = tokio::join!(timeout(pause, self.0.stale.notified()), sleep(POLL_INTERVAL));
        }
    }

    async fn append_votes(&self) {
        let mut votes = self.0.vote.subscribe();
        votes.mark_changed();
        while votes.changed().await.is_ok() {
            let Some((round, Vote(hash))) = votes.borrow_and_update().clone() else { continue };
            if let Err(error) = self.append(Step::Digest { round, hash }).await {
                tracing::warn!(%error, %round, "cannot append the vote on a snapshot");
            }
        }
    }

    /// Keeps an agent that takes a snapshot from concluding that it is the only one.
    async fn announce_while(&self, is_behind: impl Fn() -> bool) {
        let mut was_behind = false;
        loop {
            self.enabled().await;
            sleep(POLL_INTERVAL).await;
            if std::mem::replace(&mut was_behind, is_behind()) && was_behind {
                self.append_note(Content::Behind {}).await;
                sleep(LEASE / 3).await;
            }
        }
    }

    /// Keeps the winner of a round waiting for this agent's vote.
    async fn announce_hashing(&self) {
        loop {
            self.0.hashing_began.notified().await;
            let mut pause = POLL_INTERVAL;
            while let Some(round) = self.hashing_round() {
                if timeout(pause, self.0.hashing_began.notified()).await.is_ok() {
                    pause = POLL_INTERVAL;
                } else if self.hashing_round() == Some(round) {
                    // An unavailable log is reported elsewhere.
                    let is_appended = self.append(Step::Working { round }).await.is_ok();
                    pause = if is_appended { LEASE / 3 } else { POLL_INTERVAL };
                }
            }
        }
    }

    pub(super) async fn append_note(&self, content: Content) {
        let Some(Settings { class, agent, .. }) = self.settings() else { return };
        let Ok(log) = self.log() else { return };
        if let Err(error) = log.append(&Note { agent, class, content }.entry()).await {
            // An unavailable log is reported elsewhere.
            tracing::info!(%error, "cannot append a note about snapshots");
        }
    }

    async fn append(&self, step: Step) -> Result<Position, Error> {
        let Settings { class, agent, .. } =
            self.settings().ok_or_else(|| Error::failed("snapshots are off"))?;
        let entry = NewEntry::Control(Control::Snapshot(SnapshotEntry { class, agent, step }));
        self.log()?.append(&entry).await.map_err(Error::failed)
    }

    async fn take_when_due(
        &self,
        position: impl Fn() -> Option<Position>,
        is_disputed: impl Fn() -> bool,
        overlapping_since: impl Fn() -> Option<Instant>,
    ) {
        let mut space = self.measure_space().await;
        let mut measured = Instant::now();
        let mut age = SnapshotAge::new();
        let mut backoff = BACKOFF.build();
        // The last round before a snapshot that has waited in vain. A replica that is briefly unfit must not wait again.
        let mut overdue_after = None;
        loop {
            self.enabled().await;
            sleep(POLL_INTERVAL).await;
            if self.paced().snapshot_ms.is_some() && measured.elapsed() >= SPACE_INTERVAL {
                space = self.measure_space().await;
                measured = Instant::now();
            }
            let mut due = || position().filter(|position| self.is_due(*position, &mut age, space));
            if due().is_none() {
                continue;
            }
            let anchor = self.0.rounds.lock().anchor;
            if overdue_after != Some(anchor) {
                let started = Instant::now();
                long_commands::wait(&overlapping_since).await;
                overdue_after = (started.elapsed() >= long_commands::MAX_WAIT).then_some(anchor);
            }
            // Do not pause the application for a snapshot that cannot be stored or is no longer due.
            if self.refresh().await.is_err() {
                sleep(REFRESH_RETRY_DELAY).await;
                continue;
            }
            let Some(after) = due() else { continue };
            let result = Box::pin(self.take(after, &position, &is_disputed)).await;
            self.0.busy.store(false, Ordering::Relaxed);
            self.0.rounds.lock().token = None;
            if let Err(error) = result {
                self.0.failures.fetch_add(1, Ordering::Relaxed);
                let message =
                    format!("Cannot take a snapshot: {error}. The log keeps growing until one succeeds.");
                self.report(reason::SNAPSHOT_FAILED, Some(message));
                sleep(backoff.next().unwrap_or(MIN_BACKOFF)).await;
            } else {
                backoff = BACKOFF.build();
            }
        }
    }

    /// A volume that cannot be measured makes no snapshot due, and lets none be postponed.
    async fn measure_space(&self) -> Space {
        let area = self.staging().cloned();
        blocking(move || Ok(area?.space()?)).await.unwrap_or(Space { free: 0, size: u64::MAX })
    }

    fn is_due(&self, position: Position, age: &mut SnapshotAge, space: Space) -> bool {
        let Some(active) = self.active() else { return false };
        let Some(catalog) = self.catalog() else { return false };
        let newest = catalog.trusted_of(&active.settings.class).next_back();
        let stored = newest.map(|newest| newest.id.position);
        let age = age.of(newest);
        let until_age = Duration::from_millis(self.paced().snapshot_ms.unwrap_or(0));
        let rounds = self.0.rounds.lock();
        if !rounds.may_request(Instant::now()) || self.is_hashing() {
            return false;
        }
        // Only the sidecar configuration says that the skip does not concern this class. A new snapshot says so itself.
        let predates_skip =
            newest.is_some_and(|newest| catalog.predates_skip(newest)) && stored >= rounds.anchor;
        if predates_skip || *self.0.wanted.lock() > stored.max(rounds.anchor) {
            return true;
        }
        if self.is_preparing() {
            return false;
        }
        let unsaved = match rounds.anchor {
            // The last snapshot is doubtful or gone. Without S3, it may also still be on its way from a peer.
            Some(anchor)
                if stored < Some(anchor) && (active.settings.has_bucket() || catalog.has_doubtful()) =>
            {
                return true;
            }
            Some(_) => rounds.unsaved,
            None => {
                Usage { commands: position.0.saturating_sub(stored.unwrap_or_default().0), ..rounds.unsaved }
            }
        };
        // A snapshot that is still on its way from a peer has only just been taken.
        let until_age = if stored < rounds.anchor && rounds.has_saved_within(until_age) {
            Duration::MAX
        } else {
            until_age
        };
        active.settings.is_due(unsaved, age, space.size, Postponement { until_age, free_bytes: space.free })
    }

    /// Asks to take the next snapshot, and takes it unless another agent asked first.
    async fn take(
        &self,
        after: Position,
        position: impl Fn() -> Option<Position>,
        is_disputed: impl Fn() -> bool,
    ) -> Result<(), Error> {
        let token = random_id().simple().to_string();
        let (request, mut elected) = oneshot::channel();
        self.0.rounds.lock().token = Some(token.clone());
        *self.0.request.lock() = Some(request);
        let start = match self.append(Step::Start { after, token }).await {
            Ok(start) => start,
            Err(error) => {
                // An unavailable log is reported elsewhere.
                tracing::info!(%error, "cannot request a snapshot");
                sleep(MIN_BACKOFF).await;
                return Ok(());
            }
        };
        let (round, capture) = loop {
            match timeout(REPLICA_TIMEOUT, &mut elected).await {
                Ok(Ok(won)) => break won,
                // A healthy replica is still applying earlier commands. Giving up would waste the pause that they wait for.
                Err(_) if position().is_some_and(|position| position < start) => {}
                Ok(Err(_)) | Err(_) => return Ok(()),
            }
        };
        self.0.busy.store(true, Ordering::Relaxed);
        let preempted = self.0.preempted.notified();
        let confirm = async {
            let log_start = self.log()?.earliest().await.ok();
            let capture = capture.await.map_err(|_| Error::failed("the replica stopped"))??;
            self.confirm_vote(&capture, is_disputed).await?;
            wait_for_events(&capture).await?;
            Ok::<_, Error>((capture, log_start))
        };
        let save = async {
            let (capture, log_start) = tokio::select! {
                biased;
                confirmed = confirm => confirmed?,
                () = preempted => return Ok(Published::Lost),
            };
            self.publish(Arc::new(capture), log_start).await
        };
        let renew_lease = async {
            loop {
                sleep(LEASE / 3).await;
                // If this fails, another agent may take a second snapshot, which is harmless.
                let _ = self.append(Step::Working { round }).await;
            }
        };
        let saved = tokio::select! {
            biased;
            saved = Box::pin(save) => saved,
            never = renew_lease => never,
        };
        let is_stored = saved == Ok(Published::Stored);
        self.end_ahead(round, is_stored);
        if let Err(error) = self.append(Step::End { round, saved: is_stored }).await {
            tracing::info!(%error, %round, "cannot announce the end of a snapshot");
        }
        if saved? == Published::Lost {
            tracing::info!(%round, "abandoned a snapshot because a newer one replaces it");
        }
        Ok(())
    }

    /// Waits for the votes of the other agents, and fails if this replica is not in the majority.
    async fn confirm_vote(
        &self,
        Capture { id, vote, .. }: &Capture,
        is_disputed: impl Fn() -> bool,
    ) -> Result<(), Error> {
        let agent = self.settings().map(|settings| settings.agent).unwrap_or_default();
        let started = Instant::now();
        let mut voted = None;
        loop {
            // Time counts from this agent's own vote, because a replica that is behind sees no others either.
            if self.0.rounds.lock().has_voted(id.position, &agent) {
                let waited = voted.get_or_insert_with(Instant::now).elapsed();
                let is_disputed = is_disputed();
                let rounds = self.0.rounds.lock();
                match rounds.confirms(id.position, &agent, vote, waited) {
                    Some(Ok(())) if is_disputed && !rounds.is_seconded(id.position, &agent, vote) => {
                        return Err(Error::failed(Unconfirmed::Disputed));
                    }
                    Some(verdict) => return verdict.map_err(Error::failed),
                    None => {}
                }
            } else if started.elapsed() > REPLICA_TIMEOUT {
                return Err(Error::failed("the replica did not reach the votes of the other agents"));
            }
            sleep(POLL_INTERVAL / 4).await;
        }
    }
}
