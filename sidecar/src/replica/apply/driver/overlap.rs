//! Runs the deliveries that overlap, on the driver's own task, and passes their results to the core in groups.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use decree_wire::document::backtest::CommandOutcome;
use decree_wire::position::Position;
use decree_wire::probe::Restart;
use futures::FutureExt;
use tokio::sync::Notify;
use tokio::time::sleep;
use tracing::{Instrument, Span};

use super::reorder::RELEASE_INTERVAL;
use super::running::Running;
use super::{Driver, log_span};
use crate::app::Outcome;
use crate::app::instance::verdict::RecordedState;
use crate::replica::core::decision::Decided;
use crate::replica::delivery::overlapping::Ended;
use crate::replica::halt::{Halt, POLL_INTERVAL};
use crate::replica::schema::EarlyResult;
use crate::replica::status::resolution::Resolution;
use crate::util::ambient::now_ms;

impl Driver<'_> {
    /// Keeps the running commands going until `read` completes. Cancels it and returns `None` once they have
    /// all ended, because an entry may have waited for that.
    pub(super) async fn deliver_during<T>(
        &mut self,
        read: impl Future<Output = Result<T, Halt>>,
    ) -> Result<Option<T>, Halt> {
        let mut read = pin!(read);
        if self.running.is_empty() {
            return read.await.map(Some);
        }
        while !self.running.is_empty() {
            tokio::select! {
                biased;
                () = self.wait_for_lanes() => {}
                batch = &mut read => return batch.map(Some),
            }
            self.advance_overlap(true).await?;
            self.read_up_to(self.read_to)?;
            // Lanes that are always ready must not keep new commands from starting.
            if let Some(batch) = read.as_mut().now_or_never() {
                return batch.map(Some);
            }
        }
        Ok(None)
    }

    /// Records the commands that are still running after `halt`. Returns the halt to handle.
    pub(super) async fn drain(&mut self, mut halt: Halt) -> Halt {
        self.running.stop.cancel();
        while self.pipeline.dispatcher.is_overlapping() && !matches!(halt, Halt::Failed(_)) {
            if !self.context.is_instance_known() {
                // The application is rebuilt anyway, and a command that hangs must not delay that.
                self.running.deliveries.clear();
            }
            self.wait_for_lanes().await;
            if let Err(failed @ Halt::Failed(_)) = self.advance_overlap(false).await {
                halt = failed;
            }
        }
        halt
    }

    /// Waits until deliveries have ended, or something else may let a step proceed. Cancel safe.
    pub(super) async fn wait_for_lanes(&mut self) {
        let interval = self.release_reordered();
        let Running { deliveries, halt, .. } = &mut self.running;
        let mut next = tokio::select! {
            biased;
            ended = deliveries.next() => ended,
            () = self.context.state.read_gate.changed.notified() => None,
            () = async { sleep(interval).await } => None,
        };
        while let Some((lane, entry, ended)) = next {
            self.pipeline.dispatcher.lanes().close(lane, &entry, &ended);
            match ended {
                Ended::Finished(outcome) => self.core.finished(entry, outcome),
                Ended::Returned(why) => {
                    *halt = halt.take().or(why);
                    self.core.returned(entry);
                }
                Ended::InDoubt { is_idempotent } => {
                    *halt = Some(Halt::StateUnknown);
                    if !is_idempotent {
                        deliveries.clear();
                    }
                }
            }
            next = deliveries.next().now_or_never().flatten();
        }
    }

    /// The turn that `entry` must wait for, if this replica reorders.
    fn hold_reordered(&mut self, entry: &Decided) -> Option<Arc<Notify>> {
        let reorderer = self.reorderer.as_mut()?;
        let is_live = self.context.options.backtest.is_none()
            && entry.position() >= self.pipeline.checkpointer.start_head()?;
        let age = Duration::from_millis(now_ms().abs_diff(entry.append_time()));
        reorderer.hold(CommandOutcome::new(entry.position(), entry.command()?), is_live.then_some(age))
    }

    /// Returns the time after which to call it again.
    fn release_reordered(&mut self) -> Duration {
        let Some(reorderer) = &mut self.reorderer else { return POLL_INTERVAL };
        self.core.set_limit(self.context.admission.limit());
        let is_awaited = self.core.oldest_waiting().is_some()
            || !self.context.state.status.waiters.is_empty()
            || !self.core.admits(self.read_to);
        reorderer.release(is_awaited, Some(self.read_to) >= self.pipeline.checkpointer.start_head());
        RELEASE_INTERVAL
    }

    /// Records what has ended, and starts what may follow.
    pub(super) async fn advance_overlap(&mut self, may_start: bool) -> Result<(), Halt> {
        let halt = self.running.halt.take().or(self.stop.is_cancelled().then_some(Halt::Stopped));
        let may_start = may_start && halt.is_none() && !self.context.queues.is_any_full();
        self.step(|core, conditions| _ = core.step_overlapping(conditions), may_start);
        let performed = self.perform_effects().await;
        if matches!(performed, Err(Halt::Failed(_))) {
            return performed;
        }
        self.pipeline.dispatcher.lanes().clear_ended();
        if self.running.is_empty() {
            self.pipeline.dispatcher.lanes().end_intent()?;
        } else {
            // A slow command is not lag, for as long as it delays only its own key.
            let waiting = self.core.oldest_waiting();
            self.pipeline.checkpointer.set_log_time(waiting.map_or(i64::MAX, Decided::append_time));
            self.pipeline.dispatcher.report.set_overlap_blocked(waiting.is_some());
            if may_start && performed.is_ok() {
                self.check_head()?;
            }
        }
        performed.and(halt.map_or(Ok(()), Err)).inspect(|()| self.release_readers())
    }

    pub(super) fn release_readers(&self) {
        if !self.running.is_empty() {
            let is_settled = |key, last| last < self.read_to && self.core.is_key_settled(key, last);
            self.context.state.read_gate.release_readers(is_settled);
        }
    }

    /// Finds the instance to which all lanes must connect, before an empty application gets a command with a key.
    ///
    /// With credentials, that command runs alone instead. A recorded instance counts as having accepted them, so a 401
    /// during a rotation would become the outcome.
    pub(super) async fn identify_instance(&mut self) -> Result<(), Halt> {
        let recorded = self.context.state.recorded();
        if recorded == RecordedState::default()
            && !self.pipeline.dispatcher.has_credentials()
            && self.core.peek().is_some_and(|next| next.key.is_some())
        {
            let instance = self.pipeline.dispatcher.wait_for_instance(self.stop).await?;
            self.pipeline.dispatcher.report.set_instance(Some(&instance));
            self.pipeline.checkpointer.set_instance(instance)?;
        }
        Ok(())
    }

    pub(super) fn overlap_from(&mut self) -> Option<Position> {
        let Self { context, pipeline, .. } = self;
        // A backtest is serial unless it checks a key, so that a failure belongs to one command.
        if context.options.backtest.is_some() {
            return (self.reorderer.is_some() && pipeline.dispatcher.lanes().can_overlap())
                .then_some(Position(0));
        }
        // After a crash, such an application gets a new pod, which does not know which commands to deliver singly.
        let loses_journal = context.config.restart == Restart::Pod || context.volume.is_some();
        let from = if loses_journal { pipeline.checkpointer.start_head()? } else { Position(0) };
        pipeline.dispatcher.lanes().can_overlap().then_some(from)
    }

    pub(super) fn start(&mut self, commands: Vec<Arc<Decided>>) -> Result<(), Halt> {
        for observer in self.pipeline.all_observers() {
            observer.delivering();
            observer.overlapping(self.core.furthest_started());
        }
        for entry in commands {
            let Some(mut lane) = self.pipeline.dispatcher.lanes().open(&entry) else {
                self.core.returned(entry);
                continue;
            };
            let stop = self.running.stop.clone();
            let span = entry.command().map_or_else(Span::none, log_span);
            let turn = self.hold_reordered(&entry);
            self.running.deliveries.push(Box::pin(async move {
                if let Some(turn) = &turn {
                    stop.run_until_cancelled(turn.notified()).await;
                }
                let ended = lane.deliver(&entry, &stop).instrument(span).await;
                (lane, entry, ended)
            }));
        }
        // No new delivery has been polled yet.
        self.pipeline.dispatcher.lanes().write_intent()
    }

    pub(super) fn record_early(&mut self, results: Vec<(Arc<Decided>, Outcome)>) -> Result<(), Halt> {
        let Self { context, pipeline, .. } = self;
        let rows = results
            .iter()
            .map(|(entry, outcome)| EarlyResult { entry: entry.last(), outcome: outcome.clone() });
        context.state.journal.record_early(rows)?;
        let head = pipeline.checkpointer.start_head();
        for (entry, outcome) in results {
            let is_live = head.is_some_and(|head| entry.position() >= head);
            for observer in pipeline.all_observers() {
                observer.finished_early(&entry, &outcome, is_live);
            }
            context.state.read_gate.newest_early.fetch_max(entry.log_time, Ordering::Relaxed);
            let applied = Resolution::Applied { outcome };
            context.state.status.waiters.resolve_early(entry.position(), applied, entry.window_row());
        }
        Ok(())
    }
}
