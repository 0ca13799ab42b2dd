//! Feeds entries to the core and performs its effects.

use std::sync::Arc;

use decree_wire::command::Command;
use decree_wire::position::Position;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, Span};

use crate::log::StoredEntry;
use crate::protocol::calls::span::CallSpan;
use crate::replica::checks::check::Occasion;
use crate::replica::checks::tail::Tail;
use crate::replica::context::Context;
use crate::replica::core::applied::Applied;
use crate::replica::core::decision::Decided;
use crate::replica::core::policy::RetryPolicy;
use crate::replica::core::run::Conditions;
use crate::replica::core::{Core, Effect, Stop};
use crate::replica::diagnosis;
use crate::replica::halt::Halt;
use crate::replica::pipeline::Pipeline;
use crate::replica::schema::ApplyResult;

mod blocked;
mod checks;
mod follow;
mod overlap;
mod reorder;
mod round_progress;
mod rounds;
mod running;

use reorder::Reorderer;
use round_progress::RoundProgress;
use running::Running;

/// Applies entries for as long as the replica follows the log without a halt.
pub(crate) struct Driver<'a> {
    context: &'a Context,
    pipeline: &'a mut Pipeline,
    core: Core,
    running: Running,
    round: RoundProgress,
    /// Read once the replay contradicts the history.
    tail: Option<Tail>,
    reorderer: Option<Box<Reorderer>>,
    /// Every entry before this position has been appended to the core.
    read_to: Position,
    /// When to check next whether only blocked keys keep the replica from its head.
    next_head_check: Instant,
    stop: &'a CancellationToken,
}

impl<'a> Driver<'a> {
    pub(crate) fn new(
        context: &'a Context,
        pipeline: &'a mut Pipeline,
        core: Core,
        stop: &'a CancellationToken,
    ) -> Self {
        let reorderer = context.options.order_file.as_deref().map(Reorderer::new).map(Box::new);
        Self {
            context,
            pipeline,
            core,
            reorderer,
            running: Running::new(stop),
            round: RoundProgress::default(),
            tail: None,
            read_to: Position(0),
            next_head_check: Instant::now(),
            stop,
        }
    }

    /// Processes entries in order. After an error, the checkpoint is at the last one that was recorded.
    ///
    /// Commands with keys may still be running afterward. See [`Self::deliver_during`] and [`Self::drain`].
    async fn apply(&mut self, entries: Vec<StoredEntry>) -> Result<(), Halt> {
        // These entries may have this agent's own late vote, which it must not pass without knowing its result.
        self.pipeline.checks.settle()?;
        self.context.admission.observe(&entries);
        self.pipeline.save_revisions(&*self.context.admission)?;
        let mut entries = entries.into_iter().peekable();
        loop {
            self.update_limit();
            while let Some(stored) = entries.next_if(|stored| self.can_append(stored.entry.position)) {
                self.append(stored)?;
            }
            self.preview_round();
            let waiting = entries.peek().map(|stored| stored.entry.position);
            if !self.running.is_empty() {
                self.advance_overlap(true).await?;
                self.update_limit();
                match waiting {
                    _ if self.running.is_empty() => {}
                    None => return Ok(()),
                    Some(next) if self.can_append(next) => {}
                    Some(_) => {
                        self.wait_for_lanes().await;
                        self.advance_overlap(true).await?;
                    }
                }
                continue;
            }
            self.core.check_limit(waiting).map_err(|stop| self.halt_for(stop))?;
            let Some(next) = self.core.peek() else {
                let Some(waiting) = waiting else { return Ok(()) };
                Box::pin(self.check_replayed_state(waiting)).await?;
                continue;
            };
            if self.stop.is_cancelled() {
                return Err(Halt::Stopped);
            }
            self.pipeline.checkpointer.set_log_time(next.append_time());
            let position = next.position();
            let class = &next.settings.class;
            let calls =
                (next.is_delivered() && class.extensions.records_calls()).then(|| CallSpan::of_class(class));
            if next.settings.log.events.is_some() || next.settings.has_subscriptions() {
                self.wait_for_queues().await?;
            }
            if let Some(span) = calls {
                self.pipeline.checks.replay.check_calls()?;
                if self.is_contradicted() {
                    Box::pin(self.halt_before_open_calls(position, span)).await?;
                }
            }
            if self.core.has_keys() {
                Box::pin(self.identify_instance()).await?;
            }
            self.step(Core::step, true);
            self.perform_effects().await?;
        }
    }

    /// Publishes that the log has no further entry before `next`.
    fn read_up_to(&mut self, next: Position) -> Result<(), Halt> {
        self.read_to = self.read_to.max(next);
        self.release_readers();
        Ok(self.pipeline.checkpointer.read_up_to(self.core.peek().map_or(self.read_to, Decided::position))?)
    }

    fn update_limit(&mut self) {
        self.core.set_limit(self.context.admission.limit());
        self.core.set_extra_commands(self.context.options.scale.extra());
    }

    async fn perform_effects(&mut self) -> Result<(), Halt> {
        while let Some(effect) = self.core.take_effect() {
            self.perform(effect).await?;
        }
        Ok(())
    }

    fn append(&mut self, stored: StoredEntry) -> Result<(), Halt> {
        let position = stored.entry.position;
        let Some(input) = self.core.identify(stored) else { return Ok(()) };
        self.read_to = self.read_to.max(position.next());
        let journaled =
            input.key().map_or(Ok(None), |key| self.context.state.journal.identity(key, position))?;
        self.core.append(input, journaled);
        Ok(())
    }

    fn step(&mut self, step: fn(&mut Core, &Conditions<'_>), may_start: bool) {
        let has_keys = self.core.has_keys();
        let overlap_from =
            if has_keys && may_start && !self.is_contradicted() { self.overlap_from() } else { None };
        let is_key_blocked = has_keys && self.is_any_key_blocked();
        let Context { config, state, .. } = self.context;
        let Pipeline { dispatcher, checkpointer, checks, .. } = &*self.pipeline;
        let is_in_doubt = state.in_doubt();
        // There are no checks during a replay. With keys, each would need a quiet point.
        let state_check_interval_ms =
            if !has_keys && state.reached() { checks.interval_under_load_ms() } else { None };
        let mut order = state.read_gate.order.lock();
        step(
            &mut self.core,
            &Conditions {
                overlap_from,
                overlap_until: order.overlap_until(),
                is_key_blocked,
                is_short_of_space: has_keys && self.context.options.buffers.is_short(),
                skips: &config.skips.borrow(),
                attempts: dispatcher.attempts(),
                is_in_doubt,
                batch_limits: dispatcher.batch_limits(),
                state_check_interval_ms,
                replay_target: checkpointer.replay_target(),
            },
        );
        order.started = self.core.furthest_started();
        drop(order);
        self.measure_drain();
    }

    async fn perform(&mut self, effect: Effect) -> Result<(), Halt> {
        match effect {
            Effect::CheckState => {
                let occasion = if self.core.follows_abort() { Occasion::Abort } else { Occasion::Interval };
                Box::pin(self.check_state(occasion)).await?;
            }
            Effect::Deliver(commands) => Box::pin(self.deliver(&commands)).await?,
            Effect::Start(commands) => self.start(commands)?,
            Effect::RecordEarly(results) => self.record_early(results)?,
            Effect::ResolveDuplicate { position, of } => {
                self.pipeline.checkpointer.publish_early(position, ApplyResult::Duplicate(of))?;
            }
            Effect::Skip(position) => {
                let end = self.context.state.status.progress().end.unwrap_or_default();
                self.pipeline.checks.peers.skip(position, end.max(self.read_to));
                self.pipeline.checkpointer.skip(position)?;
                self.pipeline.dispatcher.failures.clear_attempts(position);
            }
            Effect::Record => self.record()?,
            Effect::Emit(entries) => self.emit(entries)?,
            Effect::Capture => Box::pin(self.take_part_in_round()).await?,
            Effect::Halt(stop) => return Err(self.halt_for(stop)),
        }
        Ok(())
    }

    fn halt_for(&self, stop: Stop) -> Halt {
        match stop {
            Stop::Local(trouble) => Halt::Local(trouble),
            Stop::Shared(trouble) => Halt::Shared(trouble),
            Stop::Handover => Halt::Handover,
            Stop::ReceivedSkipped(position) => {
                self.pipeline.dispatcher.report.invalidate_state(diagnosis::has_skipped(position))
            }
        }
    }

    async fn deliver(&mut self, commands: &[Arc<Decided>]) -> Result<(), Halt> {
        for observer in self.pipeline.all_observers() {
            observer.delivering();
        }
        let dispatcher = &mut self.pipeline.dispatcher;
        let batch: Vec<_> = commands.iter().filter_map(|entry| entry.delivery()).collect();
        let first = &batch[0];
        let class = &commands[0].settings.class;
        let policy = RetryPolicy::of(first.command, class);
        let was_received =
            dispatcher.attempts().received().is_some_and(|range| range.contains(&first.place.position));
        let redelivered = dispatcher.attempts().tally.redelivered;
        dispatcher.report.set_delivering(Some(Instant::now()));
        let outcomes = if batch.len() == 1 {
            let delivering = dispatcher.deliver(first, policy, commands[0].recording(), self.stop);
            delivering.instrument(log_span(first.command)).await.map(|outcome| vec![outcome])
        } else {
            dispatcher.deliver_batch(&batch, policy, self.stop).await
        };
        dispatcher.report.set_delivering(None);
        self.core.responded(outcomes?, was_received || dispatcher.attempts().tally.redelivered > redelivered);
        Ok(())
    }

    fn record(&mut self) -> Result<(), Halt> {
        let Pipeline { dispatcher, checkpointer, checks, .. } = &mut *self.pipeline;
        // The next snapshot needs to know what was delivered from there on, even beyond the window.
        let history_from =
            self.context.snapshots.as_ref().and_then(|access| access.snapshots.history_needed_from());
        let (count, mismatch) = checkpointer.record(self.core.unrecorded(), dispatcher, history_from)?;
        if let Some(mismatch) = mismatch {
            checks.replay.report_mismatch(mismatch);
        }
        self.core.recorded(count);
        Ok(())
    }

    fn emit(&mut self, entries: Vec<Applied>) -> Result<(), Halt> {
        let Pipeline { dispatcher, checkpointer, checks, observers, .. } = &mut *self.pipeline;
        // Observers go first. A client that has its response may ask them about it.
        let head = checkpointer.start_head();
        for applied in &entries {
            let is_live = head.is_some_and(|head| applied.entry.position() >= head);
            if is_live {
                checks.replay.note_server_error(applied);
            }
            for observer in observers.with(checks) {
                observer.applied(applied, is_live)?;
            }
        }
        checkpointer.publish(entries)?;
        if self.core.unrecorded().is_empty() {
            dispatcher.report.clear_in_flight();
        }
        dispatcher.failures.attempts_saved();
        Ok(())
    }
}

/// Adds the ID of a sampled trace to everything that is logged during the command's delivery.
fn log_span(command: &Command) -> Span {
    command.sampled_trace_id().map_or_else(Span::none, |trace_id| tracing::warn_span!("delivery", trace_id))
}
