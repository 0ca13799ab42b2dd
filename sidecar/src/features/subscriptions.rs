//! Subscriptions: the log carries a class's selected events to another class or to an HTTP endpoint.
//!
//! ```text
//!   replica ─▶ pending ─ a majority's ballots ─▶ appender ─▶ log ─┬─▶ the other class's replicas
//!                                                             ▲   └─▶ sender ─▶ endpoint
//!                                                             └────── progress ─┘
//! ```
//!
//! An event is only in memory until it is appended. No snapshot is stored before that, so a replay can produce it again.
//! The exception is a resync's snapshot, which includes the event.
//!
//! Because the log carries the events, a backlog needs no memory and holds up no snapshot. It only limits trimming. If
//! every agent loses an event before it is appended, one of them rebuilds its application to produce it again.

use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use decree_wire::position::Position;
use decree_wire::subscription::Request;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::handover::Handover;
use crate::protocol::subscriptions::record::Event;
use crate::replica::Handle;

mod appender;
pub(crate) mod backlog;
mod merge;
mod observer;
mod pending;
mod quorum;
pub(crate) mod requests;
mod selection;
mod sender;
pub(crate) mod session;
pub(crate) mod state;
#[cfg(test)]
mod tests;
pub(crate) mod webhooks;
pub(crate) mod wiring;

use state::State;

/// The shortest pause between two checks whether an entry was read back, and the longest.
const READ_BACK_SPACING: Duration = Duration::from_millis(5);
const READ_BACK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a request waits for a session that is starting, and the interval between its checks.
const SESSION_TIMEOUT: Duration = Duration::from_secs(5);
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The agent's state, shared between the replica and the [`session`]. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subscriptions(watch::Sender<State>);

impl Subscriptions {
    /// Do not hold the result across an `await`, or while you call another method.
    pub(crate) fn state(&self) -> watch::Ref<'_, State> {
        self.0.borrow()
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut State)) {
        self.0.send_modify(change);
    }

    /// Checks `condition` after changes, but not after each command of a busy replica. The caller applies the timeout.
    pub(crate) async fn wait(&self, pause: Duration, mut condition: impl FnMut(&State) -> bool) {
        let mut changes = self.0.subscribe();
        while !condition(&changes.borrow_and_update()) {
            sleep(pause).await;
            // Cannot fail, because `self` owns the sender.
            let _ = changes.changed().await;
        }
    }

    /// Waits briefly until this agent follows a subscription to its class. Its session may start after it is ready.
    pub(crate) async fn wait_for_session(&self, name: &str) {
        let is_starting = || {
            let state = self.state();
            state.is_own(name) && !state.follows(name)
        };
        let deadline = Instant::now() + SESSION_TIMEOUT;
        while is_starting() && Instant::now() < deadline {
            sleep(SESSION_POLL_INTERVAL).await;
        }
    }

    /// Waits until the ledger includes the entry at `position`. The caller applies the timeout.
    async fn read_back(&self, position: Position) {
        // A record that does not count wakes nobody.
        while timeout(READ_BACK_INTERVAL, self.wait(READ_BACK_SPACING, |state| state.next > position))
            .await
            .is_err()
        {}
    }
}

/// What the agent and its replica are doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AgentFacts {
    /// Its revision is not the active one. An agent that is paused for a handover is still active.
    pub(crate) is_inactive: bool,
    /// The replica has caught up once, or is blocked at a command.
    pub(crate) can_vote: bool,
    /// Its outcomes differ from those of a majority of the class or from the history, or a resync may discard them.
    pub(crate) is_wrong: bool,
    /// It is wrong because its application lacks an acknowledged write.
    pub(crate) lacks_write: bool,
    /// The first command that may yet turn out to be such a write. Its events and all later ones wait.
    pub(crate) unsettled: Option<Position>,
    /// Another agent has differed from it, so it is no majority by itself.
    pub(crate) is_disputed: bool,
    /// The command that is held until a skip is decided.
    pub(crate) held: Option<Position>,
}

impl AgentFacts {
    /// Whether its events may leave without another agent's vote, as those for Kafka do.
    pub(crate) fn may_speak_alone(self) -> bool {
        !self.is_wrong && !self.is_disputed
    }

    /// What decides whether this agent's events may leave, for a subscription or for Kafka.
    pub(crate) fn of(replica: &Handle, handover: Option<&Handover>) -> Self {
        // This comes first, because the end of a resync makes the agent inactive.
        let is_resyncing = handover.is_some_and(Handover::is_resyncing);
        let unsettled = replica.history().first_unsettled(handover.is_some_and(Handover::is_open));
        let lacks_write = replica.history().lacks_write();
        Self {
            is_inactive: handover.is_some_and(Handover::is_inactive),
            can_vote: replica.with_progress(|progress| progress.reached || progress.blocked_at().is_some()),
            is_disputed: replica.history().is_disputed(),
            is_wrong: is_resyncing || lacks_write || replica.history().has_wrong_outcomes(),
            lacks_write,
            unsettled,
            held: replica.held_command(),
        }
    }
}

/// An endpoint's response.
#[derive(Clone, Debug, Default)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) retry_after: Option<Duration>,
    /// Where a redirect leads.
    pub(crate) location: Option<String>,
    /// The start of the body, unless the status is 2xx.
    pub(crate) excerpt: String,
}

/// What a session needs from the rest of the sidecar.
#[async_trait]
pub(crate) trait Host: Send + Sync {
    fn facts(&self) -> AgentFacts;

    /// Whether the replica delivered a command at one of these positions, or no longer knows.
    fn may_have_delivered(&self, positions: Range<Position>) -> bool;

    /// Whether the subscription's endpoint is paused, or not configured yet.
    fn is_paused(&self, subscription: &str) -> bool;

    /// The request in the configuration of the subscription's endpoint.
    fn request(&self, subscription: &str) -> Option<Request>;

    /// Makes one attempt, with a timeout. An error says why there is no response.
    async fn post(&self, subscription: &str, event: &Event) -> Result<Response, String>;
}
