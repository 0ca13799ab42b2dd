//! How the replica's outcomes relate to those that its class has recorded.

use std::time::Duration;

use decree_wire::comparison::{AnsweredCommand, Responses};
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;
use tokio::time::Instant;

use crate::protocol::rank::Rank;
use crate::replica::state::ReplicaState;

/// The replica's part of the history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HistoryView<'a> {
    pub(super) state: &'a ReplicaState,
}

impl HistoryView<'_> {
    /// Notes that this agent has returned the outcome of the command at `position` to a client.
    pub(crate) fn acknowledge(&self, position: Position) {
        self.state.history.write().acknowledge(position);
    }

    /// Whether a record in the log shows that an agent of the class has finished the command at `position`.
    pub(crate) fn has_recorded(&self, position: Position) -> bool {
        self.state.history.read().has_recorded(position)
    }

    /// Whether the log still lacks the status of a command that this agent has just acknowledged, or its agreement.
    pub(crate) fn awaits_history_record(&self) -> bool {
        let history = self.state.history.read();
        history.awaits_record() || history.awaits_agreement()
    }

    /// Whether the outcomes differ from those of a majority of the class, or from the history.
    pub(crate) fn has_wrong_outcomes(&self) -> bool {
        let findings = &self.state.status.read().findings;
        findings.is_outvoted || findings.contradiction.is_some()
    }

    /// Whether an administrator has accepted responses in which the application differs from other agents.
    pub(crate) fn has_accepted_difference(&self) -> bool {
        self.state.status.read().findings.has_accepted_difference
    }

    /// Whether the application has failed a command that the log records as a success.
    pub(crate) fn lacks_write(&self) -> bool {
        !self.state.history.read().missing.is_empty()
    }

    /// The first command that the log may yet show to be such a one. Call this before [`Self::lacks_write`].
    pub(crate) fn first_unsettled(&self, is_handover_open: bool) -> Option<Position> {
        // A blocked replica would not read on after the handover either.
        let is_paused = is_handover_open && self.state.status.progress().blocked_at().is_none();
        self.state.history.first_unsettled(is_paused)
    }

    /// Whether the application is [disputed](crate::replica::dispute), so that it may not speak for its class alone.
    pub(crate) fn is_disputed(&self) -> bool {
        self.state.status.read().findings.is_disputed
    }

    /// What the comparisons with the other agents say about the application.
    pub(crate) fn rank(&self) -> Rank {
        let findings = &self.state.status.read().findings;
        if findings.is_outvoted {
            Rank::Outvoted
        } else if findings.is_disputed {
            Rank::Tied
        } else {
            Rank::Sound
        }
    }

    /// Whether the application is outvoted, or its dispute has lasted long enough to be reported. The agents of a majority
    /// are briefly disputed too.
    pub(crate) fn has_diverged(&self) -> bool {
        let findings = &self.state.status.read().findings;
        findings.is_outvoted || findings.has_warning(reason::DISPUTED)
    }

    /// The last commands that the current application instance has answered, oldest first.
    pub(crate) fn answered(&self) -> Vec<AnsweredCommand> {
        self.state.history.read().answered()
    }

    /// Fingerprints of the responses within the last `window`.
    pub(crate) fn recent_responses(&self, window: Duration) -> Option<Responses> {
        self.state.history.recent.lock().since(Instant::now().checked_sub(window)?)
    }
}
