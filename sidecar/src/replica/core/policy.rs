//! How the failures of a delivery are retried, according to the class's settings.

use std::time::Duration;

use decree_wire::command::Command;
use decree_wire::settings::ClassSettings;

use super::idempotent::idempotent;
use crate::app::classify::{Counted, DeliveryMode, Disposition, classify};
use crate::app::{DeliveryError, Outcome};
use crate::protocol::calls::FailedCall;

/// How one attempt at a command ended.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) response: Result<Outcome, DeliveryError>,
    /// The time that its recorded calls do not explain.
    pub(crate) took: Duration,
    pub(crate) failed_call: Option<FailedCall>,
    /// The response is about the batch that contains the command, so it cannot be its outcome.
    pub(crate) is_rejected_batch: bool,
    /// The response is a 401 that a rotation may have caused. As an outcome, it would lose the command.
    pub(crate) is_credential_race: bool,
    /// The hook has refused one of the command's connections, or the command is canceled.
    pub(crate) is_any_status_final: bool,
}

/// What follows an attempt.
#[derive(Debug)]
pub(crate) enum Decision {
    Finish(Outcome),
    InDoubt(Result<Outcome, DeliveryError>, Duration),
    /// Retry once the upstream may be back. The attempt does not count.
    AwaitUpstream(FailedCall),
    Retry(Result<Outcome, DeliveryError>, Counted),
}

/// The retry policy of one delivery.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryPolicy<'a> {
    pub(crate) max_attempts: u32,
    pub(crate) idempotent: bool,
    /// Statuses that are outcomes, although they would otherwise be retried.
    pub(crate) final_statuses: &'a [u16],
    /// Nothing waits for the command's handler after its response.
    pub(crate) is_detached: bool,
}

impl<'a> RetryPolicy<'a> {
    /// The policy for `command`, and for a batch that starts with it. No command with a rule of its own is in a batch.
    pub(crate) fn of(command: &Command, class: &'a ClassSettings) -> Self {
        Self {
            max_attempts: class.max_attempts,
            idempotent: idempotent(command, class),
            final_statuses: class.treatment(command).final_statuses,
            is_detached: class.is_detached(command),
        }
    }

    pub(crate) fn decide(self, mode: DeliveryMode, attempt: Attempt) -> Decision {
        let Attempt {
            response,
            took,
            failed_call,
            is_rejected_batch,
            is_credential_race,
            is_any_status_final,
        } = attempt;
        let policy = if is_rejected_batch { Self { final_statuses: &[], ..self } } else { self };
        let disposition = policy.classify(mode, response.as_ref().map(|outcome| outcome.status), took);
        let (response, counted) = match (disposition, response) {
            (_, response) if is_credential_race => (response, Counted::No),
            (_, Ok(outcome)) if is_any_status_final => return Decision::Finish(outcome),
            (Disposition::Outcome, Ok(outcome)) if !is_rejected_batch => return Decision::Finish(outcome),
            (Disposition::Outcome, response) => (response, Counted::Yes),
            (Disposition::InDoubt, response) => return Decision::InDoubt(response, took),
            (Disposition::Again(counted), response) => (response, counted),
        };
        failed_call.map_or(Decision::Retry(response, counted), Decision::AwaitUpstream)
    }

    pub(crate) fn classify(
        self,
        mode: DeliveryMode,
        status: Result<u16, &DeliveryError>,
        took: Duration,
    ) -> Disposition {
        if status.is_ok_and(|status| self.final_statuses.contains(&status)) {
            return Disposition::Outcome;
        }
        // An idempotent command is safe to retry even after a slow rejection.
        classify(mode, status, if self.idempotent { Duration::ZERO } else { took })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: RetryPolicy<'_> =
        RetryPolicy { max_attempts: 3, idempotent: false, final_statuses: &[429], is_detached: false };

    fn attempt(status: u16, seconds: u64) -> Attempt {
        Attempt {
            response: Ok(Outcome { status, headers: Vec::new(), body: Default::default(), omitted: None }),
            took: Duration::from_secs(seconds),
            failed_call: None,
            is_rejected_batch: false,
            is_credential_race: false,
            is_any_status_final: false,
        }
    }

    #[test]
    fn only_the_commands_own_status_becomes_its_outcome() {
        let decide = |attempt| POLICY.decide(DeliveryMode::Apply, attempt);
        for (status, counted) in [(401, Counted::Yes), (429, Counted::No)] {
            assert!(
                matches!(decide(attempt(status, 0)), Decision::Finish(outcome) if outcome.status == status)
            );
            let of_batch = decide(Attempt { is_rejected_batch: true, ..attempt(status, 0) });
            assert!(matches!(of_batch, Decision::Retry(_, found) if found == counted), "{of_batch:?}");
        }
        let rotated = decide(Attempt { is_credential_race: true, ..attempt(401, 0) });
        assert!(matches!(rotated, Decision::Retry(_, Counted::No)), "{rotated:?}");
    }

    #[test]
    fn a_slow_rejection_is_in_doubt_unless_the_command_is_idempotent() {
        let decide = |idempotent| {
            RetryPolicy { idempotent, ..POLICY }.decide(DeliveryMode::Replicate, attempt(503, 2))
        };
        assert!(matches!(decide(false), Decision::InDoubt(..)));
        assert!(matches!(decide(true), Decision::Retry(_, Counted::UnlessUnwell)));
    }
}
