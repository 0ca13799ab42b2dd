//! Postpones a release while the active agents run [long commands](crate::protocol::long_commands).
//!
//! For a while after a roll call, each active agent says whether it has one, and says so again when that changes. A roll
//! call lasts long enough to reveal a long command that had only just begun. The wait precedes `Begin`, so it pauses
//! nothing and does not count toward `rollout.timeout`.

use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::{Instant, timeout_at};

use super::{Handover, View};
use crate::protocol::long_commands::MAX_WAIT;
use crate::protocol::note::Presence;

/// How long after a roll call an active agent reports its long commands.
pub(super) const REPORT_TIME: Duration = Duration::from_secs(15);
/// How long to wait before another roll call, which renews those reports and drops the agents that are gone.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);

impl Handover {
    /// Takes the `voters` of a roll call that has just ended, and returns those of the last one. Returns `None` if the log
    /// is unavailable, the revisions have changed since `after`, or `generation` is no longer wanted.
    pub(super) async fn wait_for_long_commands(
        &self,
        after: Position,
        generation: u64,
        mut voters: Vec<Presence>,
    ) -> Option<Vec<Presence>> {
        if !is_busy(&voters) {
            return Some(voters);
        }
        tracing::info!(limit = ?MAX_WAIT, "a handover waits for long commands to end");
        let deadline = Instant::now() + MAX_WAIT;
        let is_void = |view: &View| view.revisions.changed != after || view.wanted() != Some(generation);
        loop {
            self.change(|view| view.is_prepared = false);
            let call = self.view().roll_call?;
            let ended = self.wait(|view| is_void(view) || !is_busy(&view.replies(call)));
            let has_ended = timeout_at(deadline.min(Instant::now() + RENEW_INTERVAL), ended).await.is_ok();
            if is_void(&self.view()) {
                return None;
            }
            let is_overdue = Instant::now() >= deadline;
            // `decree dev` holds requests from now on, and needs the roll call's time to notice.
            let is_prepared = has_ended || is_overdue;
            self.change(|view| view.is_prepared = is_prepared);
            voters = self.roll_call().await?;
            if is_overdue || is_prepared && !is_busy(&voters) {
                return (!is_void(&self.view())).then_some(voters);
            }
        }
    }
}

/// Whether a handover would have to wait for a long command. It proceeds once a majority has stopped.
fn is_busy(voters: &[Presence]) -> bool {
    let busy = voters.iter().filter(|voter| voter.has_long_command).count();
    busy > 0 && busy * 2 >= voters.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_that_keep_a_majority_from_stopping_are_awaited() {
        let voter = |&has_long_command: &bool| Presence {
            activation: 0,
            can_vote: true,
            is_contradicted: false,
            is_leaving: false,
            has_long_command,
            address: None,
        };
        let is_busy = |voters: &[bool]| is_busy(&voters.iter().map(voter).collect::<Vec<_>>());
        assert!(is_busy(&[true]) && is_busy(&[true, false]) && is_busy(&[true, true, false]));
        assert!(!is_busy(&[]) && !is_busy(&[false]) && !is_busy(&[true, false, false]));
    }
}
