//! Decides how long an agent waits before it claims a call, so that usually only one claim is appended.
//!
//! | The agent | Waits |
//! | --- | --- |
//! | Took the command's request | Not at all |
//! | Made the last call, or has seen none | Not at all if no pod of the class took the request, and otherwise 150 ms |
//! | Any other | 300 to 800 ms, at random |
//!
//! The first claim in the log still wins, so this affects only the cost. If the preferred agent is gone, one call is
//! delayed. The agent that makes it is preferred from then on.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::proposal::OwnCommands;
use crate::util::ambient::random_id;

/// Time for another agent to reach the call, and for its claim to be read back.
const STEP: Duration = Duration::from_millis(150);
const SPREAD: Duration = Duration::from_millis(500);
/// How much longer an agent waits while it shuts down. It must still make the calls that no other agent does, or the only
/// pod of a class could not finish its commands.
const STOPPING_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Precedence {
    pub(super) own_commands: OwnCommands,
    /// The position of the newest winning claim, and whether it was this agent's.
    last_election: Mutex<Option<(Position, bool)>>,
    is_stopping: AtomicBool,
}

impl Precedence {
    pub(super) fn observe_winner(&self, claim: Position, is_own: bool) {
        let mut last = self.last_election.lock();
        *last = (*last).max(Some((claim, is_own)));
    }

    pub(super) fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Waits until this agent may claim a call of `command` that no agent has claimed.
    pub(super) async fn wait_for_turn(&self, command: Position, is_proposed_by_class: bool) {
        let has_lost = self.last_election.lock().is_some_and(|(_, is_own)| !is_own);
        let delay = match (has_lost, is_proposed_by_class) {
            (false, false) => return,
            (false, true) => STEP,
            (true, _) => 2 * STEP + SPREAD * u32::from(random_id().as_bytes()[0]) / 256,
        };
        // The replica can reach a command before its append has returned.
        let _ = timeout(delay, self.own_commands.wait_for(command)).await;
    }

    /// Leaves a call to the other agents if this one is shutting down.
    pub(super) async fn defer_if_stopping(&self) {
        if self.is_stopping.load(Ordering::Relaxed) {
            sleep(STOPPING_DELAY).await;
        }
    }
}
