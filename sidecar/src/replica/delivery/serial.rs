//! Accounts for a command or a batch that is delivered alone. Every attempt is written to the journal first.

use std::time::Duration;

use decree_wire::position::Position;

use super::attempt::PendingCommand;
use super::failures::Failures;
use super::report::Reporter;
use super::retry::{Accounting, Refusal};
use crate::app::instance::InstanceId;
use crate::replica::diagnosis;
use crate::replica::halt::{self, Halt};
use crate::replica::schema::DeliveryIntent;
use crate::replica::state::ReplicaState;
use crate::replica::status::BLOCKED_AFTER;

pub(super) struct Serial<'a> {
    state: &'a ReplicaState,
    report: &'a Reporter,
    failures: &'a mut Failures,
    max_attempts: u32,
    /// The current attempt is the extra one at a poison command.
    is_extra: bool,
}

impl<'a> Serial<'a> {
    pub(super) fn new(
        state: &'a ReplicaState,
        report: &'a Reporter,
        failures: &'a mut Failures,
        max_attempts: u32,
    ) -> Self {
        Self { state, report, failures, max_attempts, is_extra: false }
    }
}

impl Accounting for Serial<'_> {
    type Exit = Halt;

    fn check_attempts(&mut self, command: &PendingCommand<'_>) -> Result<(), Halt> {
        let position = command.position();
        let failures = &mut *self.failures;
        self.is_extra = failures.attempts.poison(position, self.max_attempts);
        if self.is_extra && !(failures.extra_attempt && failures.attempts.only_rejected(position)) {
            return Err(Halt::Poisoned(failures.report_poison(position, command.is_from_snapshot())));
        }
        Ok(())
    }

    fn held(&mut self, position: Position) -> Halt {
        self.report.clear_in_flight();
        Halt::Held(diagnosis::withheld(position))
    }

    fn begin(&mut self, command: &PendingCommand<'_>, instance: InstanceId) -> Result<DeliveryIntent, Halt> {
        let position = command.position();
        self.report.set_in_flight(position..=position);
        if self.is_extra {
            self.failures.extra_attempt = false;
        }
        let intent = command.intent(self.failures.attempts.at(position) + 1, instance);
        self.state.journal.begin_delivery(&intent)?;
        if self.state.in_doubt() {
            self.failures.attempts.tally.redelivered += 1;
            self.failures.publish_tally();
        }
        Ok(intent)
    }

    /// The next sidecar process must neither count this attempt nor repeat it.
    fn state_lost(&mut self, intent: &DeliveryIntent, halt: Halt) -> Halt {
        let attempt = self.failures.attempts.at(intent.position);
        let lost = DeliveryIntent { attempt, idempotent: false, ..intent.clone() };
        // Before its first outcome, nothing else names the instance.
        self.report.status.lock().recorded.begun = Some(lost.pending());
        self.state.journal.begin_delivery(&lost).map_or_else(Halt::from, |()| halt)
    }

    /// Only an idempotent command may be repeated.
    fn in_doubt(&mut self, intent: &DeliveryIntent, has_responded: bool) -> Result<(), Halt> {
        if has_responded {
            self.failures.attempts.reject_late(intent.position);
        }
        self.report.clear_in_flight();
        self.failures.count_in_doubt(intent, self.max_attempts)?;
        self.report.status.lock().recorded.begun = Some(intent.pending());
        if intent.idempotent { Ok(()) } else { Err(Halt::StateUnknown) }
    }

    fn not_applied(&mut self, intent: &DeliveryIntent, why: Refusal) -> Result<(), Halt> {
        match why {
            Refusal::Rejected => self.failures.attempts.reject(intent.position, self.max_attempts),
            // The attempt says nothing about the command, so it does not use up an extra attempt either.
            Refusal::Upstream if self.is_extra => self.failures.extra_attempt = true,
            Refusal::Upstream | Refusal::Unavailable => {}
        }
        let attempts = &self.failures.attempts;
        if self.state.in_doubt() {
            // An earlier attempt is still in doubt, so keep its delivery intent.
            self.state.journal.save_attempts(attempts)?;
            let earlier = DeliveryIntent { attempt: attempts.at(intent.position), ..intent.clone() };
            self.state.journal.begin_delivery(&earlier)?;
        } else {
            self.state.journal.abort_delivery(attempts)?;
        }
        Ok(())
    }

    /// Ends the serial deliveries after a crash if this command blocks its key, because every other key would wait for
    /// it. If a later command caused the crash, the application crashes again.
    fn before_wait(&mut self, command: &PendingCommand<'_>) -> Result<(), Halt> {
        let position = command.position();
        let attempts = &mut self.failures.attempts;
        let is_only_suspect = attempts.is_in_failed_batch(position) && attempts.at(position) == 0;
        let is_state_known = attempts.received().is_none() && !self.state.in_doubt();
        let is_blocked = command.recording.has_key && command.since.elapsed() >= BLOCKED_AFTER;
        if is_only_suspect && is_state_known && is_blocked && !command.is_from_snapshot() {
            attempts.batch = None;
            self.state.journal.save_attempts(attempts)?;
            return Err(Halt::KeyBlocked);
        }
        Ok(())
    }

    fn backoff(&self, position: Position) -> Duration {
        let attempts = &self.failures.attempts;
        if attempts.poisoned == Some(position) {
            // After the last attempt, the halt is reported without delay.
            return Duration::ZERO;
        }
        halt::rejection_backoff(attempts.rejections(position))
    }
}
