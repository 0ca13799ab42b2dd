//! Builds the plan for a group that currently has no quorum.

use crate::backend::raft::step::Plan;

/// A plan with no step that reports why nothing can be ordered.
pub(super) fn no_quorum(reason: &'static str, message: impl Into<String>) -> Plan {
    Plan { no_quorum: Some((reason, message.into())), ..Plan::default() }
}
