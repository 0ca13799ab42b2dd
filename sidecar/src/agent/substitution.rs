//! Decides which agent serves in place of one whose results may be wrong.
//!
//! Such an agent leaves its Service only while it has a *substitute*: an agent of its class that could serve, and that
//! [ranks](crate::protocol::rank) before it. It keeps applying commands and voting, because it may have the only copy of a
//! write, and it serves again as soon as it has no substitute.

use decree_wire::heartbeat::{Trouble, reason};
use tokio::time::Instant;

use super::Agent;
use crate::protocol::rank::{Rank, Ranked};

impl Agent {
    /// The report that the application lacks an acknowledged write, if it does.
    pub(crate) fn missing_write(&self) -> Option<Trouble> {
        self.engine()?.replica.with_progress(|progress| {
            progress.warnings.iter().find(|warning| warning.reason == reason::WRITE_MISSING).cloned()
        })
    }

    /// Whether the application differs from another, and the class wants such an agent to leave its Service.
    fn has_diverged(&self) -> bool {
        self.engine().is_some_and(|engine| engine.replica.history().has_diverged()) && self.withdraws()
    }

    fn withdraws(&self) -> bool {
        // The agents with the original responses outvote it until enough of them have been replaced.
        if self.engine().is_some_and(|engine| engine.replica.history().has_accepted_difference()) {
            return false;
        }
        let Some(document) = self.document() else { return false };
        let class = document.class(self.pod().class.as_deref());
        class.is_some_and(|class| !document.report_divergence.contains(&class.name))
    }

    pub(crate) fn needs_substitute(&self) -> bool {
        (self.missing_write().is_some() || self.has_diverged()) && self.is_applying()
    }

    pub(crate) fn ranked(&self) -> Ranked<'_> {
        let rank = match self.engine() {
            _ if self.missing_write().is_some() => Rank::Unfit,
            Some(engine) if self.withdraws() => engine.replica.history().rank(),
            _ => Rank::Sound,
        };
        Ranked { rank, pod: &self.pod().name }
    }

    /// Whether the agents that rank below this one may leave their traffic to it. It may itself be withdrawn, because a
    /// better one then serves.
    pub(crate) fn can_substitute(&self) -> bool {
        self.is_applying() && self.missing_write().is_none() && self.unready().is_empty()
    }

    /// Whether such an agent has recently said so. Raft members say so over the peer port, and other agents in the log.
    pub(super) fn has_substitute(&self) -> bool {
        if self.member().is_some() {
            self.features().withdrawal.lock().has_substitute()
        } else {
            let own = self.ranked();
            self.features().peer_lag.lock().has_substitute(own, Instant::now())
        }
    }

    /// Whether this withdrawn agent stays in its Service, and forwards its requests.
    ///
    /// A resync and the release that carries it need a new pod. An `OrderedReady` StatefulSet creates none while an
    /// earlier one is unready, and this one may have the state that the resync is to keep.
    pub(crate) fn relays_until_resync(&self) -> bool {
        self.features().handover.has_resync_request() && self.withdrawn().is_some()
    }

    /// Why this agent's application takes no requests although it could. It still counts as ready for handovers.
    pub(crate) fn withdrawn(&self) -> Option<Trouble> {
        (self.has_diverged() && self.has_substitute() && self.is_applying()).then(|| Trouble {
            reason: reason::WITHDRAWN.into(),
            message: "This pod's results differ from another's, so its application takes no requests while that one serves. Run \
                      `decree check` to see which pods differ."
                .into(),
        })
    }
}
