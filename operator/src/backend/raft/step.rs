//! The planner's output: the next bootstrap, recovery or membership step, along with side actions and
//! conditions.

use std::collections::BTreeMap;

use decree_wire::group::{Genesis, LogId, MemberId};
use decree_wire::member::Place;
use decree_wire::position::{Incarnation, Position};

use super::facts::Lost;
use crate::model::conditions::{Alert, Problem};

/// What to do and what to report in one round.
#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    /// The next step, or `None` if the group is stable or waiting.
    pub step: Option<Step>,
    /// What the group is waiting for.
    pub waiting: Option<&'static str>,
    /// Why no entry can be ordered, as reason and message. `None` if the group has a quorum.
    pub no_quorum: Option<(&'static str, String)>,
    /// Why the group is not ready.
    pub problems: Vec<Problem>,
    /// Warnings that do not affect readiness.
    pub alerts: Vec<Alert>,
    /// Pods whose readiness gate opens.
    pub opens: Vec<String>,
    /// Pods whose readiness gate stays closed, and why.
    pub closed: Vec<(String, GateReason)>,
    /// Pods whose sidecars are sent the group's genesis. This does not change the membership, so it is
    /// independent of the step.
    pub joins: Vec<String>,
    /// Pods whose sidecars are sent peer addresses that override those in their log.
    pub tells: Vec<(String, BTreeMap<MemberId, Place>)>,
    /// Pods whose sidecars may exit and keep their vote, because the replacement pod reuses the disk.
    pub let_go: Vec<String>,
    /// Pods whose sidecars hold a superseded epoch's log and are reset to join the current epoch.
    pub renews: Vec<String>,
}

/// Why a readiness gate is open or closed, as reason and message.
pub type GateReason = (&'static str, &'static str);

/// One step. Any step may be lost, delayed or repeated, and another operator may take the same step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Write a genesis to the status by compare-and-swap. Only planned if the status has no genesis, or one
    /// that no member was asked to start, or one that has definitely lost its quorum.
    Remember {
        /// The genesis to write.
        genesis: Genesis,
        /// The positions lost, or `None` for a first epoch or one that keeps every acknowledged entry.
        lost: Option<Lost>,
    },
    /// Ask a sidecar which log a decisions topic holds.
    Find {
        /// The sidecar's pod.
        pod: String,
        /// The topic.
        topic: String,
    },
    /// Write the genesis of an already started epoch to the status of a group that was deleted and
    /// re-created.
    Resume {
        /// The genesis as the pods report it, or as read from the decisions topic, in which case it has no
        /// first member.
        genesis: Genesis,
        /// The last position on the topic, or `None` if the genesis came from the pods.
        last: Option<Position>,
    },
    /// Stop members from participating in an epoch that cannot continue.
    Hold {
        /// Each member's pod and epoch.
        pods: Vec<(String, Incarnation)>,
    },
    /// Count the request in the status, then ask a held member to start the next epoch from its own log.
    Recover {
        /// The member's pod.
        pod: String,
        /// The genesis of the next epoch.
        genesis: Genesis,
        /// The member's location.
        place: Place,
    },
    /// Ask a sidecar to fence the decisions topic and report what it holds.
    Survey {
        /// The sidecar's pod.
        pod: String,
        /// The epoch that cannot continue.
        genesis: Genesis,
    },
    /// Count the request in the status, then ask the first member to start the next epoch from the decisions
    /// topic.
    Restore {
        /// The member's pod.
        pod: String,
        /// The genesis of the next epoch.
        genesis: Genesis,
        /// The member's location.
        place: Place,
    },
    /// Count the request in the status, then ask the first member to start an empty log.
    Initialize {
        /// The member's pod.
        pod: String,
        /// The genesis to start.
        genesis: Genesis,
        /// The member's location.
        place: Place,
    },
    /// Send a request to the leader.
    Lead {
        /// The leader's pod.
        pod: String,
        /// The request.
        order: LeaderRequest,
    },
}

/// A membership request to the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaderRequest {
    /// Add a learner, or update a member's address.
    Learner {
        /// The membership that the request is conditional on.
        seen: LogId,
        /// The member to add or update.
        id: MemberId,
        /// The member's location.
        place: Place,
    },
    /// Promote a learner to voter.
    Promote {
        /// The membership that the request is conditional on.
        seen: LogId,
        /// The learner to promote.
        id: MemberId,
        /// The voter that it replaces, if any.
        instead_of: Option<MemberId>,
    },
    /// Remove a member, or demote it to learner.
    Remove {
        /// The membership that the request is conditional on.
        seen: LogId,
        /// The member to remove or demote.
        id: MemberId,
        /// Whether the member stays as a learner.
        stays: bool,
    },
    /// Complete a joint configuration change that an earlier leader started.
    Settle {
        /// The membership that the request is conditional on.
        seen: LogId,
    },
    /// Transfer leadership to another voter.
    HandOver {
        /// The transfer target.
        to: MemberId,
    },
}
