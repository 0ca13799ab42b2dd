//! Takes part in a snapshot round: votes, and captures the replica and its application if this agent has won.
//!
//! From protocol level 21, commands wait only for the copy. A background job then hashes it, compresses it and votes.

use std::time::Duration;

use decree_wire::document::snapshots::Source;
use decree_wire::position::Position;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::checks::check::{self, Check, Checked, Occasion};
use super::checks::worker::{has_open_calls, wait_for_handlers};
use super::checks::{Checks, read_state};
use super::context::Context;
use super::core::current::Current;
use super::delivery::Dispatcher;
use super::journal;
use super::pipeline::{Pipeline, SkipWatch};
use super::ports::host::Extent;
use super::ports::snapshots::SnapshotAccess;
use super::schema::{Checkpoint, LastEntry};
use super::values::Values;
use crate::app::instance::verdict::Observation;
use crate::protocol::pacing::Activity;
use crate::protocol::snapshot_key::SnapshotKey;
use crate::protocol::vote::Vote;
use crate::snapshot::capture::CapturedState;
use crate::snapshot::deferred_writer::DeferredWriter;
use crate::snapshot::error::Error;
use crate::snapshot::ignored::Ignored;
use crate::snapshot::kept::Frozen;
use crate::snapshot::manifest::SnapshotId;
use crate::snapshot::observe::Task;
use crate::snapshot::part::PartWriter;
use crate::snapshot::staging::Staging;
use crate::util::space::Cache;

pub(crate) mod class_start;
mod draft;
pub(crate) mod export;
mod pending_events;
mod server_errors;

use draft::{Draft, DraftState};
use export::ReplicaExport;
use server_errors::ServerErrors;

const LACKS_WRITE: &str = "the application lacks an acknowledged write; see WriteMissing";

/// A round or a handover at the entry `last`.
pub(super) struct Round<'a> {
    context: &'a Context,
    access: &'a SnapshotAccess,
    current: &'a Current,
    skips: &'a SkipWatch,
    dispatcher: &'a mut Dispatcher,
    checks: &'a mut Checks,
    pub(super) last: LastEntry,
}

impl<'a> Round<'a> {
    /// Returns `None` without snapshots, and before the first entry.
    pub(super) fn at_checkpoint(context: &'a Context, pipeline: &'a mut Pipeline) -> Option<Self> {
        let current = pipeline.checkpointer.current()?;
        Some(Self {
            context,
            access: context.snapshots.as_ref()?,
            current,
            skips: &pipeline.skips,
            dispatcher: &mut pipeline.dispatcher,
            checks: &mut pipeline.checks,
            last: current.checkpoint.last?,
        })
    }

    /// Votes or captures, unless the application may be past the checkpoint. Commands have already `waited` for the
    /// round's quiet point.
    pub(super) async fn take_part(
        mut self,
        task: Task,
        waited: Duration,
        stop: &CancellationToken,
    ) -> Result<(), journal::Error> {
        // Commands that overtook the round may have been in flight when the previous pass ended.
        let last_received = self.dispatcher.attempts().received().map(|batch| *batch.end());
        if !self.dispatcher.is_at_checkpoint() || last_received > Some(self.last.position) {
            return Ok(());
        }
        // To the other agents, this is like a slow delivery.
        self.dispatcher.report.set_delivering(Some(Instant::now()));
        let result = stop.run_until_cancelled(self.run(task, waited)).await;
        self.dispatcher.report.set_delivering(None);
        result.unwrap_or(Ok(()))
    }

    /// Stores a handover's snapshot, whose `key` has the round's position. The state must still match any `vote`.
    pub(super) async fn save(
        &mut self,
        key: SnapshotKey,
        vote: Option<&Vote>,
        extent: Extent,
    ) -> Result<(), Error> {
        self.dispatcher.report.set_working(true);
        self.access.snapshots.reclaim_kept_copy();
        self.checks.state.cancel_pin();
        self.checks.drain().await?;
        let (draft, check) = Box::pin(self.capture(key.origin_of, Occasion::Snapshot, extent)).await?;
        let checked = self.checks.finish_now(check).await;
        if extent == Extent::Changes {
            // The new pod is about to serve alone, so an idle check would bring the long pause back.
            self.checks.state.postpone_for(self.access.snapshots.kept()?.bytes());
        }
        let own_vote = check::vote(self.digest(), &self.context.options.agent, checked.as_ref());
        let capture = draft.complete(own_vote, checked.as_ref(), vote.is_some_and(Vote::lacks_route))?;
        self.dispatcher.report.set_working(false);
        if vote.is_some_and(|vote| capture.vote != *vote) {
            return Err(Error::failed("the application's state changed after the vote"));
        }
        self.access.snapshots.store_confirmed(capture).await
    }

    async fn run(&mut self, task: Task, waited: Duration) -> Result<(), journal::Error> {
        let snapshots = self.access.snapshots.clone();
        let round = self.last.position;
        let is_late = self.checks.state.finishes_late(Occasion::Round);
        let hashing = is_late.then(|| snapshots.begin_hashing(Some(round)));
        self.checks.state.cancel_pin();
        self.checks.drain().await?;
        let started = Instant::now();
        let (won, check) = match task {
            Task::Vote => {
                snapshots.reclaim_kept_copy();
                (None, self.read_state(Occasion::Round, None).await)
            }
            Task::Capture(sender) => {
                self.dispatcher.report.set_working(true);
                let captured = Box::pin(self.capture(None, Occasion::Round, Extent::Whole)).await;
                self.dispatcher.report.set_working(false);
                match captured {
                    Ok((draft, check)) => {
                        snapshots.set_pause(round, started.elapsed());
                        (Some((draft, sender)), check)
                    }
                    Err(error) => {
                        // The receiver is gone if the sidecar is stopping.
                        let _ = sender.send(Err(error));
                        return Ok(());
                    }
                }
            }
        };
        let activity = won.is_some().then_some(Activity::Snapshot);
        let digest = self.digest();
        let agent = self.context.options.agent.clone();
        let conclude = move |checked: Option<&Checked>| {
            let _hashing = hashing;
            let vote = check::vote(digest, &agent, checked);
            let Some((draft, sender)) = won else { return snapshots.vote(round, vote) };
            let captured = draft.complete(vote.clone(), checked, false);
            if captured.is_ok() {
                snapshots.vote(round, vote);
            }
            let _ = sender.send(captured);
        };
        if is_late {
            self.checks.finish_late(check, waited + started.elapsed(), activity, conclude).await;
        } else {
            conclude(self.checks.finish_now(check).await.as_ref());
        }
        self.checks.settle()
    }

    /// This replica's vote in a handover.
    pub(super) async fn vote(&mut self, extent: Extent) -> Vote {
        if self.server_errors().is_err() {
            // The digest may equal the other agents', but this vote agrees with none, so that one of them is elected.
            return Vote::with_failed_check(&self.digest(), "", &self.context.options.agent, LACKS_WRITE);
        }
        if extent == Extent::Changes {
            return Vote(self.digest());
        }
        self.access.snapshots.reclaim_kept_copy();
        if self.context.admission.is_chosen() {
            // A resync keeps this state whatever an earlier comparison finds, so the class need not stay paused for one.
            self.checks.state.cancel();
        }
        self.checks.state.cancel_pin();
        let check = self.read_state(Occasion::Snapshot, None).await;
        let checked = self.checks.finish_now(check).await;
        check::vote(self.digest(), &self.context.options.agent, checked.as_ref())
    }

    /// The server errors that may yet turn out to be missing writes. Fails if one has, unless a resync keeps this state.
    fn server_errors(&self) -> Result<ServerErrors, Error> {
        if self.context.admission.is_chosen() {
            return Ok(ServerErrors::default());
        }
        let history = self.context.state.history.read();
        if !history.missing.is_empty() {
            return Err(Error::failed(LACKS_WRITE));
        }
        Ok(ServerErrors {
            agent: self.context.options.agent.clone(),
            commands: history.unsettled.all(),
            unrecorded: history.unsettled.last_unrecorded(),
        })
    }

    fn digest(&self) -> String {
        self.current.checkpoint.chain.at(self.last.position).hash
    }

    async fn read_state(&mut self, occasion: Occasion, frozen: Option<Frozen>) -> Option<Check> {
        read_state(self.context, self.dispatcher, self.checks, self.last.position, occasion, frozen).await
    }

    /// Does the part of a snapshot for which commands must wait.
    async fn capture(
        &mut self,
        origin_of: Option<Position>,
        occasion: Occasion,
        extent: Extent,
    ) -> Result<(Draft, Option<Check>), Error> {
        let unprocessed = || Error::failed("the replica has processed no entry");
        if self.skips.has_changed() {
            return Err(Error::failed("the skipped commands have just changed"));
        }
        let server_errors = self.server_errors()?;
        let skips = self.context.config.skips.borrow().clone();
        let lineage = self.dispatcher.lineage().cloned().ok_or_else(unprocessed)?;
        let position = self.last.position;
        let id = SnapshotId {
            class: self.context.config.class.clone(),
            log: lineage.epoch_of(position).clone(),
            position,
            origin_of,
        };
        let staging = self.access.snapshots.staging()?.create()?;
        let (state, frozen) =
            match self.access.snapshots.settings().map(|settings| settings.source()).unwrap_or_default() {
                Source::Commands { rules } => {
                    if has_open_calls(self.context) {
                        self.wait_for_worker().await?;
                    }
                    (DraftState::Captured(CapturedState::Commands(rules)), None)
                }
                source => self.copy_state(source, &staging, &id, occasion, extent).await?,
            };
        // After the copy, so that the hash also shows a loss of state during it.
        let check = if extent == Extent::Whole { self.read_state(occasion, frozen).await } else { None };
        let context = self.context;
        let had_changed = context.state.status.read().findings.has_altered_state;
        let is_chosen = context.admission.is_chosen();
        let Current { checkpoint, settings, totals, schedules, subscriptions } = self.current;
        let Checkpoint { log_time, chain, floor, call_entries, swept, kept, erasure, .. } =
            checkpoint.clone();
        let settings = settings.log.clone();
        let totals = (**totals).clone();
        let schedules = (**schedules).clone();
        let revisions = context.admission.revisions(&lineage).map(Box::new);
        // A handover changes its revisions once the loaded snapshot's events are in the log.
        let needs_log_until = origin_of.and(revisions.as_ref()).map(|stored| stored.revisions.changed);
        let pending = pending_events::save(context, &id, revisions.as_deref(), &settings, &staging).await?;
        let export = Box::new(ReplicaExport {
            pending,
            needs_log_until,
            server_errors,
            values: Values {
                last: self.last,
                log_time,
                chain,
                floor,
                call_entries,
                kept,
                settings,
                totals,
                schedules,
                subscriptions: subscriptions.clone(),
                state_hash: None,
                pacing: self.checks.pacing.agreed,
                erasure,
            },
            journal: context.state.journal.freeze(),
            swept,
            role: context.config.role(lineage),
            log: context.log.clone(),
            queues: context.queues.clone(),
            calls: self.access.calls.clone(),
            snapshots: self.access.snapshots.clone(),
        });
        Ok((Draft { id, skips, revisions, staging, state, export, had_changed, is_chosen }, check))
    }

    async fn wait_for_worker(&mut self) -> Result<(), Error> {
        Box::pin(wait_for_handlers(self.context, self.dispatcher, Occasion::Snapshot))
            .await
            .map_err(Error::Failed)
    }

    async fn copy_state(
        &mut self,
        source: Source,
        staging: &Staging,
        id: &SnapshotId,
        occasion: Occasion,
        extent: Extent,
    ) -> Result<(DraftState, Option<Frozen>), Error> {
        self.wait_for_worker().await?;
        let state = if let Source::Http { save, .. } = source {
            // The application may serve only one connection at a time.
            self.dispatcher.disconnect().await;
            let part = PartWriter::create(staging, id.part_name("state"))?;
            let mut out =
                Box::new(DeferredWriter::new(part, self.checks.deferral_area(self.context, occasion)));
            let transfer = self.access.app.open_transfer().await.map_err(Error::Failed)?;
            let headers = transfer.save(&save, &mut out).await.map_err(Error::Failed)?;
            (DraftState::Exported(out, headers), None)
        } else {
            self.copy_volume(staging, id, occasion, extent).await?
        };
        // A restarted application or a new worker would have exported an empty state.
        self.wait_for_worker().await?;
        match matches!(self.context.state.observe(), Observation::Life(_)) && self.context.is_instance_known()
        {
            true => Ok(state),
            false => Err(Error::failed("the application restarted during the snapshot")),
        }
    }

    /// Also returns the kept copy, if there is room for it, so that the state check hashes exactly what is stored.
    async fn copy_volume(
        &mut self,
        staging: &Staging,
        id: &SnapshotId,
        occasion: Occasion,
        extent: Extent,
    ) -> Result<(DraftState, Option<Frozen>), Error> {
        let missing =
            || Error::failed("this pod was created before agents[].snapshot.volume was set; restart it");
        let root = self.context.volume.as_ref().ok_or_else(missing)?.root();
        let snapshots = &self.access.snapshots;
        let excluded = Ignored::new(&self.current.settings.class.extensions.snapshot_exclude);
        let pinning = if self.checks.state.finishes_late(occasion) { snapshots.pinning() } else { None };
        let kept = snapshots.kept()?;
        let (frozen, common) = if extent == Extent::Changes {
            kept.capture_changes(root, &excluded).await?.unzip()
        } else if occasion == Occasion::Round && snapshots.begin_ahead(id.position) {
            (snapshots.capture_ahead(id.position, root, &excluded).await?, None)
        } else {
            (kept.capture(root, &excluded, pinning, |_| false).await?, None)
        };
        let state = match &frozen {
            Some(frozen) => CapturedState::frozen(frozen.clone(), common.flatten()),
            None => CapturedState::Copied(snapshots.copy_volume(root, &excluded, id, staging).await?),
        };
        Ok((DraftState::Captured(state), frozen))
    }
}
