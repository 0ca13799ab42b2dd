//! The openraft type configuration and aliases for the types derived from it.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use openraft::alias;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// The openraft type configuration. It uses standard Raft leader IDs, with at most one leader per term.
    pub TypeConfig:
        D = Proposal,
        R = (),
        NodeId = MemberId,
        Node = Member,
        Term = u64,
        LeaderId = openraft::impls::leader_id_std::LeaderId<Self::Term, Self::NodeId>,
);

/// A member's ID. It is generated with the member's disk and lost with it.
pub type MemberId = u64;

/// A member's address and failure domain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The agent's pod name.
    pub agent: String,
    /// The `host:port` of the member's peer listener.
    pub address: String,
    /// The failure domain, which is the Kubernetes node.
    pub zone: String,
}

/// All members of a group.
pub type Members = BTreeMap<MemberId, Member>;

/// A log entry's payload: the leader's timestamp and a record encoded by [`super::codec`].
///
/// The record is replicated and stored as opaque bytes. Only readers decode it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// The leader's clock at append time, in milliseconds since the Unix epoch. It never decreases along the
    /// log.
    pub log_time: i64,
    /// The encoded record.
    pub record: Bytes,
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes at {}", self.record.len(), self.log_time)
    }
}

/// A term and the candidate voted for in it.
pub type Vote = alias::VoteOf<TypeConfig>;
/// The term of the leader that appended an entry.
pub type CommittedLeaderId = alias::CommittedLeaderIdOf<TypeConfig>;
/// An entry's term and index.
pub type LogId = alias::LogIdOf<TypeConfig>;
/// A Raft log entry.
pub type Entry = alias::EntryOf<TypeConfig>;
/// An entry's payload: blank, a proposal or a membership.
pub type Payload = alias::PayloadOf<TypeConfig>;
/// A membership and the ID of the entry that set it.
pub type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
/// Snapshot metadata: the last included entry and the membership at that entry.
pub type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;
/// A snapshot, which consists of metadata only.
pub type Snapshot = alias::SnapshotOf<TypeConfig, ()>;
/// The callback for a write that has become durable.
pub type Flushed = openraft::storage::IOFlushed<TypeConfig>;
/// The last purged entry and the last entry of the log.
pub type LogState = openraft::LogState<TypeConfig>;
/// openraft's metrics for a member and its group.
pub type Metrics = openraft::RaftMetrics<TypeConfig>;

/// The response to a `RequestVote` or pre-vote request.
pub type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
/// An `AppendEntries` request or heartbeat.
pub type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
/// The result of an `AppendEntries` request: the last matching entry, or the reason for rejection.
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
/// The response to an `InstallSnapshot` request.
pub type SnapshotResponse = openraft::raft::SnapshotResponse<TypeConfig>;
/// A leadership transfer request.
pub type TransferRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;
/// The response to a [`TransferRequest`].
pub type TransferResponse = openraft::raft::TransferLeaderResponse<TypeConfig>;
/// The error that openraft returns once it has stopped.
pub(crate) type Fatal = openraft::errors::Fatal<TypeConfig>;
