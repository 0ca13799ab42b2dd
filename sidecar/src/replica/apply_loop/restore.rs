//! Starts an empty replica from the newest usable snapshot, and handles a log that was trimmed past the replica.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::document::snapshots::Source;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;
use decree_wire::probe::Restart;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ApplyLoop;
use crate::replica::diagnosis;
use crate::replica::halt::{Halt, sleep_or_stop};
use crate::replica::resume;
use crate::replica::snapshot::SnapshotAccess;
use crate::snapshot::candidate::Candidate;
use crate::snapshot::error::{Error, blocking};
use crate::snapshot::manifest::{AppState, Lineage, Manifest};
use crate::snapshot::volume::Volume;

/// Interval between checks for a snapshot while the replica cannot continue without one.
const TRIMMED_RETRY_DELAY: Duration = Duration::from_secs(3);
/// How long a new member waits for its peers' snapshots before it considers replaying the log.
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
const SYNC_RETRY_DELAY: Duration = Duration::from_millis(250);
const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl ApplyLoop {
    /// Claims the application's volume, if the pod has one.
    pub(super) fn claim_volume(&mut self) -> Result<(), Halt> {
        let root = self.snapshots.as_ref().and_then(|access| access.volume.as_ref());
        let Some(root) = root.filter(|_| self.volume.is_none()) else { return Ok(()) };
        let owner = format!("{}/{}", self.config.engine, self.config.class);
        let claimed = Volume::claim(root, &owner, &self.config.pod);
        let volume = claimed.map_err(|error| Halt::Wait(diagnosis::volume_unusable(&error)))?;
        if !volume.is_released() && self.stands.take().is_some() {
            // The sidecar stopped between restoring the volume and releasing it.
            self.board.store.forget(None, &self.courier.attempts)?;
            self.events.outbox().restart(Position(0), None);
        }
        self.volume = Some(Arc::new(volume));
        Ok(())
    }

    /// Restores the newest usable snapshot into an empty application. Without one, prepares for a full replay.
    pub(super) async fn restore(&mut self, stop: &CancellationToken) -> Result<(), Halt> {
        let Some(access) = self.snapshots.clone() else { return Ok(()) };
        access.snapshots.restarts_from(None);
        if access.snapshots.settings().is_some() {
            let lineage = stop.run_until_cancelled(self.verify_log()).await.ok_or(Halt::Stopped)??;
            self.advance_epoch(&lineage.incarnation, &lineage.ancestors)?;
            // On a new Raft member, this waits until it knows where its log starts.
            let earliest = stop.run_until_cancelled(self.log.earliest()).await.ok_or(Halt::Stopped)?;
            earliest.map_err(|error| Halt::Wait(diagnosis::unreachable(&error)))?;
            let failure = match self.restore_newest(&access, &lineage, stop).await? {
                Ok(true) => return Ok(()),
                Ok(false) => None,
                Err(error) => Some(error),
            };
            match (resume::check_readable(&*self.log, Position(0)).await, failure) {
                (Err(Halt::Trimmed(_)), Some(error)) => {
                    return Err(Halt::Wait(diagnosis::restore_blocked(&error)));
                }
                (readable, Some(error)) => {
                    readable?;
                    tracing::warn!(%error, "cannot restore a snapshot; replaying the whole log");
                }
                (readable, None) => readable?,
            }
        }
        self.release_empty_volume().await
    }

    /// Returns whether a snapshot was restored, or why the store could not be used.
    async fn restore_newest(
        &mut self,
        access: &SnapshotAccess,
        lineage: &Lineage,
        stop: &CancellationToken,
    ) -> Result<Result<bool, Error>, Halt> {
        let asked = Instant::now();
        while !access.snapshots.is_synced() && self.log.own_end().is_none() && asked.elapsed() < SYNC_TIMEOUT
        {
            self.board.waits(Some(diagnosis::restoring(None)));
            sleep_or_stop(stop, SYNC_POLL_INTERVAL).await?;
        }
        let mut candidates =
            match stop.run_until_cancelled(access.snapshots.candidates()).await.ok_or(Halt::Stopped)? {
                Ok(candidates) => candidates,
                Err(error) => return Ok(Err(error)),
            };
        candidates.retain(|Candidate { manifest, .. }| {
            let position = &manifest.id.position;
            self.can_restore(access, manifest, lineage)
                && !self.rejected.contains(position)
                && !self.failed_checks.contains(position)
        });
        let mut failure = None;
        for (index, snapshot) in candidates.iter().enumerate() {
            let position = snapshot.manifest.id.position;
            // A snapshot that has failed its check is the last resort. It may suit another version of the application.
            if snapshot.is_rejected && self.log_continues(Position(0)).await? {
                break;
            }
            if !self.log_continues(position.next()).await? {
                continue;
            }
            self.board.waits(Some(diagnosis::restoring(Some(position))));
            match stop.run_until_cancelled(access.snapshots.stage(snapshot)).await.ok_or(Halt::Stopped)? {
                Ok(staging) => {
                    Box::pin(self.install(access, (snapshot, staging), lineage, stop)).await?;
                    self.fall_back_if_contradicted(access, snapshot, &candidates[index + 1..]).await?;
                    self.failed_checks.clear();
                    return Ok(Ok(true));
                }
                Err(error @ Error::Unavailable(_)) => return Ok(Err(error)),
                Err(error) => {
                    tracing::warn!(%error, %position, "cannot use a snapshot; trying the previous one");
                    failure.get_or_insert(error);
                }
            }
        }
        // Every snapshot has had its turn. Try them again if the log cannot be replayed either.
        self.rejected.clear();
        if !std::mem::take(&mut self.failed_checks).is_empty() {
            failure.get_or_insert(Error::failed("the newest snapshot failed its check"));
        }
        Ok(failure.map_or(Ok(false), Err))
    }

    /// Whether the log can be read from `position`. It may be trimmed past it, or have lost its end.
    async fn log_continues(&self, position: Position) -> Result<bool, Halt> {
        match resume::check_readable(&*self.log, position).await {
            Err(Halt::Trimmed(_) | Halt::Short(_)) => Ok(false),
            readable => readable.map(|()| true),
        }
    }

    /// Rejects a restored snapshot that failed its check, and rebuilds the application from one of the `others` or
    /// the log's start. Without either, the replica continues and halts at its head.
    async fn fall_back_if_contradicted(
        &mut self,
        access: &SnapshotAccess,
        snapshot: &Candidate,
        others: &[Candidate],
    ) -> Result<(), Halt> {
        let Some(what) = self.contradictions.first().map(|found| found.what.clone()) else { return Ok(()) };
        let is_marked = Box::pin(access.snapshots.reject(snapshot, &what)).await;
        // A new pod knows only the marks in the store, and would otherwise repeat this forever.
        let keeps_pod = self.config.restart != Restart::Pod && self.volume.is_none();
        let others = others.iter().filter(|other| keeps_pod || !other.is_rejected);
        let starts: Vec<_> =
            others.map(|other| other.manifest.id.position.next()).chain([Position(0)]).collect();
        for start in starts.into_iter().filter(|_| keeps_pod || is_marked) {
            if self.log_continues(start).await? {
                self.failed_checks.push(snapshot.manifest.id.position);
                self.board.invalidate_state(format!(
                    "it was restored from a snapshot that failed its check ({what})"
                ));
                return Err(Halt::Unknown);
            }
        }
        Ok(())
    }

    fn can_restore(&self, access: &SnapshotAccess, manifest: &Manifest, lineage: &Lineage) -> bool {
        let source = access.snapshots.settings().map(|settings| settings.source());
        let fits = match manifest.state {
            AppState::Commands { .. } => true,
            AppState::Http { .. } => matches!(source, Some(Source::Http { .. })),
            AppState::Volume { .. } => self.volume.as_ref().is_some_and(|volume| !volume.is_released()),
        };
        fits && lineage.includes(&manifest.id) && manifest.respects(&self.config.skips.borrow(), lineage)
    }

    /// Lets the application start on an empty volume, unless it has already started.
    pub(super) async fn release_empty_volume(&self) -> Result<(), Halt> {
        let Some(volume) = self.volume.clone().filter(|volume| !volume.is_released()) else { return Ok(()) };
        let released = blocking(move || Ok(volume.reset(None).and_then(|()| volume.release())?)).await;
        released.map_err(|error| Halt::Wait(diagnosis::volume_unusable(&error)))
    }

    /// Reports a snapshot that could not be loaded, so that the next attempt uses an older one.
    pub(super) fn reject(&mut self, access: &SnapshotAccess, position: Position, why: &str) -> Halt {
        self.rejected.push(position);
        let trouble = diagnosis::restore_failed(position, why);
        access.snapshots.report(reason::SNAPSHOT_FAILED, Some(trouble.message.clone()));
        Halt::Wait(trouble)
    }

    /// Handles a log that no longer has the next entry. Returns whether the application must be rebuilt, because
    /// a snapshot can take it further. Otherwise the replica halts for a while before it is retried.
    pub(super) async fn handle_trimmed(
        &mut self,
        trouble: Trouble,
        stop: &CancellationToken,
    ) -> Result<bool, Halt> {
        let snapshots = self.snapshots.as_ref().map(|access| access.snapshots.clone()).unwrap_or_default();
        let needs_reset =
            self.stands.is_some() || self.volume.as_ref().is_some_and(|volume| volume.is_released());
        if needs_reset
            && snapshots.settings().is_some()
            && let Some(Ok(candidates)) = stop.run_until_cancelled(snapshots.candidates()).await
            && let Some(newest) = candidates.iter().map(|snapshot| snapshot.manifest.id.position).max()
            && resume::check_readable(&*self.log, newest.next()).await.is_ok()
        {
            self.board.invalidate_state("it fell behind the start of the log and needs a snapshot".into());
            self.end_trimmed_halt();
            return Ok(true);
        }
        // A member's log is purged as soon as it reconnects, but the snapshots take longer to arrive.
        let is_local = snapshots.settings().is_some_and(|settings| settings.configured.s3.is_none());
        if is_local && self.trimmed_since.get_or_insert_with(Instant::now).elapsed() < SYNC_TIMEOUT {
            self.board.unknown(Some((diagnosis::awaiting_snapshot(), None)));
            sleep_or_stop(stop, SYNC_RETRY_DELAY).await?;
            return Ok(false);
        }
        self.trimmed = true;
        self.board.halt(trouble, false);
        stop.run_until_cancelled(snapshots.enabled()).await.ok_or(Halt::Stopped)?;
        sleep_or_stop(stop, TRIMMED_RETRY_DELAY).await?;
        Ok(false)
    }

    pub(super) fn end_trimmed_halt(&mut self) {
        if self.trimmed_since.take().is_some() && self.board.standing().lost.is_none() {
            self.board.unknown(None);
        }
        if std::mem::take(&mut self.trimmed) {
            self.board.clear_halt();
        }
    }
}
