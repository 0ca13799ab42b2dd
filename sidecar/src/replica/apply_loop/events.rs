//! What downstream events ask of the apply loop: waiting for room in the outbox, and rebuilding to regain outcomes.

use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::ApplyLoop;
use crate::replica::halt::{Halt, sleep_or_stop};

const OUTBOX_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl ApplyLoop {
    pub(super) async fn wait_for_outbox(&self, stop: &CancellationToken) -> Result<(), Halt> {
        while self.events.outbox().is_full() {
            self.check_instance()?;
            self.check_outcomes_needed()?;
            sleep_or_stop(stop, OUTBOX_POLL_INTERVAL).await?;
        }
        Ok(())
    }

    /// Starts a rebuild if this agent must emit outcomes that it no longer has.
    pub(super) fn check_outcomes_needed(&self) -> Result<(), Halt> {
        if self.events.outbox().wants_rebuild() {
            self.board.invalidate_state("only a replay can produce the events that were not emitted".into());
            return Err(Halt::Unknown);
        }
        Ok(())
    }
}
