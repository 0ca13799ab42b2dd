//! Starts an empty replica from the newest usable snapshot, and handles a log that was trimmed past the replica.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::document::snapshots::Source;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;
use decree_wire::probe::Restart;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::context::Context;
use super::halt::{Halt, sleep_or_stop};
use super::pipeline::Pipeline;
use super::ports::snapshots::SnapshotAccess;
use super::state::ReplicaState;
use super::status::publisher::Writer;
use super::status::{Halted, Halts};
use super::{diagnosis, resume};
use crate::log::Log;
use crate::snapshot::candidate::Candidate;
use crate::snapshot::error::Error;
use crate::snapshot::manifest::{AppState, Lineage, Manifest};
use crate::snapshot::volume::Volume;

mod install;
pub(super) mod start;

use install::{Fetched, Installation, Interrupted};

/// Interval between checks for a snapshot while the replica cannot continue without one.
const TRIMMED_RETRY_DELAY: Duration = Duration::from_secs(3);
/// How long a new member waits for its peers' snapshots before it considers replaying the log.
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
const SYNC_RETRY_DELAY: Duration = Duration::from_millis(250);
const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Claims the application's volume, if the pod has one.
pub(super) fn claim_volume(context: &Context, pipeline: &mut Pipeline) -> Result<Option<Arc<Volume>>, Halt> {
    let Some(SnapshotAccess { volume: Some(root), .. }) = &context.snapshots else { return Ok(None) };
    let owner = format!("{}/{}", context.config.engine, context.config.class);
    let claimed = Volume::claim(root, &owner, &context.config.pod);
    let volume = claimed.map_err(|error| Halt::Wait(diagnosis::volume_unusable(&error)))?;
    if !volume.is_released() && pipeline.checkpointer.current().is_some() {
        // The sidecar stopped between restoring the volume and releasing it.
        pipeline.start_over(false)?;
    }
    Ok(Some(Arc::new(volume)))
}

/// What earlier attempts at a restore have shown.
#[derive(Debug, Default)]
pub(super) struct Restorer {
    /// The positions of snapshots that could not be loaded.
    unloadable: Vec<Position>,
    /// The positions of snapshots that were loaded and then failed their check.
    failed_checks: Vec<Position>,
    /// Whether the replica is halted because the log was trimmed.
    is_halted: bool,
    /// Since when the log has lacked the next entry.
    trimmed_since: Option<Instant>,
}

impl Restorer {
    /// Restores the newest usable snapshot into an empty application. Without one, prepares for a full replay.
    pub(super) async fn restore(
        &mut self,
        context: &Context,
        pipeline: &mut Pipeline,
        halts: &Writer<Halts>,
        stop: &CancellationToken,
    ) -> Result<(), Halt> {
        let Some(access) = &context.snapshots else { return Ok(()) };
        if access.snapshots.settings().is_some() {
            let lineage =
                stop.run_until_cancelled(pipeline.verify_log(context)).await.ok_or(Halt::Stopped)??;
            pipeline.set_lineage(&lineage)?;
            // On a new Raft member, this waits until it knows where its log starts.
            let earliest = stop.run_until_cancelled(context.log.earliest()).await.ok_or(Halt::Stopped)?;
            earliest.map_err(|error| Halt::Wait(diagnosis::unreachable(&error)))?;
            let restored = self.restore_newest(context, pipeline, halts, access, &lineage, stop).await;
            pipeline.dispatcher.report.set_restoring(None);
            let failure = match restored? {
                Ok(true) => return Ok(()),
                Ok(false) => None,
                Err(error) => Some(error),
            };
            if let Some(origin) = context.admission.origin() {
                let blocked = failure.as_ref().map(diagnosis::restore_blocked);
                return Err(Halt::Wait(blocked.unwrap_or_else(|| diagnosis::origin_missing(origin))));
            }
            let is_incoming = context.admission.is_incoming();
            match (resume::check_readable(&*context.log, Position(0)).await, failure) {
                (readable, Some(error)) if is_incoming || matches!(readable, Err(Halt::Trimmed(_))) => {
                    return Err(Halt::Wait(diagnosis::restore_blocked(&error)));
                }
                (readable, Some(error)) => {
                    readable?;
                    tracing::warn!(%error, "cannot restore a snapshot; replaying the whole log");
                }
                (readable, None) => readable?,
            }
        }
        install::release_empty_volume(context).await
    }

    /// Returns whether a snapshot was restored, or why the store could not be used.
    async fn restore_newest(
        &mut self,
        context: &Context,
        pipeline: &mut Pipeline,
        halts: &Writer<Halts>,
        access: &SnapshotAccess,
        lineage: &Lineage,
        stop: &CancellationToken,
    ) -> Result<Result<bool, Error>, Halt> {
        let started = Instant::now();
        while !access.snapshots.is_synced()
            && context.log.own_end().is_none()
            && started.elapsed() < SYNC_TIMEOUT
        {
            halts.set_waiting(Some(diagnosis::restoring(None)));
            sleep_or_stop(stop, SYNC_POLL_INTERVAL).await?;
        }
        let mut candidates =
            match stop.run_until_cancelled(access.snapshots.candidates()).await.ok_or(Halt::Stopped)? {
                Ok(candidates) => candidates,
                Err(error) => return Ok(Err(error)),
            };
        if !context.admission.prepare_for(&candidates) {
            return Err(Halt::Wait(diagnosis::restoring(None)));
        }
        candidates.retain(|Candidate { manifest, .. }| {
            let position = &manifest.id.position;
            can_restore(context, access, manifest, lineage)
                && !self.unloadable.contains(position)
                && !self.failed_checks.contains(position)
        });
        for snapshot in &mut candidates {
            snapshot.is_rejected |= context.admission.is_last_resort(&snapshot.manifest);
        }
        candidates.sort_by_key(|snapshot| snapshot.is_rejected);
        if let Some(limit) = context.options.restore_before {
            drop_later_snapshots(context, &mut candidates, limit).await?;
        }
        let mut failure = None;
        for (index, snapshot) in candidates.iter().enumerate() {
            let position = snapshot.manifest.id.position;
            // A snapshot that has failed its check is the last resort. It may suit another version of the application.
            if snapshot.is_rejected
                && context.admission.origin().is_none()
                && log_continues(&*context.log, Position(0)).await?
            {
                break;
            }
            if !log_continues(&*context.log, position.next()).await? {
                continue;
            }
            // The operator may skip a held command as soon as this agent has reported that it lacks it.
            pipeline.skips.mark_seen();
            pipeline
                .dispatcher
                .begin_restore(position)
                .map_err(|held| Halt::Held(diagnosis::withheld(held)))?;
            if !access.snapshots.respects(&snapshot.manifest, &context.config.skips.borrow(), lineage) {
                continue;
            }
            halts.set_waiting(Some(diagnosis::restoring(Some(position))));
            let fetching = Box::pin(Fetched::fetch(context, access, snapshot));
            match stop.run_until_cancelled(fetching).await.ok_or(Halt::Stopped)? {
                Ok(fetched) => {
                    self.install(Installation {
                        context,
                        pipeline,
                        halts,
                        access,
                        snapshot,
                        fetched,
                        lineage,
                        stop,
                    })
                    .await?;
                    self.fall_back_if_contradicted(
                        context,
                        pipeline,
                        access,
                        snapshot,
                        &candidates[index + 1..],
                    )
                    .await?;
                    self.failed_checks.clear();
                    return Ok(Ok(true));
                }
                Err(error @ Error::Unavailable(_)) => return Ok(Err(error)),
                Err(Error::Failed(why)) if context.admission.is_tentative(&snapshot.manifest) => {
                    return Err(Halt::Wait(diagnosis::resync_load_failed(&why)));
                }
                Err(error) => {
                    // The catalog reports damage, but not a volume that cannot be written.
                    if let Error::Failed(why) = &error {
                        let trouble = diagnosis::restore_failed(position, why);
                        access.snapshots.report(reason::SNAPSHOT_FAILED, Some(trouble.message));
                    }
                    tracing::warn!(%error, %position, "cannot use a snapshot; trying the previous one");
                    failure.get_or_insert(error);
                }
            }
        }
        // Every snapshot has been tried. Try them again if the log cannot be replayed either.
        self.unloadable.clear();
        if !std::mem::take(&mut self.failed_checks).is_empty() {
            failure.get_or_insert(Error::failed("the newest snapshot failed its check"));
        }
        Ok(failure.map_or(Ok(false), Err))
    }

    /// Leaves the replica at the snapshot's position, with a contradiction if the snapshot failed its check. If it
    /// cannot be loaded, the next attempt uses an older one.
    async fn install(&mut self, mut installation: Installation<'_>) -> Result<(), Halt> {
        let installed = async {
            let values = installation.read_values()?;
            self.end_trimmed_halt(&installation.context.state, installation.halts);
            Box::pin(installation.load(&values)).await?;
            Ok(values)
        };
        match installed.await {
            Ok(values) => {
                self.unloadable.clear();
                Box::pin(installation.check_state(&values)).await
            }
            Err(Interrupted::Unloadable(why))
                if installation.context.admission.is_tentative(&installation.snapshot.manifest) =>
            {
                Err(Halt::Wait(diagnosis::resync_load_failed(&why)))
            }
            Err(Interrupted::Unloadable(why)) => {
                let position = installation.snapshot.manifest.id.position;
                self.unloadable.push(position);
                let trouble = diagnosis::restore_failed(position, &why);
                installation.access.snapshots.report(reason::SNAPSHOT_FAILED, Some(trouble.message.clone()));
                Err(Halt::Wait(trouble))
            }
            Err(Interrupted::Halt(halt)) => Err(halt),
        }
    }

    /// Rejects a restored snapshot that failed its check, and rebuilds the application from one of the `others` or
    /// the log's start. Without either, the replica continues and halts at its head.
    async fn fall_back_if_contradicted(
        &mut self,
        context: &Context,
        pipeline: &Pipeline,
        access: &SnapshotAccess,
        snapshot: &Candidate,
        others: &[Candidate],
    ) -> Result<(), Halt> {
        let Some(what) = pipeline.checks.replay.first_contradiction() else { return Ok(()) };
        let is_marked = Box::pin(access.snapshots.reject(snapshot, what)).await;
        // A new pod knows only the marks in the store, and would otherwise repeat this forever.
        let keeps_pod = context.config.restart != Restart::Pod && context.volume.is_none();
        let others = others.iter().filter(|other| keeps_pod || !other.is_rejected);
        let starts: Vec<_> = others
            .map(|other| other.manifest.id.position.next())
            .chain(context.admission.origin().is_none().then_some(Position(0)))
            .collect();
        if !keeps_pod && !is_marked {
            return Ok(());
        }
        for start in starts {
            if log_continues(&*context.log, start).await? {
                self.failed_checks.push(snapshot.manifest.id.position);
                let why = format!("it was restored from a snapshot that failed its check ({what})");
                return Err(pipeline.dispatcher.report.invalidate_state(why));
            }
        }
        Ok(())
    }

    /// Handles a log that no longer has the next entry. Returns whether the application must be rebuilt, because
    /// a snapshot can take it further. Otherwise the replica halts for a while before it is retried.
    pub(super) async fn handle_trimmed(
        &mut self,
        context: &Context,
        pipeline: &Pipeline,
        halts: &Writer<Halts>,
        trouble: Trouble,
        stop: &CancellationToken,
    ) -> Result<bool, Halt> {
        let access = context.snapshots.as_ref();
        let snapshots = access.map(|access| access.snapshots.clone()).unwrap_or_default();
        if (pipeline.checkpointer.current().is_some() || context.is_volume_released())
            && snapshots.settings().is_some()
            && let Some(Ok(candidates)) = stop.run_until_cancelled(snapshots.candidates()).await
            && let Some(newest) = candidates.iter().map(|snapshot| snapshot.manifest.id.position).max()
            && resume::check_readable(&*context.log, newest.next()).await.is_ok()
        {
            pipeline
                .dispatcher
                .report
                .invalidate_state("it fell behind the start of the log and needs a snapshot");
            self.end_trimmed_halt(&context.state, halts);
            return Ok(true);
        }
        // A member's log is purged as soon as it reconnects, but the snapshots take longer to arrive.
        let is_local = snapshots.settings().is_some_and(|settings| !settings.has_bucket());
        if is_local && self.trimmed_since.get_or_insert_with(Instant::now).elapsed() < SYNC_TIMEOUT {
            halts.update(|halts| halts.set_unknown(diagnosis::awaiting_snapshot(), None));
            sleep_or_stop(stop, SYNC_RETRY_DELAY).await?;
            return Ok(false);
        }
        self.is_halted = true;
        halts.set_halted(Some(Halted::Local(trouble)));
        stop.run_until_cancelled(snapshots.enabled()).await.ok_or(Halt::Stopped)?;
        sleep_or_stop(stop, TRIMMED_RETRY_DELAY).await?;
        Ok(false)
    }

    pub(super) fn end_trimmed_halt(&mut self, state: &ReplicaState, halts: &Writer<Halts>) {
        if self.trimmed_since.take().is_some() && state.recorded().lost.is_none() {
            halts.update(|halts| halts.unknown = None);
        }
        if std::mem::take(&mut self.is_halted) {
            halts.set_halted(None);
        }
    }
}

/// Drops the snapshots from `limit` on, except the oldest if the replica cannot start without one.
async fn drop_later_snapshots(
    context: &Context,
    candidates: &mut Vec<Candidate>,
    limit: Position,
) -> Result<(), Halt> {
    let can_replay_all =
        context.admission.origin().is_none() && log_continues(&*context.log, Position(0)).await?;
    let position = |snapshot: &Candidate| snapshot.manifest.id.position;
    let oldest = candidates.iter().filter(|snapshot| !snapshot.is_rejected).map(position).min();
    candidates.retain(|snapshot| {
        let is_needed = !can_replay_all && oldest.is_none_or(|oldest| position(snapshot) == oldest);
        position(snapshot) < limit || is_needed
    });
    Ok(())
}

/// Whether the log can be read from `position`. It may be trimmed past it, or have lost its end.
async fn log_continues(log: &dyn Log, position: Position) -> Result<bool, Halt> {
    match resume::check_readable(log, position).await {
        Err(Halt::Trimmed(_) | Halt::LogShortened(_)) => Ok(false),
        readable => readable.map(|()| true),
    }
}

fn can_restore(context: &Context, access: &SnapshotAccess, manifest: &Manifest, lineage: &Lineage) -> bool {
    let source = access.snapshots.settings().map(|settings| settings.source());
    let fits = match manifest.state {
        AppState::Commands { .. } => true,
        AppState::Http { .. } => matches!(source, Some(Source::Http { .. })),
        AppState::Volume { .. } | AppState::Blocks(_) => {
            context.volume.is_some() && !context.is_volume_released()
        }
    };
    fits && context.admission.may_restore(manifest)
        && lineage.includes(&manifest.id)
        && access.snapshots.respects(manifest, &context.config.skips.borrow(), lineage)
}
