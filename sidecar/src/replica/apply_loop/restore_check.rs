//! Checks that a restored application is in the state that the snapshot recorded.

use std::time::Duration;

use decree_wire::comparison::StateHash;
use decree_wire::position::Position;
use decree_wire::settings::{ClassSettings, DigestOf};
use tokio_util::sync::CancellationToken;

use super::ApplyLoop;
use crate::replica::diagnosis;
use crate::replica::halt::{Halt, sleep_or_stop};
use crate::replica::idempotent::idempotent;
use crate::replica::schema::{Contradiction, DigestMismatch};
use crate::snapshot::command::StoredCommand;

const STATE_CHECK_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Limit on the commands whose original result is looked up afterward.
const MAX_LOOKUPS: usize = 4096;

/// Compares the responses to a snapshot's commands with the original ones.
#[derive(Debug, Default)]
pub(super) struct CommandCheck {
    first_difference: Option<Contradiction>,
    /// The first such command under `digest: None`, which is only reported.
    first_tolerated: Option<Position>,
    /// Commands that succeeded now, and that an older snapshot does not mark as either. Its window may.
    unverified: Vec<Contradiction>,
}

impl CommandCheck {
    pub(super) fn add(&mut self, stored: &StoredCommand, class: &ClassSettings, status: u16) {
        let (StoredCommand { position, command, .. }, succeeded) = (stored, (200..300).contains(&status));
        let found = || Contradiction {
            position: *position,
            what: diagnosis::differed_in_restore(*position, command, status),
        };
        let is_compared = || class.treatment(command).digest != DigestOf::None;
        match stored.succeeded {
            Some(original) if original == succeeded => {}
            Some(_) if is_compared() => _ = self.first_difference.get_or_insert_with(found),
            Some(true) => _ = self.first_tolerated.get_or_insert(*position),
            None if succeeded
                && self.unverified.len() < MAX_LOOKUPS
                && is_compared()
                && !idempotent(command, class) =>
            {
                self.unverified.push(found());
            }
            Some(false) | None => {}
        }
    }
}

impl ApplyLoop {
    /// Records the first difference as a contradiction. The snapshot's rows must have been imported.
    pub(super) fn check_restored_commands(&mut self, check: CommandCheck) -> Result<(), Halt> {
        let CommandCheck { mut first_difference, first_tolerated, unverified } = check;
        let journal = self.board.store.freeze();
        for candidate in unverified {
            let original = journal.delivered(candidate.position)?.and_then(|delivery| delivery.succeeded);
            if first_difference.is_none() && original == Some(false) {
                first_difference = Some(candidate);
            }
        }
        if let Some(position) = first_tolerated {
            self.board.store.save_mismatch(DigestMismatch { position })?;
            self.report_mismatch(DigestMismatch { position });
        }
        self.contradictions = first_difference.into_iter().collect();
        self.save_contradictions()
    }

    /// Records a contradiction if the application's state does not have the `expected` hash. Waits for as long as the
    /// state cannot be requested.
    pub(super) async fn check_restored_state(
        &mut self,
        expected: Option<&StateHash>,
        stop: &CancellationToken,
    ) -> Result<(), Halt> {
        let Some(expected) = expected.filter(|_| self.contradictions.is_empty()) else { return Ok(()) };
        let path = |own: &Self| own.state_checker.as_ref().and_then(|checker| checker.path());
        while path(self).as_ref() == Some(&expected.path) && !self.is_accepted(expected.position) {
            self.courier.wait_for_instance(stop).await?;
            self.expect_state_change();
            match stop.run_until_cancelled(self.hash_state(expected.position)).await.ok_or(Halt::Stopped)? {
                Ok(Some(found)) if found.path == expected.path && found.hash != expected.hash => {
                    let what = diagnosis::state_differs_after_restore(expected);
                    self.add_contradiction(Contradiction { position: expected.position, what });
                    return self.save_contradictions();
                }
                Ok(_) => break,
                Err(why) => self.board.waits(Some(diagnosis::state_check_failed(&why))),
            }
            self.check_instance()?;
            sleep_or_stop(stop, STATE_CHECK_RETRY_DELAY).await?;
        }
        Ok(())
    }
}
