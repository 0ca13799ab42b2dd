//! The RPC messages that members exchange, and the transport trait that carries them.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use openraft::EntryPayload;
use openraft::raft::AppendError;
use serde::{Deserialize, Serialize};

use crate::backend::raft::types::{
    AppendRequest, AppendResult, LogId, Member, MemberId, SnapshotMeta, SnapshotResponse, TransferRequest,
    TransferResponse, TypeConfig, Vote, VoteResponse,
};

/// Sends RPCs to other members.
///
/// - Calls MUST complete within `limit` and MUST be cancel safe.
/// - Requests to the same member MAY be concurrent and MAY be reordered.
/// - The transport MUST NOT retry. The caller decides whether a request is safe to repeat.
#[async_trait]
pub trait RaftTransport: Send + Sync + fmt::Debug {
    /// Sends a request to `to` and returns the response.
    async fn ask(&self, to: &Member, envelope: RpcEnvelope, limit: Duration) -> Result<RpcResponse, Error>;

    /// Opens an ordered stream to member `id` within `limit`. Returns `None` if that fails, or if the transport has
    /// no streams. The caller then uses [`Self::ask`].
    async fn open_stream(&self, id: MemberId, to: &Member, limit: Duration) -> Option<Box<dyn RpcStream>> {
        let _ = (id, to, limit);
        None
    }
}

/// An ordered stream of RPCs to one member. The member MUST start the requests in order, and MUST respond in order.
/// After an error, the caller drops the stream.
#[async_trait]
pub trait RpcStream: Send {
    /// Queues a request. The caller limits how many have no response yet.
    ///
    /// # Errors
    /// Fails if the stream is broken.
    fn send(&mut self, envelope: RpcEnvelope) -> Result<(), Error>;

    /// Waits for the response to the oldest request that has none. MUST be cancel safe. The caller limits the time.
    async fn receive(&mut self) -> Result<RpcResponse, Error>;

    /// Whether a new stream would take the same path. If not, the caller should replace this one.
    fn is_current(&self) -> bool;
}

/// A request with its addressing information.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RpcEnvelope {
    /// The group's incarnation. The receiver rejects requests for any other.
    pub incarnation: String,
    /// The sender.
    pub from: MemberId,
    /// The intended receiver. It is checked because another member may have taken over the address.
    pub to: MemberId,
    /// The request.
    pub question: RpcRequest,
}

/// An RPC request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum RpcRequest {
    /// The `RequestVote` RPC.
    Vote(VoteRequest),
    /// The pre-vote RPC: would the receiver grant its vote?
    PreVote(VoteRequest),
    /// The `AppendEntries` RPC. It is a heartbeat if it has no entries.
    Append(AppendRequest),
    /// The `InstallSnapshot` RPC, with a metadata-only snapshot in place of purged entries.
    Snapshot(Vote, SnapshotMeta),
    /// A leadership transfer.
    Transfer(TransferRequest),
    /// Forwards records to the leader to be appended.
    Propose(Vec<Bytes>),
    /// Asks the leader for the end of the committed log (ReadIndex).
    Head,
    /// Asks the leader whether the sender is still a voter.
    Needed,
    /// Like [`RpcRequest::Snapshot`], with the effect of the purged entries as JSON.
    SnapshotWithPrefix(Vote, SnapshotMeta, String),
    /// Like [`RpcRequest::Head`], with the sender's current vote. That confirms the leader as a heartbeat's response would.
    /// Release 0.7.0 refuses it.
    HeadWithVote(Vote),
}

impl RpcRequest {
    /// Returns the name used in URL paths, metrics and logs.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Vote(_) => "vote",
            Self::PreVote(_) => "pre-vote",
            Self::Append(_) => "append",
            Self::Snapshot(..) | Self::SnapshotWithPrefix(..) => "snapshot",
            Self::Transfer(_) => "transfer",
            Self::Propose(_) => "propose",
            Self::Head | Self::HeadWithVote(_) => "head",
            Self::Needed => "needed",
        }
    }

    /// The records in the request, in order.
    pub(super) fn records(&self) -> impl Iterator<Item = &Bytes> + Clone {
        let (entries, proposed) = match self {
            Self::Append(request) => (&request.entries[..], &[][..]),
            Self::Propose(records) => (&[][..], &records[..]),
            _ => Default::default(),
        };
        let appended = entries.iter().filter_map(|entry| match &entry.payload {
            EntryPayload::Normal(proposal) => Some(&proposal.record),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        appended.chain(proposed)
    }
}

/// A `RequestVote` or pre-vote request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct VoteRequest {
    /// The vote that the candidate asks for.
    pub vote: Vote,
    /// The candidate's last entry.
    pub last_log_id: Option<LogId>,
    /// Whether a leader asked the candidate to take over. The receiver then ignores its leader's lease.
    pub leadership_transfer: bool,
}

impl From<openraft::raft::VoteRequest<TypeConfig>> for VoteRequest {
    fn from(request: openraft::raft::VoteRequest<TypeConfig>) -> Self {
        let openraft::raft::VoteRequest { vote, last_log_id, leadership_transfer_from } = request;
        Self { vote, last_log_id, leadership_transfer: leadership_transfer_from.is_some() }
    }
}

/// The response to the [`RpcRequest`] variant of the same name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RpcResponse {
    /// Response to [`RpcRequest::Vote`] and [`RpcRequest::PreVote`].
    Vote(VoteResponse),
    /// Response to [`RpcRequest::Append`].
    Append(AppendResponse),
    /// Response to [`RpcRequest::Snapshot`].
    Snapshot(SnapshotResponse),
    /// Response to [`RpcRequest::Transfer`].
    Transfer(TransferResponse),
    /// Response to [`RpcRequest::Propose`]: one result per record, in order.
    Propose(Vec<ProposeResult>),
    /// Response to [`RpcRequest::Head`]: the next index, or `None` if the receiver cannot confirm its
    /// leadership.
    Head(Option<u64>),
    /// Response to [`RpcRequest::Needed`], or `None` if the receiver cannot confirm its leadership.
    Needed(Option<bool>),
}

/// The response to an `AppendEntries` request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendResponse {
    /// The follower has every entry of the request.
    Success,
    /// The follower has the entries up to this one.
    PartialSuccess(Option<LogId>),
    /// The follower lacks the entry that precedes those of the request.
    Conflict,
    /// The follower has this later vote.
    HigherVote(Vote),
}

impl AppendResponse {
    /// Converts the response to a request whose entries follow `previous` and end at `last`.
    pub(super) fn into_result(
        self,
        previous: Option<LogId>,
        last: Option<LogId>,
    ) -> Result<AppendResult, Error> {
        match (self, previous) {
            (Self::Success, _) => Ok(Ok(last)),
            (Self::PartialSuccess(matching), _) => Ok(Ok(matching)),
            (Self::Conflict, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            // Every log accepts an append at its start.
            (Self::Conflict, None) => Err(Error::unexpected(&RpcResponse::Append(Self::Conflict))),
            (Self::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote))),
        }
    }
}

impl From<AppendResult> for AppendResponse {
    fn from(result: AppendResult) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

/// The result of proposing one record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProposeResult {
    /// Committed at this index.
    Ordered(u64),
    /// Not appended, because the receiver is not the leader, or not yet.
    NotLeader,
    /// Not appended, because the disk is full or publishing is blocked.
    NoRoom(String),
    /// Not appended, because the backlog is too large.
    Full,
    /// The record may or may not have been committed.
    Unknown(String),
}

/// An RPC failure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request was definitely not received.
    #[error("the member is unreachable: {0}")]
    NotSent(String),
    /// The request may have been received.
    #[error("the member did not respond: {0}")]
    NoAnswer(String),
    /// The member rejected the sender or the kind of request. The request had no effect.
    #[error("the member rejected the request: {0}")]
    Refused(String),
}

impl Error {
    /// The error for a response that does not fit its request. openraft backs off after it.
    pub(super) fn unexpected(response: &RpcResponse) -> Self {
        Self::Refused(format!("unexpected response type: {response:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_election_after_a_transfer_is_marked_as_one() {
        let mut request = openraft::raft::VoteRequest::new(Vote::new(4, 8), None);
        assert!(!VoteRequest::from(request.clone()).leadership_transfer);
        request.leadership_transfer_from = Some(Vote::new_committed(3, 7));
        assert!(VoteRequest::from(request).leadership_transfer);
    }

    #[test]
    fn a_conflict_at_the_start_of_the_log_is_an_error() {
        assert!(matches!(AppendResponse::Conflict.into_result(None, None), Err(Error::Refused(_))));
    }

    #[test]
    fn request_kinds_are_valid_path_segments() {
        for request in [RpcRequest::Head, RpcRequest::Propose(vec![])] {
            assert!(request.kind().bytes().all(|b| b.is_ascii_lowercase() || b == b'-'));
        }
    }
}
