//! The retry loop: repeats a command's attempts as the core's policy decides.

use std::time::Duration;

use decree_wire::heartbeat::Refused;
use decree_wire::position::Position;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::attempt::PendingCommand;
use super::lane::{Lane, describe_result};
use crate::app::classify::Counted;
use crate::app::instance::InstanceId;
use crate::app::instance::verdict::{Verdict, verdict};
use crate::app::{DeliveryError, Outcome};
use crate::protocol::calls::FailedCall;
use crate::replica::core::policy::Decision;
use crate::replica::diagnosis;
use crate::replica::halt::{self, Backoff, Halt};
use crate::replica::schema::DeliveryIntent;
use crate::replica::status::Problem;

/// Interval between restart checks while backing off after a rejection.
const RESTART_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Keeps count of one command's attempts. It is all that differs between a serial delivery and one that overlaps
/// others. An error from any method ends the delivery.
pub(super) trait Accounting {
    /// Why a delivery ends without an outcome.
    type Exit: From<Halt>;

    /// Fails if the command has no attempt left.
    fn check_attempts(&mut self, _command: &PendingCommand<'_>) -> Result<(), Self::Exit> {
        Ok(())
    }

    /// The command is held until a skip is decided.
    fn held(&mut self, position: Position) -> Self::Exit;

    /// An attempt is about to go to `instance`.
    fn begin(
        &mut self,
        command: &PendingCommand<'_>,
        instance: InstanceId,
    ) -> Result<DeliveryIntent, Self::Exit>;

    /// The attempt has left the application in a state from which it must be rebuilt. That is not the command's fault.
    fn state_lost(&mut self, intent: &DeliveryIntent, halt: Halt) -> Self::Exit;

    /// The application may have processed the attempt.
    fn in_doubt(&mut self, intent: &DeliveryIntent, has_responded: bool) -> Result<(), Self::Exit>;

    /// The application has not processed the attempt.
    fn not_applied(&mut self, intent: &DeliveryIntent, why: Refusal) -> Result<(), Self::Exit>;

    /// The command is about to wait after an attempt that did not count.
    fn before_wait(&mut self, _command: &PendingCommand<'_>) -> Result<(), Self::Exit> {
        Ok(())
    }

    /// How long to wait after an attempt that counted.
    fn backoff(&self, position: Position) -> Duration;

    /// That wait is over.
    fn after_backoff(&self) -> Result<(), Self::Exit> {
        Ok(())
    }
}

/// Why the application has not processed an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// It rejected the command. Only this counts toward `maxAttempts`.
    Rejected,
    /// It is unhealthy, busy or unreachable.
    Unavailable,
    /// One of the command's recorded calls failed.
    Upstream,
}

impl Lane {
    /// Delivers until there is an outcome, with no timeout. `stop` ends only the waits between attempts.
    pub(super) async fn deliver<A: Accounting>(
        &mut self,
        command: &mut PendingCommand<'_>,
        accounting: &mut A,
        stop: &CancellationToken,
    ) -> Result<Outcome, A::Exit> {
        let position = command.position();
        let mut backoff = Backoff::default();
        let mut upstream_failures = 0;
        loop {
            if let Some(calls) = &command.calls {
                stop.run_until_cancelled(calls.prepare_attempt()).await.ok_or(Halt::Stopped)?;
            }
            // The limit can move before this command while it is retried.
            if !command.is_from_snapshot() && self.admission.limit().is_some_and(|limit| position >= limit) {
                return Err(Halt::Handover.into());
            }
            accounting.check_attempts(command)?;
            let Some(instance) = self.connect_for(command, stop).await? else {
                command.refused_since = None;
                backoff.pause_briefly(stop).await?;
                continue;
            };
            if self.is_held(position) {
                return Err(accounting.held(position));
            }
            let intent = accounting.begin(command, instance)?;
            let sent = self.start_working();
            let attempt = self.attempt(command, &intent.instance, sent).await;
            let attempt = attempt.map_err(|halt| accounting.state_lost(&intent, halt))?;
            match command.policy.decide(self.mode, attempt) {
                Decision::Finish(outcome) => return Ok(outcome),
                Decision::InDoubt(response, took) => {
                    self.end_in_doubt(&intent, &response, took);
                    accounting.in_doubt(&intent, response.is_ok())?;
                    backoff.pause(stop).await?;
                }
                Decision::AwaitUpstream(failure) => {
                    upstream_failures += 1;
                    command.refused_since = None;
                    self.report.clear_in_flight();
                    accounting.not_applied(&intent, Refusal::Upstream)?;
                    self.report.count_retry();
                    accounting.before_wait(command)?;
                    self.wait_for_upstream(command, &failure, upstream_failures, stop).await?;
                }
                Decision::Retry(response, counted) => {
                    self.report.clear_in_flight();
                    let refusal = self.refusal(counted).await;
                    accounting.not_applied(&intent, refusal)?;
                    if let Err(DeliveryError::Refused(refused)) = response {
                        accounting.before_wait(command)?;
                        self.after_refusal(command, refused, stop).await?;
                        continue;
                    }
                    self.report.count_retry();
                    self.report_retry(command, &response, sent, refusal == Refusal::Rejected);
                    if refusal == Refusal::Rejected {
                        self.back_off(accounting.backoff(position), stop).await?;
                        accounting.after_backoff()?;
                    } else {
                        accounting.before_wait(command)?;
                        backoff.pause(stop).await?;
                    }
                }
            }
        }
    }

    async fn refusal(&self, counted: Counted) -> Refusal {
        match counted {
            Counted::Yes => Refusal::Rejected,
            Counted::UnlessUnwell if self.app.healthy().await.is_ok() => Refusal::Rejected,
            Counted::UnlessUnwell | Counted::No => Refusal::Unavailable,
        }
    }

    /// Reports why the command is being retried, and whether it is overdue.
    fn report_retry(
        &self,
        PendingCommand { delivery, since, refused_since, .. }: &mut PendingCommand<'_>,
        response: &Result<Outcome, DeliveryError>,
        sent: Instant,
        counted: bool,
    ) {
        let position = delivery.place.position;
        let why = describe_result(response);
        let overdue_after = self.app.overdue_after();
        let trouble = if since.elapsed() >= overdue_after {
            diagnosis::overdue_rejected(position, delivery.command, &why, overdue_after)
        } else if matches!(response, Ok(Outcome { status: 429, .. })) {
            diagnosis::rate_limited(position, delivery.command)
        } else {
            diagnosis::not_processed(position, &why)
        };
        // A 401, or a 503 that does not count, says nothing about this command.
        let is_refusal = counted || matches!(response, Ok(Outcome { status: 408 | 429, .. }));
        *refused_since = if is_refusal { refused_since.or(Some(sent)) } else { None };
        let is_overdue = refused_since.is_some_and(|start| start.elapsed() >= overdue_after);
        // An application that responds is alive. Every agent may get the same rejection, so keep serving reads.
        self.report.set_problem(Some(match response {
            Ok(_) => Problem::Refusing(trouble, is_overdue.then_some(Refused { position, counted })),
            Err(_) => Problem::Unreachable(trouble),
        }));
    }

    /// Reports the upstream, and backs off after `failures` attempts whose calls failed.
    async fn wait_for_upstream(
        &self,
        command: &PendingCommand<'_>,
        failure: &FailedCall,
        failures: u32,
        stop: &CancellationToken,
    ) -> Result<(), Halt> {
        let Some(calls) = &command.calls else { return Ok(()) };
        let position = command.position();
        let trouble = diagnosis::upstream_unavailable(
            position,
            command.delivery.command,
            &failure.upstream,
            failure.status,
        );
        let is_overdue = command.since.elapsed() >= self.app.overdue_after();
        let refused = is_overdue.then_some(Refused { position, counted: false });
        self.report.set_problem(Some(Problem::Refusing(trouble, refused)));
        tokio::select! {
            biased;
            paused = self.back_off(halt::rejection_backoff(failures), stop) => paused,
            () = calls.retried(failure) => Ok(()),
        }
    }

    /// Backs off after a rejection.
    async fn back_off(&self, pause: Duration, stop: &CancellationToken) -> Result<(), Halt> {
        let refused = Instant::now();
        while refused.elapsed() < pause && !self.admission.is_interrupted() {
            halt::sleep_or_stop(stop, RESTART_CHECK_INTERVAL.min(pause.saturating_sub(refused.elapsed())))
                .await?;
            // Start the rebuild without delay if the application restarts.
            let observation = self.state.observe();
            match verdict(&self.state.recorded(), &observation) {
                Verdict::Known | Verdict::Hidden(_) => {}
                Verdict::New(_) | Verdict::Alive(_) | Verdict::Gone(_) => return Err(Halt::StateUnknown),
            }
        }
        Ok(())
    }
}
