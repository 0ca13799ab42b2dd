//! How the failures of a delivery are retried, according to the class's settings.

use std::time::Duration;

use decree_wire::command::Command;
use decree_wire::settings::ClassSettings;

use super::idempotent::idempotent;
use crate::app::DeliveryError;
use crate::app::classify::{DeliveryMode, Disposition, classify};

/// The retry policy of one delivery.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryPolicy<'a> {
    pub(crate) max_attempts: u32,
    pub(crate) idempotent: bool,
    /// Statuses that are outcomes, although they would otherwise be retried.
    pub(crate) final_statuses: &'a [u16],
}

impl<'a> RetryPolicy<'a> {
    /// The policy for `command`, and for a batch that starts with it. No command with a rule of its own is in a batch.
    pub(crate) fn of(command: &Command, class: &'a ClassSettings) -> Self {
        Self {
            max_attempts: class.max_attempts,
            idempotent: idempotent(command, class),
            final_statuses: class.treatment(command).final_statuses,
        }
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
