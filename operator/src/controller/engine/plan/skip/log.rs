//! Log identity for skip decisions: which epoch a position belongs to.

use decree_wire::ancestor::{self, Ancestor};
use decree_wire::document::skips::Place;
use decree_wire::heartbeat::Heartbeat;
use decree_wire::position::{Incarnation, Position};

use crate::remediation::detector::suspect::AgentView;

/// A log's current epoch and its predecessors.
#[derive(Clone, Copy, Debug)]
pub struct Log<'a> {
    /// The current epoch.
    pub own: &'a Incarnation,
    /// Earlier epochs. Only a group's log has any.
    pub ancestors: &'a [Ancestor],
}

impl Log<'_> {
    pub(super) fn place(self, position: Position) -> Place {
        Place { log: ancestor::epoch_at(self.own, self.ancestors, position).clone(), position }
    }

    /// Whether `epoch` is one of this log's epochs. An epoch never reuses a predecessor's positions.
    pub(super) fn has_epoch(self, epoch: &Incarnation) -> bool {
        self.own == epoch || self.ancestors.iter().any(|ancestor| ancestor.incarnation == *epoch)
    }

    /// The agent's heartbeat, if it refers to this log. A position in a replaced log is a different command.
    pub(super) fn heartbeat_of(self, agent: &AgentView) -> Option<&Heartbeat> {
        agent.heartbeat.as_ref().filter(|heartbeat| self.is_followed_by(heartbeat))
    }

    pub(super) fn is_followed_by(self, heartbeat: &Heartbeat) -> bool {
        heartbeat.incarnation.as_ref().is_some_and(|epoch| self.has_epoch(epoch))
    }

    /// Whether the heartbeat refers to a different log.
    pub(super) fn is_foreign(self, heartbeat: &Heartbeat) -> bool {
        heartbeat.incarnation.as_ref().is_some_and(|epoch| !self.has_epoch(epoch))
    }
}
