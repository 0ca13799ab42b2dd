//! How far erasures have come in this pod, and what follows for its status. No I/O.

use decree_wire::document::erasure::Policy;
use decree_wire::position::Position;
use serde::Serialize;

use crate::protocol::erasure::{Erasure, position};

/// Each of the erasures is at most as late as the one before it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::snapshot) struct Progress {
    /// The last one that has begun, as far as this pod knows.
    pub(super) begun: Option<Erasure>,
    /// The last one at the replica's position. Its journal has nothing earlier.
    pub(super) applied: Option<Erasure>,
    /// The snapshots and the log no longer reach back before this one.
    pub(super) trimmed: Option<Erasure>,
    /// Nothing on this pod's disk does.
    pub(super) local: Option<Erasure>,
    /// Nothing on any Raft member's disk does.
    pub(super) finished: Option<Erasure>,
    /// The kept copy of the volume may be from before the erasure at this position. A new pod's is not, and a handover needs it.
    pub(super) kept_copy_predates: Option<Position>,
    /// Why `trimmed` is not `begun`.
    pub(super) trim_obstacle: Option<String>,
    /// Why `finished` is not `trimmed`.
    pub(super) finish_obstacle: Option<String>,
    /// When this process first had a time limit.
    pub(super) since: Option<i64>,
}

/// The `snapshots.erasure` section of `/status`.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::snapshot) struct ErasureStatus {
    position: Option<Position>,
    pub(in crate::snapshot) erased_before: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    waits_for: Option<String>,
}

/// Moves `current` forward, but never back.
pub(super) fn advance(current: &mut Option<Erasure>, new: Option<Erasure>) {
    if position(new) > position(*current) {
        *current = new;
    }
}

impl Progress {
    fn obstacle(&self) -> Option<String> {
        if position(self.finished) < position(self.trimmed) {
            self.finish_obstacle.clone()
        } else if position(self.trimmed) < position(self.begun) {
            self.trim_obstacle.clone()
        } else {
            None
        }
    }

    pub(in crate::snapshot) fn status(&self) -> ErasureStatus {
        ErasureStatus {
            position: position(self.finished),
            erased_before: self.finished.map(|erasure| erasure.time),
            waits_for: self.obstacle(),
        }
    }

    /// The message of `ErasureOverdue`.
    pub(in crate::snapshot) fn overdue(&self, policy: &Policy, now: i64) -> Option<String> {
        if let Some(obstacle) = policy.obstacle() {
            return Some(format!("Nothing is erased: {obstacle}."));
        }
        let first_known = self.begun.map(|erasure| erasure.time).into_iter().chain(self.since).min();
        let since = self.finished.map(|erasure| erasure.time).or(first_known)?;
        if now <= since.saturating_add_unsigned(policy.after_ms) {
            return None;
        }
        let cause = self.obstacle().unwrap_or("a ready pod, and protocol level 23".into());
        Some(format!("Deleted data may have outlasted snapshots.eraseAfter. The erasure waits for {cause}."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_limit_counts_from_the_last_finished_erasure_and_the_message_has_the_cause() {
        let policy = Policy {
            after_ms: 100_000,
            retain_ms: 0,
            keep: 3,
            class_without_state: None,
            is_pulsar: false,
            has_group_topics: false,
        };
        let at = |time: i64| {
            Some(Erasure { position: Position(time.unsigned_abs()), before: Position(0), time, forced: None })
        };
        let mut progress = Progress { since: Some(10), ..Progress::default() };
        assert_eq!(progress.overdue(&policy, 100_010), None);
        assert!(progress.overdue(&policy, 100_011).unwrap().ends_with("protocol level 23."));

        progress.finished = at(20);
        progress.trimmed = at(50_000);
        progress.finish_obstacle = Some("pod b".into());
        assert_eq!(progress.overdue(&policy, 100_020), None);
        assert!(progress.overdue(&policy, 100_021).unwrap().ends_with("waits for pod b."));
        advance(&mut progress.finished, at(50_000));
        advance(&mut progress.finished, at(20));
        assert_eq!(progress.overdue(&policy, 100_021), None);
        assert!(progress.overdue(&Policy { keep: 1, ..policy }, 0).unwrap().contains("two snapshots"));
    }
}
