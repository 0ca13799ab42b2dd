//! Chooses the run of entries that one step handles: a batch of commands, or entries that need no delivery.

use std::collections::VecDeque;
use std::sync::Arc;

use decree_wire::control::Control;
use decree_wire::document::batch::BatchLimits;
use decree_wire::document::skips::Skips;
use decree_wire::entry::Body;
use decree_wire::position::Position;

use super::decision::Decided;
use crate::replica::schema::{Attempts, ReplayTarget};

/// The inputs of a step that are particular to this replica, and that may change between steps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Conditions<'a> {
    pub(crate) skips: &'a Skips,
    pub(crate) attempts: &'a Attempts,
    /// A delivery has started and has no result.
    pub(crate) is_in_doubt: bool,
    /// Set if the application takes batches.
    pub(crate) batch_limits: Option<BatchLimits>,
    /// Set while the application's state is checked.
    pub(crate) state_check_interval_ms: Option<u64>,
    pub(crate) replay_target: Option<&'a ReplayTarget>,
    /// The first position at which commands with keys may overlap, if any may start now.
    pub(crate) overlap_from: Option<Position>,
    /// The last such position, while a reader needs the state of a prefix of the log.
    pub(crate) overlap_until: Option<Position>,
    /// A running command keeps being refused or is overdue, so nothing that can be postponed should wait for it.
    pub(crate) is_key_blocked: bool,
    /// There is little room for the bodies of further commands, so only the oldest one may start.
    pub(crate) is_short_of_space: bool,
}

impl Conditions<'_> {
    /// Whether `entry` is in a later interval of the state check than `log_time`.
    pub(super) fn is_state_check_due(&self, log_time: i64, entry: &Decided) -> bool {
        let index = |log_time: i64| u64::try_from(log_time).ok()?.checked_div(self.state_check_interval_ms?);
        index(entry.log_time) > index(log_time)
    }

    pub(super) fn admits(&self, entry: &Decided) -> bool {
        self.replay_target.is_none_or(|target| target.admits(entry.last()))
    }

    pub(super) fn is_skipped(&self, entry: &Decided) -> bool {
        entry.is_skipped(self.skips)
    }

    /// Whether the current instance may have processed the next command, which is at `position`.
    pub(super) fn may_have_received(&self, position: Position) -> bool {
        self.is_in_doubt || self.attempts.received().is_some_and(|batch| batch.contains(&position))
    }

    /// Whether `entry` may be part of a run of several that starts after `log_time`.
    fn may_share_run(&self, log_time: i64, entry: &Decided) -> bool {
        let class = &entry.settings.class;
        let is_ordinary = match entry.body() {
            Body::Command(command) => {
                // A request's rule may set a retry policy of its own.
                let has_rules = !class.rules.is_empty() || !class.idempotent_rules.is_empty();
                // Replicas form different batches, so a recorded call must belong to a single command.
                let may_call = entry.is_delivered() && class.extensions.records_calls();
                !(command.is_totals() || may_call || has_rules && command.request.is_some())
            }
            Body::Void(_) | Body::Control(Control::Barrier(_)) => true,
            Body::Control(Control::Settings(_) | Control::Snapshot(_) | Control::Unknown { .. }) => false,
        };
        is_ordinary
            && !self.attempts.is_suspect(entry.position())
            && !self.is_skipped(entry)
            && !self.is_state_check_due(log_time, entry)
            && entry.key.is_none()
            && self.admits(entry)
    }
}

/// The commands for the next request. The first is the one at the front of the queue. In a batch, duplicates, void
/// entries and read barriers may lie between them.
pub(super) fn commands(
    queue: &VecDeque<Arc<Decided>>,
    log_time: i64,
    limits: Option<BatchLimits>,
    conditions: &Conditions<'_>,
) -> Vec<Arc<Decided>> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    if let Some(limits) = limits
        && !conditions.is_in_doubt
    {
        for entry in queue.iter().take_while(|entry| conditions.may_share_run(log_time, entry)) {
            let Some(command) = entry.command() else { continue };
            bytes += command.payload.len();
            if batch.len() == limits.max_commands || bytes > limits.max_bytes {
                break;
            }
            batch.push(Arc::clone(entry));
        }
    }
    if batch.is_empty() {
        batch.extend(queue.front().cloned());
    }
    batch
}

/// The number of entries at the front of the queue that are recorded together without a delivery. At least one.
pub(super) fn undelivered(
    queue: &VecDeque<Arc<Decided>>,
    log_time: i64,
    conditions: &Conditions<'_>,
) -> usize {
    let is_in_run =
        |entry: &&Arc<Decided>| !entry.is_delivered() && conditions.may_share_run(log_time, entry);
    queue.iter().take_while(is_in_run).count().max(1)
}
