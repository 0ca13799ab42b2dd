//! Waits out a halt, and starts the rebuild of an application whose state is unknown.

use std::time::Duration;

use decree_wire::heartbeat::{CallsFor, Trouble, reason};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::ApplyLoop;
use crate::app::instance::verdict::{RecordedState, Recovery, Verdict, plan_recovery, verdict};
use crate::replica::checks::limiter;
use crate::replica::diagnosis;
use crate::replica::halt::{Halt, LostEntries, POLL_INTERVAL, sleep_or_stop};
use crate::replica::status::{Halted, LogEnd};

/// Interval between checks of a log that has become shorter.
const SHORT_LOG_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Interval between instance checks while the application's state is unknown.
const INSTANCE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between retries of a poison command whose failures were all rejections.
const POISON_RETRY_INTERVAL: Duration = Duration::from_secs(60);

impl ApplyLoop {
    /// Handles a halt. Returns `Ok` when the log can be followed again.
    pub(super) async fn recover(&mut self, halt: Halt, stop: &CancellationToken) -> Result<(), Halt> {
        let can_continue = match halt {
            Halt::Stopped | Halt::Failed(_) => return Err(halt),
            Halt::Local(trouble) => {
                self.halts.set_halted(Some(Halted::Local(trouble)));
                stop.cancelled().await;
                return Err(Halt::Stopped);
            }
            Halt::Shared(trouble) => loop {
                // The halt stops being shared if the application restarts, or if an administrator accepts a new log
                // and other agents continue on it.
                let is_shared = self.context.is_instance_known() && !self.is_log_replaced();
                let halted = if is_shared { Halted::Shared } else { Halted::Local };
                self.halts.set_halted(Some(halted(trouble.clone())));
                sleep_or_stop(stop, POLL_INTERVAL).await?;
            },
            Halt::LogShortened(trouble) => {
                self.halts.set_halted(Some(Halted::Local(trouble)));
                while let Err(Halt::LogShortened(_) | Halt::Wait(_)) = self.open_log(stop).await {
                    sleep_or_stop(stop, SHORT_LOG_CHECK_INTERVAL).await?;
                }
                // The next pass detects any other problem with the log.
                self.halts.set_halted(None);
                true
            }
            Halt::Poisoned(trouble) | Halt::Held(trouble) => self.wait_at_command(trouble, stop).await?,
            Halt::Contradicted(trouble) => Box::pin(self.wait_for_acceptance(trouble, stop)).await?,
            Halt::Trimmed(trouble) => {
                let handling =
                    self.restorer.handle_trimmed(&self.context, &self.pipeline, &self.halts, trouble, stop);
                let must_rebuild = Box::pin(handling).await?;
                !must_rebuild && self.context.is_instance_known()
            }
            Halt::LostEntries(lost) => self.handle_lost_entries(lost).await?,
            Halt::Wait(trouble) => {
                let is_repeated = self.halts.lock().waiting.as_ref() == Some(&trouble);
                if !is_repeated || trouble.reason != reason::IMPORT_PENDING {
                    tracing::warn!(
                        reason = trouble.reason,
                        detail = trouble.message,
                        "the replica is waiting"
                    );
                }
                self.end.update(LogEnd::clear);
                self.halts.set_waiting(Some(trouble));
                let is_known = self.context.is_instance_known();
                if is_known {
                    self.halts.update(|halts| halts.unknown = None);
                }
                is_known
            }
            Halt::Handover | Halt::KeyBlocked => true,
            Halt::StateUnknown => false,
        };
        if can_continue { Ok(()) } else { self.wait_until_known(stop).await }
    }

    /// Whether anything has happened that may end a halt before a command.
    fn has_changed(&self) -> bool {
        !self.context.is_instance_known()
            || self.pipeline.skips.has_changed()
            || self.is_log_replaced()
            || self.context.admission.is_interrupted()
    }

    /// Halts before a poison or held command until something changes. Returns whether the replica can continue with the
    /// current application instance.
    async fn wait_at_command(&mut self, trouble: Trouble, stop: &CancellationToken) -> Result<bool, Halt> {
        // Every agent stops at a held command, so one that was only rejected keeps serving reads.
        let scope = if self.pipeline.dispatcher.attempts().poisoned.is_none() {
            Halted::Shared
        } else {
            Halted::Local
        };
        self.halts.set_halted(Some(scope(trouble)));
        self.pipeline.dispatcher.report.set_problem(None);
        self.pipeline.checkpointer.end_rebuild();
        let halted = Instant::now();
        while !self.has_changed() {
            if halted.elapsed() >= POISON_RETRY_INTERVAL
                && self.pipeline.dispatcher.failures.allow_extra_attempt()
            {
                break;
            }
            sleep_or_stop(stop, POLL_INTERVAL).await?;
        }
        // A poison command keeps the replica halted until it is passed.
        self.halts.set_halted(None);
        Ok(self.context.is_instance_known())
    }

    /// Halts until a contradiction is accepted, a newer snapshot can replace the state, or something else changes. Returns
    /// whether the replica can continue with the current application instance.
    async fn wait_for_acceptance(
        &mut self,
        trouble: Trouble,
        stop: &CancellationToken,
    ) -> Result<bool, Halt> {
        self.halts.set_halted(Some(Halted::Local(trouble)));
        let refused = self.pipeline.checks.replay.first_rate_limited();
        let may_ask = refused.is_some() && self.pipeline.checks.limiter.take_attempt();
        let obtained = async {
            match refused {
                Some(refused) if may_ask => limiter::obtain_snapshot(&self.context, refused).await,
                _ => false,
            }
        };
        let changed = async {
            while self.pipeline.checks.replay.contradiction().is_some()
                && !self.has_changed()
                && !self.context.admission.is_chosen()
            {
                sleep_or_stop(stop, POLL_INTERVAL).await?;
            }
            Ok::<_, Halt>(())
        };
        let has_snapshot = tokio::select! {
            biased;
            changed = changed => changed.map(|()| false)?,
            true = obtained => true,
        };
        if has_snapshot {
            self.pipeline.checks.replay.forget_mismatch()?;
            self.pipeline.dispatcher.report.invalidate_state(diagnosis::LIMITER_LOST);
        }
        // The contradiction itself keeps the replica halted for as long as it lasts.
        self.halts.set_halted(None);
        Ok(self.context.is_instance_known())
    }

    /// Waits until the application's state is known or a new instance can be rebuilt.
    async fn wait_until_known(&mut self, stop: &CancellationToken) -> Result<(), Halt> {
        loop {
            let recorded = self.context.state.recorded();
            let verdict = verdict(&recorded, &self.context.state.observe());
            let (trouble, remediation) = match self.plan(&recorded, verdict.clone()) {
                _ if self.context.options.is_state_undeclared && matches!(verdict, Verdict::New(_)) => {
                    (diagnosis::state_undeclared(), None)
                }
                Recovery::GoOn => {
                    self.halts.update(|halts| halts.unknown = None);
                    return Ok(());
                }
                Recovery::Rebuild(why) => return self.start_rebuild(&why).await,
                Recovery::Wait(why) => (diagnosis::state_unknown(&why, None), None),
                Recovery::Call(call, why) => (diagnosis::state_unknown(&why, Some(call)), Some(call)),
            };
            self.halts.set_waiting(None);
            self.halts.update(|halts| halts.set_unknown(trouble, remediation));
            sleep_or_stop(stop, INSTANCE_CHECK_INTERVAL).await?;
        }
    }

    fn plan(&self, recorded: &RecordedState, verdict: Verdict) -> Recovery {
        match (plan_recovery(verdict, self.context.config.restart), recorded.lost.clone()) {
            // The volume is reset only before the application starts.
            (Recovery::GoOn, Some(why)) | (Recovery::Rebuild(why), _)
                if self.context.is_volume_released() =>
            {
                Recovery::Call(CallsFor::Eviction, why)
            }
            // No instance has received a command, so only the replica starts over.
            (Recovery::GoOn, Some(why)) => Recovery::Rebuild(why),
            (recovery, _) => recovery,
        }
    }

    /// Starts over with a new instance. Keeps the failed attempts, and the position and digest that the replay must
    /// reproduce.
    async fn start_rebuild(&mut self, why: &str) -> Result<(), Halt> {
        // A replaced worker is not among these losses: it matched the log for as long as it ran.
        let is_lost = self.context.state.status.read().delivery.recorded.lost.is_some();
        // The next instance may have the original code again, and must not be compared with a contradicted one.
        let is_contradicted = self.pipeline.checks.replay.first_unaccepted().is_some();
        if is_contradicted {
            self.pipeline.checks.replay.forget_mismatch()?;
        }
        let matched_log =
            !is_lost && !is_contradicted && self.context.state.history.read().missing.is_empty();
        self.pipeline.checkpointer.target_current_position();
        self.pipeline.dispatcher.start_rebuild().await;
        self.pipeline.start_over(matched_log)?;
        self.pipeline.dispatcher.failures.attempts_saved();
        // The log's start, and so the number of entries to replay, is not known yet.
        self.end.lock().clear();
        // This comes first, so that readers never see an empty application without the rebuild.
        self.pipeline.checkpointer.start_rebuild(why);
        self.pipeline.dispatcher.report.set_instance(None);
        self.pipeline.dispatcher.report.set_problem(None);
        self.pipeline.dispatcher.failures.publish_tally();
        self.halts.update(|halts| halts.unknown = None);
        Ok(())
    }

    /// Handles the loss of applied entries from the log. An application that holds any state must restart first. Returns
    /// whether the replay can start at once.
    async fn handle_lost_entries(&mut self, LostEntries { fork, why }: LostEntries) -> Result<bool, Halt> {
        // Do this before processing the new epoch, which may contain resubmissions of the same commands.
        self.context.state.journal.truncate_after(fork)?;
        // The stored attempts are cleared with the checkpoint. Until then, a restart detects the fork again.
        self.pipeline.dispatcher.failures.forget_after(fork);
        let Some(checkpoint) = self.pipeline.checkpointer.checkpoint() else {
            // A replay is already running. Its target entry is lost, so stop expecting it.
            tracing::warn!(why, "the log lost entries that were applied before the rebuild");
            self.pipeline.start_over(false)?;
            return Ok(true);
        };
        let holds_state = checkpoint.instance.is_some() || self.context.state.in_doubt();
        self.pipeline.dispatcher.report.invalidate_state(why.clone());
        if holds_state || self.context.volume.is_some() {
            return Ok(false);
        }
        self.start_rebuild(&why).await?;
        Ok(true)
    }

    /// Whether the configuration now names a different log from the one being applied.
    fn is_log_replaced(&self) -> bool {
        let Some(applied) = self.pipeline.checkpointer.incarnation() else { return false };
        self.context.expected_log().is_some_and(|expected| expected != *applied)
    }
}
