//! The JSON API on the peer listener through which the operator manages a group's members.
//!
//! Membership changes use optimistic concurrency. Each request carries the [`LogId`] of the membership that
//! the caller observed, and the leader responds with 409 if a different one is in effect. Only one of two
//! concurrent changes succeeds, and delayed requests are harmless.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::document::skips::SkipRecord;
use crate::group::{Genesis, LogId, MemberId};
use crate::position::{Incarnation, Position};
use crate::settings::Settings;

/// Request paths.
pub mod path {
    /// `GET` from any member. Returns [`super::Member`].
    pub const MEMBER: &str = "/v1/member";
    /// `POST` [`super::Initialize`] to the first member. Idempotent.
    pub const INITIALIZE: &str = "/v1/group/initialize";
    /// `POST` [`super::Join`] to a sidecar that is about to be added. Idempotent.
    pub const JOIN: &str = "/v1/group/join";
    /// `POST` [`super::Places`] to any member. Idempotent.
    pub const PLACES: &str = "/v1/group/places";
    /// `POST` [`super::Hold`] to any member of a group that has lost its quorum. Idempotent.
    pub const HOLD: &str = "/v1/group/hold";
    /// `POST` [`super::Recover`] to a held member. Idempotent.
    pub const RECOVER: &str = "/v1/group/recover";
    /// `POST` [`super::Survey`] to any member. Returns [`super::Surveyed`], or 503 while in progress.
    /// Idempotent.
    pub const SURVEY: &str = "/v1/group/survey";
    /// `POST` [`super::Find`] to a sidecar that is not in a group yet. Returns [`super::Found`], or 503 while
    /// in progress. Idempotent.
    pub const FIND: &str = "/v1/group/find";
    /// `POST` [`super::Recover`] to the member that bootstraps the next epoch from S3 or the decisions topic.
    /// The restore runs in the background, and [`super::Member::restores`] is set until it finishes. Idempotent.
    pub const RESTORE: &str = "/v1/group/restore";
    /// `GET` from any sidecar. Returns the [`crate::snapshot::Archived`] log in S3, `null` if there is none,
    /// or 503 if S3 cannot be read.
    pub const ARCHIVE: &str = "/v1/group/archive";
    /// `POST` with no body to a terminating voter whose pod will be recreated with the same volume. The
    /// member keeps its vote and exits without waiting for a replacement. Idempotent.
    pub const LET_GO: &str = "/v1/group/let-go";
    /// `POST` [`super::Learner`] to the leader.
    pub const LEARNER: &str = "/v1/group/learner";
    /// `POST` [`super::Promote`] to the leader.
    pub const PROMOTE: &str = "/v1/group/promote";
    /// `POST` [`super::Remove`] to the leader.
    pub const REMOVE: &str = "/v1/group/remove";
    /// `POST` [`super::Settle`] to the leader.
    pub const SETTLE: &str = "/v1/group/settle";
    /// `POST` [`super::HandOver`] to the leader.
    pub const HAND_OVER: &str = "/v1/group/hand-over";
    /// `POST` [`super::Scan`] to any member that has a log. Returns [`super::Scanned`].
    pub const SCAN: &str = "/v1/group/scan";
    /// `POST` [`crate::settings::Settings`] to the leader to append them. Returns [`super::Ordered`]. The
    /// entry may be in the log even after an error, so scan before retrying.
    pub const SETTINGS: &str = "/v1/group/settings";
    /// `GET` from the leader. Returns a list with one [`crate::heartbeat::ReceivedHeartbeat`] per agent
    /// that has reported.
    pub const HEARTBEATS: &str = "/v1/heartbeats";
}

/// A sidecar's own Raft status and its view of the group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// The sidecar's [`crate::PROTOCOL_LEVEL`].
    pub level: u32,
    /// The member ID, which exists even before the sidecar joins a group.
    pub id: MemberId,
    /// The pod's name.
    pub pod: String,
    /// The genesis that the member has accepted, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub genesis: Option<Genesis>,
    /// The current Raft role.
    pub role: Role,
    /// The current Raft term.
    pub term: u64,
    /// The leader, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<MemberId>,
    /// Index of the last log entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<u64>,
    /// Term of the last log entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_term: Option<u64>,
    /// Whether a [`Hold`] request has stopped the member's participation in this epoch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// The epoch for which the member is restoring the log from the decisions topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restores: Option<Incarnation>,
    /// Whether the member may exit while keeping its vote; see [`path::LET_GO`].
    #[serde(default)]
    pub let_go: bool,
    /// The timings that the member started with. `None` if it has no log yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timings: Option<Timings>,
    /// Address overrides from [`Places`], in addition to the membership in the log.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub places: BTreeMap<MemberId, Place>,
    /// The last index known to be committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed: Option<u64>,
    /// The membership in the member's log, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub membership: Option<Membership>,
    /// Replication status, reported only by the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leads: Option<Leads>,
    /// The skips that the member respects, from its configuration and its volume.
    #[serde(default, skip_serializing_if = "SkipRecord::is_empty")]
    pub skips: SkipRecord,
    /// Why a dedicated voter could not do a leader's work, such as archiving the log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cannot_lead: Option<String>,
}

/// A member's Raft timings, fixed for the lifetime of its process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Timings {
    /// Election timeout, in milliseconds.
    pub election_timeout_ms: u64,
    /// Heartbeat interval, in milliseconds.
    pub heartbeat_interval_ms: u64,
}

/// A sidecar's Raft role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Role {
    /// Not in the group: its log is empty, or it was removed.
    #[default]
    Outside,
    /// Replicates the log but does not vote.
    Learner,
    /// A voter that follows a leader.
    Follower,
    /// A voter that is running for election.
    Candidate,
    /// A voter that believes it is the leader.
    Leader,
}

/// A group's membership configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Membership {
    /// The log entry that holds this membership.
    pub at: LogId,
    /// Whether the reporting member knows that entry to be committed.
    pub committed: bool,
    /// The voter sets: two during joint consensus, each needing a quorum, and otherwise one.
    pub voters: Vec<Vec<MemberId>>,
    /// All members, voters and learners.
    pub members: BTreeMap<MemberId, Place>,
}

/// A member's address and failure domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Place {
    /// The pod's name.
    pub pod: String,
    /// `host:port` of the peer listener.
    pub address: String,
    /// The failure domain: the Kubernetes node.
    pub zone: String,
}

/// Replication status known only to the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Leads {
    /// Milliseconds since a quorum last acknowledged the leader. `None` if it never has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum_seen_ms: Option<u64>,
    /// Progress of the other members.
    pub others: BTreeMap<MemberId, Other>,
}

/// The leader's view of another member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Other {
    /// The last index known to be replicated to the member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched: Option<u64>,
    /// Milliseconds since the member last responded. `None` if it never has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen_ms: Option<u64>,
}

/// Bootstraps the group with the recipient as its only voter.
///
/// Rejected (409) if the member is not `genesis.first`, has accepted another genesis, or has a log from
/// another bootstrap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Initialize {
    /// The genesis to bootstrap with.
    pub genesis: Genesis,
    /// The recipient's own address.
    pub place: Place,
}

/// Prepares the recipient to be added by the group's leader. Rejected (409) if it has accepted another
/// genesis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Join {
    /// The group's genesis.
    pub genesis: Genesis,
}

/// Overrides member addresses until the log's membership changes them.
///
/// A restarted member has a new address, and without a leader that change cannot be committed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Places {
    /// The group's epoch. A member of another epoch rejects the request (409).
    pub incarnation: Incarnation,
    /// The current address of each member.
    pub places: BTreeMap<MemberId, Place>,
}

/// Freezes a member before recovery, after an administrator has accepted the data loss.
///
/// The member stops voting and campaigning in this epoch, and its log no longer changes. Rejected (409) by a
/// member of another epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The epoch that lost its quorum.
    pub incarnation: Incarnation,
}

/// Moves a held member to the next epoch.
///
/// The first member of the new genesis keeps its log. Any other member discards its log, takes a new ID and
/// must be added again. Rejected (409) if the member is not held, is not in an ancestor epoch, or is the
/// first member and its log does not match the genesis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recover {
    /// The genesis of the next epoch.
    pub genesis: Genesis,
    /// The recipient's own address.
    pub place: Place,
}

/// Fences the epoch's publisher, then checks how much of the log is on the decisions topic.
///
/// Rejected (409) if the member has no exactly-once decisions topic configured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// The epoch that lost its quorum.
    pub genesis: Genesis,
}

/// The final extent of the log on the decisions topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Surveyed {
    /// The last entry from this epoch or an ancestor. `None` if there is none or it is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<LogId>,
    /// Whether the topic has the log from its beginning, with no records trimmed.
    pub whole: bool,
}

/// Checks which log a decisions topic holds, before the group that will publish to it exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Find {
    /// Name of the topic on the member's configured brokers.
    pub topic: String,
}

/// The owner of the log on a decisions topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Found {
    /// No group has written to the topic.
    Nothing,
    /// The topic holds the log of the member's engine.
    Log {
        /// The latest epoch, reconstructed from the topic. Its first member is unknown
        /// ([`MemberId::UNKNOWN`]). Its durability is `Published` only if the topic records that, which older
        /// sidecars did not do.
        genesis: Genesis,
        /// The last position on the topic.
        last: Position,
    },
    /// The topic holds another engine's log or unrelated records.
    Other {
        /// A description of what was found.
        why: String,
    },
}

/// Adds a learner or updates a member's address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Learner {
    /// The membership that this change is based on.
    pub seen: LogId,
    /// The member to add or update.
    pub id: MemberId,
    /// The member's address.
    pub place: Place,
}

/// Promotes a learner to voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Promote {
    /// The membership that this change is based on.
    pub seen: LogId,
    /// The learner to promote.
    pub id: MemberId,
    /// A voter to demote to learner in the same change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instead_of: Option<MemberId>,
}

/// Removes or demotes a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Remove {
    /// The membership that this change is based on.
    pub seen: LogId,
    /// The member to remove or demote.
    pub id: MemberId,
    /// Whether to keep the member as a learner.
    #[serde(default)]
    pub stays: bool,
}

/// Completes a joint consensus change that a previous leader started, keeping the new voter set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settle {
    /// The joint membership.
    pub seen: LogId,
}

/// Transfers leadership to another voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandOver {
    /// The transfer target.
    pub to: MemberId,
}

/// Searches the committed log for the next settings entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    /// Start position. Defaults to the beginning of the log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Position>,
}

/// Result of a bounded [`Scan`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Scanned {
    /// A settings entry was found.
    Settings {
        /// The entry's position.
        position: Position,
        /// The entry's content.
        settings: Box<Settings>,
    },
    /// A settings entry was found, but the member cannot parse it.
    Unreadable {
        /// The parse error.
        why: String,
    },
    /// The scan reached the end without finding a settings entry.
    Nothing {
        /// The log's next position.
        next: Position,
    },
    /// The scan reached its limit and must be continued.
    Unfinished {
        /// The position to continue from.
        next: Position,
        /// The known end of the log.
        end: Position,
    },
}

/// Confirms that an entry is ordered and durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ordered {
    /// The entry's position.
    pub position: Position,
}
