//! Accounts for a command that is delivered beside others.
//!
//! Its lane retries what the application refuses, but writes nothing to the journal. A command that is in doubt, held or
//! about to become poison goes back to the serial lane.

use std::time::Duration;

use decree_wire::position::Position;
use tokio_util::sync::CancellationToken;

use super::attempt::PendingCommand;
use super::lane::Lane;
use super::retry::{Accounting, Refusal};
use crate::app::Outcome;
use crate::app::instance::InstanceId;
use crate::replica::core::decision::Decided;
use crate::replica::core::policy::RetryPolicy;
use crate::replica::halt::{self, Halt};
use crate::replica::schema::DeliveryIntent;

/// How a lane's delivery ended.
#[derive(Debug)]
pub(crate) enum Ended {
    Finished(Outcome),
    /// The application has not applied the command.
    Returned(Option<Halt>),
    InDoubt {
        is_idempotent: bool,
    },
}

impl From<Halt> for Ended {
    fn from(halt: Halt) -> Self {
        Self::Returned(Some(halt))
    }
}

/// A lane that the pool has given to one command.
#[derive(Debug)]
pub(crate) struct OpenLane {
    pub(super) lane: Box<Lane>,
    pub(super) is_idempotent: bool,
    pub(super) rejections: Rejections,
}

#[derive(Debug)]
pub(super) struct Rejections {
    pub(super) count: u32,
    allowed: u32,
}

impl OpenLane {
    pub(super) fn new(lane: Box<Lane>, policy: RetryPolicy<'_>) -> Self {
        // The last attempt is made alone, because the overlap itself may cause the failures.
        let allowed = policy.max_attempts.saturating_sub(1);
        Self { lane, is_idempotent: policy.idempotent, rejections: Rejections { count: 0, allowed } }
    }

    /// Delivers with no timeout. `stop` ends only the waits between attempts.
    pub(crate) async fn deliver(&mut self, entry: &Decided, stop: &CancellationToken) -> Ended {
        let Some(delivery) = entry.delivery() else { return Ended::Returned(None) };
        let policy = RetryPolicy::of(delivery.command, &entry.settings.class);
        let mut command = self.lane.pending(&delivery, policy, entry.recording());
        command.key = entry.key;
        let delivered = self.lane.deliver(&mut command, &mut self.rejections, stop).await;
        self.lane.report.set_problem(None);
        match delivered {
            Ok(outcome) => Ended::Finished(outcome),
            Err(ended) => ended,
        }
    }
}

impl Accounting for Rejections {
    type Exit = Ended;

    fn held(&mut self, _position: Position) -> Ended {
        Ended::Returned(None)
    }

    fn begin(&mut self, command: &PendingCommand<'_>, instance: InstanceId) -> Result<DeliveryIntent, Ended> {
        Ok(command.intent(1, instance))
    }

    fn state_lost(&mut self, _intent: &DeliveryIntent, _halt: Halt) -> Ended {
        Ended::InDoubt { is_idempotent: false }
    }

    fn in_doubt(&mut self, intent: &DeliveryIntent, _has_responded: bool) -> Result<(), Ended> {
        Err(Ended::InDoubt { is_idempotent: intent.idempotent })
    }

    fn not_applied(&mut self, _intent: &DeliveryIntent, why: Refusal) -> Result<(), Ended> {
        if why == Refusal::Rejected && self.count < self.allowed {
            self.count += 1;
        }
        Ok(())
    }

    fn backoff(&self, _position: Position) -> Duration {
        halt::rejection_backoff(self.count)
    }

    fn after_backoff(&self) -> Result<(), Ended> {
        if self.count == self.allowed { Err(Ended::Returned(None)) } else { Ok(()) }
    }
}
