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
        Place { log: ancestor::life(self.own, self.ancestors, position).clone(), position }
    }

    /// Whether `life` is one of this log's epochs. An epoch never reuses a predecessor's positions.
    pub(super) fn has(self, life: &Incarnation) -> bool {
        self.own == life || self.ancestors.iter().any(|before| before.incarnation == *life)
    }

    /// The agent's heartbeat, if it refers to this log. A position in a replaced log is a different command.
    pub(super) fn of(self, agent: &AgentView) -> Option<&Heartbeat> {
        agent.heartbeat.as_ref().filter(|said| self.is_of(said))
    }

    pub(super) fn is_of(self, said: &Heartbeat) -> bool {
        said.incarnation.as_ref().is_some_and(|life| self.has(life))
    }

    /// Whether the heartbeat refers to a different log.
    pub(super) fn is_left_by(self, said: &Heartbeat) -> bool {
        said.incarnation.as_ref().is_some_and(|life| !self.has(life))
    }
}
