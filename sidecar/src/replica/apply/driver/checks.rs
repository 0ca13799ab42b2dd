//! The checks that the driver makes between entries.

use std::time::Duration;

use decree_wire::document::snapshots::Source;
use decree_wire::position::Position;

use super::Driver;
use crate::protocol::calls::span::CallSpan;
use crate::replica::checks::check::Occasion;
use crate::replica::checks::recorded::{self, RecordedHash};
use crate::replica::checks::tail::Tail;
use crate::replica::checks::{check_state, worker};
use crate::replica::diagnosis;
use crate::replica::halt::{Halt, sleep_or_stop};
use crate::replica::pipeline::Pipeline;
use crate::replica::status::progress::ApplicationHealth;

const QUEUE_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Driver<'_> {
    /// The checks that no entry triggers.
    pub(super) async fn poll(&mut self) -> Result<(), Halt> {
        self.context.check_instance()?;
        let is_healthy = self.is_healthy();
        let probing = worker::poll(self.context, &mut self.pipeline.dispatcher, is_healthy);
        self.stop.run_until_cancelled(probing).await;
        self.check_outcomes_needed()?;
        if self.pipeline.skips.has_changed() {
            self.pipeline.check_past_skips()?;
        }
        for observer in self.pipeline.all_observers() {
            observer.tick();
        }
        let position = self.pipeline.checkpointer.position();
        if self.pipeline.checks.state.poll(position)? && self.context.state.reached() {
            self.check_state(Occasion::Idle).await?;
        }
        self.publish_pacing();
        if is_healthy && self.context.state.reached() && self.takes_volume_snapshots() {
            self.pipeline.checks.state.warm();
        }
        if let Some(position) = position
            && self.context.state.reached()
        {
            self.pipeline.checks.poll(position)?;
        }
        Ok(())
    }

    pub(super) fn publish_pacing(&self) {
        if let Some(access) = &self.context.snapshots {
            access.snapshots.set_paced(self.pipeline.checks.paced(self.core.has_keys()));
        }
    }

    fn takes_volume_snapshots(&self) -> bool {
        let settings = || self.context.snapshots.as_ref()?.snapshots.settings();
        self.context.volume.is_some()
            && settings().is_some_and(|settings| settings.source() == Source::Volume {})
    }

    /// Waits until the features' queues can take more outcomes.
    pub(super) async fn wait_for_queues(&mut self) -> Result<(), Halt> {
        while self.context.queues.is_any_full() {
            // The queues of an agent that a resync has retired never drain.
            if self.context.admission.is_interrupted() {
                return Err(Halt::Handover);
            }
            self.context.check_instance()?;
            self.check_outcomes_needed()?;
            sleep_or_stop(self.stop, QUEUE_POLL_INTERVAL).await?;
        }
        Ok(())
    }

    /// Starts a rebuild if this agent must emit outcomes that it no longer has.
    fn check_outcomes_needed(&self) -> Result<(), Halt> {
        if self.context.queues.want_rebuild() {
            let why = "only a replay can produce the events that were not emitted";
            return Err(self.pipeline.dispatcher.report.invalidate_state(why));
        }
        Ok(())
    }

    fn is_healthy(&self) -> bool {
        self.context.state.status.progress().application == ApplicationHealth::Healthy
    }

    /// Hashes and publishes the state of a healthy application.
    pub(super) async fn check_state(&mut self, occasion: Occasion) -> Result<(), Halt> {
        let is_healthy = self.is_healthy();
        let Pipeline { dispatcher, checkpointer, checks, .. } = &mut *self.pipeline;
        let Some(position) = checkpointer.position() else { return Ok(()) };
        checks.settle()?;
        // Two revisions have a state at a handover's position, and may export it differently.
        if is_healthy && self.context.admission.origin() != Some(position) {
            let checking = check_state(self.context, dispatcher, checks, position, occasion);
            self.stop.run_until_cancelled(checking).await;
        }
        Ok(checks.settle()?)
    }

    /// The state with which to compare the replay that is about to begin, if this revision has recorded one.
    pub(super) async fn find_recorded_state(&mut self) -> Option<RecordedHash> {
        let context = self.context;
        let is_other_code = context.admission.is_incoming() || context.options.backtest.is_some();
        if context.state.reached() || is_other_code || self.pipeline.checks.state.path().is_none() {
            return None;
        }
        let next = context.state.status.progress().next;
        let from = next.max(context.admission.applied_from().unwrap_or_default());
        let head = self.pipeline.checkpointer.start_head()?;
        self.stop
            .run_until_cancelled(recorded::find(&*context.log, &context.config.class, from..head))
            .await?
    }

    /// Whether the core may take the entry at `position`. Those after a recorded state wait for its check.
    pub(super) fn can_append(&self, position: Position) -> bool {
        let recorded = self.pipeline.checks.recorded.as_ref();
        self.core.can_append(position) && recorded.is_none_or(|recorded| position <= recorded.position)
    }

    /// Compares the state with the recorded one, if the `next` entry waits for that.
    pub(super) async fn check_replayed_state(&mut self, next: Position) -> Result<(), Halt> {
        let Pipeline { dispatcher, checkpointer, checks, .. } = &mut *self.pipeline;
        let Some(recorded) = checks.recorded.take_if(|recorded| recorded.position < next) else {
            return Ok(());
        };
        let position = recorded.position;
        // Another digest follows from a skipped command, or is reported already.
        let digest = checkpointer.checkpoint().map(|checkpoint| checkpoint.chain.prefix());
        // An earlier pass may have started later commands.
        let last_received = dispatcher.attempts().received().map(|batch| *batch.end());
        let is_at_position = dispatcher.is_at_checkpoint() && last_received <= Some(position);
        if digest == recorded.vote.digest_prefix() && is_at_position && checks.state.compare_with(recorded) {
            let checking = check_state(self.context, dispatcher, checks, position, Occasion::Replay);
            self.stop.run_until_cancelled(checking).await;
        }
        Ok(checks.settle()?)
    }

    /// Whether the replica will halt, unless a later entry withdraws what it has found.
    pub(super) fn is_contradicted(&self) -> bool {
        self.pipeline.checks.replay.first_unaccepted().is_some() && !self.context.admission.is_chosen()
    }

    /// Ends a contradicted replay before a `command` for which it could make new calls. See [`Tail`].
    pub(super) async fn halt_before_open_calls(
        &mut self,
        command: Position,
        span: CallSpan,
    ) -> Result<(), Halt> {
        if self.tail.is_none() {
            let context = self.context;
            let head = self.pipeline.checkpointer.start_head().unwrap_or_default();
            let reading = Tail::read(&*context.log, &context.config.class, command..head);
            let tail = self.stop.run_until_cancelled(reading).await.ok_or(Halt::Stopped)?;
            self.tail = Some(tail.map_err(|error| Halt::Wait(diagnosis::unreachable(&error)))?);
        }
        if self.tail.as_ref().is_some_and(|tail| tail.stops_before(command, span)) {
            self.conclude_replay().await?;
        }
        Ok(())
    }

    /// Fails once a replay has reached its head with a contradiction.
    pub(super) async fn check_replay(&mut self) -> Result<(), Halt> {
        self.pipeline.checks.replay.start_head = self.pipeline.checkpointer.start_head();
        if !self.context.state.reached() || self.context.admission.is_chosen() {
            return Ok(());
        }
        self.conclude_replay().await
    }

    /// Fails if the replay has a contradiction, and rejects the snapshot that may have caused it.
    async fn conclude_replay(&mut self) -> Result<(), Halt> {
        let check = &mut self.pipeline.checks.replay;
        let Some(trouble) = check.conclude()? else { return Ok(()) };
        if let Some(snapshot) = &check.compacted_snapshot
            && let Some(why) = check.first_contradiction()
            && let Some(access) = &self.context.snapshots
        {
            Box::pin(access.snapshots.reject(snapshot, why)).await;
        }
        Err(Halt::Contradicted(trouble))
    }
}
