//! Keeps the replica's position in the log: in memory, in the journal and in the published progress.

use std::sync::Arc;

use decree_wire::position::{Incarnation, Position};
use tokio::time::Instant;

use super::config::Config;
use super::core::applied::Applied;
use super::core::current::Current;
use super::core::decision::{ActiveSettings, LogState};
use super::delivery::Dispatcher;
use super::halt::Halt;
use super::journal::Error;
use super::journal::record::Update;
use super::journal::resolve::resolution;
use super::resume::{self, ResumePoint};
use super::schema::{ApplyResult, Attempts, Checkpoint, DigestMismatch, ReplayTarget};
use super::state::ReplicaState;
use super::status::publisher::Writer;
use super::status::replay_rate::ReplayEstimator;
use super::status::resolution::Resolution;
use super::status::waiters::Watermarks;
use super::status::{CatchUp, Digests, StartHead};
use super::values::Values;
use crate::app::instance::InstanceId;
use crate::protocol::revisions::StoredRevisions;
use crate::protocol::subscriptions::ledger::Ledger;
use crate::snapshot::manifest::Lineage;

/// The only writer of the checkpoint and the replay target.
#[derive(Debug)]
pub(super) struct Checkpointer {
    state: Arc<ReplicaState>,
    status: Writer<CatchUp>,
    /// `None` until the log's first settings are found or a snapshot is restored.
    current: Option<Current>,
    /// The position and digest from before a rebuild. Cleared once the replay has passed that position.
    replay_target: Option<ReplayTarget>,
    /// The revisions as the journal has them.
    revisions: Option<StoredRevisions>,
}

impl Checkpointer {
    /// Publishes where the previous sidecar process stopped. `is_same_instance` tells that its application still runs.
    pub(super) fn resume(
        state: Arc<ReplicaState>,
        status: Writer<CatchUp>,
        current: Option<Current>,
        replay_target: Option<ReplayTarget>,
        revisions: Option<StoredRevisions>,
        is_same_instance: impl FnOnce() -> bool,
    ) -> Self {
        let checkpoint = current.as_ref().map(|current| &current.checkpoint);
        let position = checkpoint.and_then(Checkpoint::position);
        let replay_target = replay_target.filter(|target| position < Some(target.last.position));
        let reached = checkpoint.is_some_and(|checkpoint| checkpoint.reached && is_same_instance());
        status.update(|status| {
            status.incarnation = replay_target.as_ref().map(|target| target.incarnation.clone());
            status.earlier_position = replay_target.as_ref().map(|target| target.last.position);
            status.head = if reached { StartHead::ReachedBefore } else { StartHead::Unknown };
            let rebuilding = checkpoint.filter(|checkpoint| checkpoint.rebuilding);
            status.rebuild =
                rebuilding.map(|checkpoint| ReplayEstimator::new(checkpoint.next(), Instant::now()));
        });
        let checkpointer = Self { state, status, current, replay_target, revisions };
        checkpointer.publish_checkpoint();
        checkpointer
    }

    pub(super) fn current(&self) -> Option<&Current> {
        self.current.as_ref()
    }

    pub(super) fn checkpoint(&self) -> Option<&Checkpoint> {
        self.current().map(|current| &current.checkpoint)
    }

    pub(super) fn position(&self) -> Option<Position> {
        self.checkpoint()?.position()
    }

    pub(super) fn replay_target(&self) -> Option<&ReplayTarget> {
        self.replay_target.as_ref()
    }

    pub(super) fn revisions(&self) -> Option<&StoredRevisions> {
        self.revisions.as_ref()
    }

    /// Writes the revisions to the journal, if they have changed.
    pub(super) fn save_revisions(&mut self, current: StoredRevisions) -> Result<(), Error> {
        if self.revisions() != Some(&current) {
            self.state.journal.save_revisions(&current)?;
            self.revisions = Some(current);
        }
        Ok(())
    }

    /// The log being applied, or the one applied before the rebuild.
    pub(super) fn incarnation(&self) -> Option<&Incarnation> {
        let checkpointed = self.checkpoint().map(|checkpoint| &checkpoint.incarnation);
        checkpointed.or(self.replay_target().map(|target| &target.incarnation))
    }

    pub(super) fn resume_point(&self) -> Option<(&Incarnation, ResumePoint<'_>)> {
        match (self.checkpoint(), self.replay_target()) {
            (Some(Checkpoint { incarnation, last: Some(last), .. }), _) => {
                Some((incarnation, ResumePoint::After(last)))
            }
            (_, Some(ReplayTarget { incarnation, last, .. })) => {
                Some((incarnation, ResumePoint::Replay(last)))
            }
            (Some(Checkpoint { incarnation, last: None, .. }), None) => {
                Some((incarnation, ResumePoint::Start))
            }
            (None, None) => None,
        }
    }

    /// Creates a checkpoint before the first entry.
    pub(super) fn start(
        &mut self,
        incarnation: Incarnation,
        settings: Arc<ActiveSettings>,
    ) -> Result<&Current, Error> {
        let checkpoint =
            Checkpoint { rebuilding: self.replay_target.is_some(), ..Checkpoint::new(incarnation) };
        self.state.journal.save_start(&checkpoint, &settings.log)?;
        Ok(self.current.insert(Current {
            checkpoint,
            settings,
            totals: Arc::default(),
            schedules: Arc::default(),
            subscriptions: Ledger::default(),
        }))
    }

    /// Records a restored snapshot's values as the replica's own.
    pub(super) fn adopt(
        &mut self,
        values: &Values,
        config: &Config,
        lineage: &Lineage,
        attempts: &Attempts,
    ) -> Result<&Current, Error> {
        let LogState { log_time, floor, call_entries, settings, totals, schedules, subscriptions } =
            values.log_state(&config.class);
        let mut checkpoint = Checkpoint {
            last: Some(values.last),
            log_time,
            chain: values.chain.clone(),
            floor,
            call_entries,
            swept: floor,
            kept: values.kept,
            erasure: values.erasure,
            instance: self.state.recorded().life,
            rebuilding: self.replay_target.is_some(),
            ..Checkpoint::new(lineage.incarnation.clone())
        };
        if self.replay_target().is_some_and(|target| target.last.position <= values.last.position) {
            self.clear_replay_target()?;
        }
        self.state.journal.finish_restore(&mut checkpoint, values, attempts)?;
        Ok(self.current.insert(Current { checkpoint, settings, totals, schedules, subscriptions }))
    }

    /// Makes the current position the target of the next replay, unless an earlier instance got further.
    pub(super) fn target_current_position(&mut self) {
        let Some(Checkpoint { incarnation, last: Some(last), chain, .. }) = self.checkpoint() else { return };
        if self.replay_target().is_none_or(|target| target.last.position < last.position) {
            self.replay_target =
                Some(ReplayTarget { incarnation: incarnation.clone(), last: *last, hash: chain.hash });
        }
    }

    /// Discards the checkpoint, and also the replay target unless `keeps_target`.
    pub(super) fn discard(&mut self, keeps_target: bool, attempts: &Attempts) -> Result<(), Error> {
        if !keeps_target {
            self.replay_target = None;
        }
        self.current = None;
        self.state.journal.reset(self.replay_target(), attempts)
    }

    fn clear_replay_target(&mut self) -> Result<(), Error> {
        self.replay_target = None;
        self.state.journal.save_replay_target(None)
    }

    /// Whether the application has received the command at a position that the checkpoint has passed.
    pub(super) fn was_applied(&self, position: Position) -> Result<bool, Error> {
        Ok(match self.state.journal.result(position)? {
            Some(result) => matches!(result, ApplyResult::Applied(_)),
            // Skip records never expire, so a position that is still in the window was applied.
            None => self.state.journal.is_in_window(position)?,
        })
    }

    /// Drops the replay target if the previous instance applied the skipped command, because the digests must differ.
    pub(super) fn skip(&mut self, position: Position) -> Result<(), Error> {
        if self.replay_target.is_some() && self.state.journal.result(position)? != Some(ApplyResult::Skipped)
        {
            self.clear_replay_target()?;
        }
        Ok(())
    }

    /// Writes the leading entries in one atomic batch, with the dispatcher's instance and attempts. Returns how many,
    /// and whether the replay reached its target with another digest.
    pub(super) fn record(
        &mut self,
        entries: &[Applied],
        dispatcher: &Dispatcher,
        history_from: Option<Position>,
    ) -> Result<(usize, Option<DigestMismatch>), Error> {
        let Some(Current { checkpoint, settings, totals, schedules, subscriptions }) = &mut self.current
        else {
            return Err(Error { attempt: "write", detail: "there is no checkpoint".into() });
        };
        if let Some(instance) = dispatcher.connected()
            && !dispatcher.is_overlapping()
            && entries.iter().any(|applied| matches!(applied.result, Some(ApplyResult::Applied(_))))
        {
            dispatcher.report.set_instance(Some(instance));
            if checkpoint.instance.as_ref() != Some(instance) {
                checkpoint.instance = Some(instance.clone());
            }
        }
        let differs = |target: &ReplayTarget| {
            let applied = entries.iter().find(|applied| applied.entry.position() == target.last.position)?;
            (applied.chain.hash != target.hash).then_some(DigestMismatch { position: target.last.position })
        };
        let mismatch = self.replay_target.as_ref().and_then(differs);
        let update = Update {
            attempts: dispatcher.failures.has_cleared_attempts().then_some(dispatcher.attempts()),
            mismatch,
            history_from,
            start_head: self.status.lock().start_head(),
            keeps_intent: dispatcher.has_unrecorded_deliveries(),
        };
        let count = self.state.journal.record(entries, &update, checkpoint)?;
        for Applied { entry, .. } in &entries[..count] {
            if let Some(new) = &entry.new_settings {
                *settings = Arc::clone(new);
            }
            if let Some(new) = &entry.totals {
                *totals = Arc::clone(new);
            }
            if let Some(new) = &entry.schedules {
                *schedules = Arc::clone(new);
            }
            if let Some(new) = &entry.subscriptions {
                subscriptions.clone_from(new);
            }
        }
        let passed = self.replay_target.take_if(|target| Some(target.last.position) <= checkpoint.position());
        let mismatch = if passed.is_some() { mismatch } else { None };
        Ok((count, mismatch))
    }

    /// Publishes the entries that were recorded last, and wakes their waiters.
    pub(super) fn publish(&self, entries: Vec<Applied>) -> Result<(), Error> {
        let mut counts = self.status.lock().counts;
        let mut resolved = Vec::with_capacity(entries.len());
        for Applied { entry, result, .. } in entries {
            match &result {
                Some(ApplyResult::Applied(outcome)) => {
                    counts.applied += 1;
                    counts.rejected += u64::from(outcome.status >= 400);
                }
                Some(ApplyResult::Duplicate(_)) => counts.duplicates += 1,
                Some(ApplyResult::Reused(_)) => counts.reused += 1,
                Some(ApplyResult::Void(_) | ApplyResult::Skipped) => counts.void += 1,
                None => counts.control += 1,
            }
            // Resolve even without waiters, since one may register before the result is published below.
            if let Some(result) = result {
                let position = entry.position();
                resolved.push((position, resolution(position, result, |of| self.state.journal.result(of))?));
            }
        }
        self.status.lock().counts = counts;
        self.advance(None, resolved, true);
        Ok(())
    }

    /// Records the instance before any command has: for deliveries side by side, or for an origin.
    pub(super) fn set_instance(&mut self, instance: InstanceId) -> Result<(), Error> {
        let Some(Current { checkpoint, .. }) = &mut self.current else { return Ok(()) };
        checkpoint.instance = Some(instance);
        self.state.journal.save_checkpoint(checkpoint)
    }

    /// Wakes the waiters for an entry beyond the checkpoint. The journal must have its outcome.
    pub(super) fn publish_early(&self, position: Position, result: ApplyResult) -> Result<(), Error> {
        let resolved = resolution(position, result, |of| self.state.journal.result(of))?;
        self.state.status.waiters.resolve_early(position, resolved, None);
        Ok(())
    }

    /// Publishes a checkpoint at which the replica starts, without its digest.
    pub(super) fn publish_checkpoint(&self) {
        self.advance(None, Vec::new(), false);
    }

    /// Publishes the checkpoint, and wakes the waiters with `resolved`. The log has no entry between it and `next`.
    fn advance(&self, next: Option<Position>, resolved: Vec<(Position, Resolution)>, with_digest: bool) {
        let Some(Current { checkpoint, settings, .. }) = self.current() else { return };
        let Checkpoint { incarnation, chain, kept, floor, .. } = checkpoint;
        let position = checkpoint.position();
        let next = next.unwrap_or(checkpoint.next());
        self.state.status.waiters.advance(Watermarks { next, kept: kept.from, floor: *floor }, resolved);
        let mut status = self.status.lock();
        if status.incarnation.as_ref() != Some(incarnation) {
            status.incarnation = Some(incarnation.clone());
        }
        status.position = position;
        status.next = next;
        let digest_at = if with_digest && settings.class.has_digest() { position } else { None };
        status.digests = digest_at.map(|at| Digests {
            generation: settings.class.digest_generation,
            current: chain.at(at),
            compared: chain.compared.clone(),
        });
        let replay = status.take_finished_replay();
        drop(status);
        if let Some((entries, took)) = replay {
            tracing::info!(entries, ?took, "replayed the log");
        }
        self.state.status.notify();
    }

    pub(super) fn set_first_position(&self, first: Position) {
        self.status.update(|status| status.set_first_position(first));
    }

    pub(super) fn set_start_head(&self, head: Position) {
        self.status.update(|status| status.set_start_head(head));
    }

    /// Publishes that the replica counts as having reached its head, although blocked keys keep the checkpoint before it.
    pub(super) fn reach_head_around_blocked_keys(&self) {
        self.status.update(|status| status.lacks_only_blocked_keys = true);
    }

    pub(super) fn start_head(&self) -> Option<Position> {
        self.status.lock().start_head()
    }

    /// Records the log time of the entry about to be processed.
    pub(super) fn set_log_time(&self, log_time: i64) {
        self.status.lock().log_time = Some(log_time);
    }

    /// Publishes that the log is replayed from its start into a new, empty instance.
    pub(super) fn start_rebuild(&self, why: &str) {
        let target = self.replay_target().map(|target| target.last.position);
        tracing::warn!(why, remembered = ?target, "rebuilding the application");
        self.state.status.waiters.advance(Watermarks::default(), Vec::new());
        self.status.update(|status| status.start_rebuild(target));
    }

    /// Marks the replay as finished because it can get no further.
    pub(super) fn end_rebuild(&self) {
        self.status.update(|status| status.rebuild = None);
    }

    /// Publishes that the log has no entry between the checkpoint and `next`.
    pub(super) fn read_up_to(&mut self, next: Position) -> Result<(), Error> {
        self.advance(Some(next), Vec::new(), true);
        let Some(Current { checkpoint, .. }) = &mut self.current else { return Ok(()) };
        if !checkpoint.reached && self.state.reached() {
            checkpoint.reached = true;
            checkpoint.rebuilding = false;
            self.state.journal.save_checkpoint(checkpoint)?;
        }
        Ok(())
    }

    /// Moves to the log's current epoch, if the log has entered a new one that contains every applied entry.
    pub(super) fn advance_epoch(
        &mut self,
        lineage: &Lineage,
        dispatcher: &mut Dispatcher,
    ) -> Result<(), Halt> {
        let Lineage { incarnation, ancestors } = lineage;
        let journal = &self.state.journal;
        if let Some(epoch) = ancestors.iter().find(|epoch| self.incarnation() == Some(&epoch.incarnation)) {
            // The application may have processed a command that the log has since lost.
            let in_doubt = self.state.recorded().begun.map(|pending| pending.position);
            let received = in_doubt.max(dispatcher.attempts().received().map(|batch| *batch.end()));
            if let Some(lost) =
                received.max(journal.last_early()).filter(|received| epoch.fork < Some(*received))
            {
                return Err(resume::lost_entries(lost, epoch));
            }
            // Do this first: the fork is not detected again once the new epoch is recorded.
            dispatcher.failures.forget_after(epoch.fork);
            journal.save_attempts(dispatcher.attempts())?;
            // An earlier instance or an interrupted commit may have left rows beyond the checkpoint.
            journal.truncate_after(epoch.fork)?;
        }
        if let Some(target) = self.replay_target.as_mut().filter(|target| target.incarnation != *incarnation)
        {
            let epoch = ancestors.iter().find(|epoch| epoch.incarnation == target.incarnation);
            let fork = epoch.and_then(|epoch| epoch.fork);
            if fork.is_some_and(|fork| target.last.position <= fork) {
                target.incarnation = incarnation.clone();
            } else {
                journal.truncate_after(fork)?;
                self.replay_target = None;
            }
            journal.save_replay_target(self.replay_target.as_ref())?;
        }
        if let Some(Current { checkpoint, .. }) = &mut self.current
            && checkpoint.incarnation != *incarnation
        {
            tracing::warn!(before = %checkpoint.incarnation, now = %incarnation, "the log continues in a new epoch");
            checkpoint.incarnation = incarnation.clone();
            journal.save_checkpoint(checkpoint)?;
            self.publish_checkpoint();
        }
        Ok(())
    }
}
