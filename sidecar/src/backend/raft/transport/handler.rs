//! Handles RPCs from other members.

use std::fmt::Display;
use std::sync::Arc;

use super::refusals::LogFault;
use super::rpc::{AppendResponse, Error, RpcEnvelope, RpcRequest, RpcResponse, VoteRequest};
use crate::backend::raft::membership::leave;
use crate::backend::raft::node::{Leader, RaftNode};
use crate::backend::raft::read_index;
use crate::backend::raft::recovery::conflict::Commitment;
use crate::backend::raft::recovery::fence::Fence;
use crate::backend::raft::sequencer::Sequencer;
use crate::backend::raft::types::{AppendRequest, LogId, Snapshot, SnapshotMeta, Vote};

/// Maximum number of records per forwarded batch. Each one stays in memory until it is committed.
const MAX_RECORDS: usize = 4096;

/// The local member's RPC handler.
#[derive(Clone, Debug)]
pub(crate) struct RpcHandler {
    node: Arc<RaftNode>,
    sequencer: Arc<Sequencer>,
    head: Option<read_index::Handle>,
    fence: Arc<Fence>,
}

impl RpcHandler {
    /// Creates the handler.
    pub(crate) fn new(node: Arc<RaftNode>, sequencer: Arc<Sequencer>) -> Self {
        Self { node, sequencer, head: None, fence: Arc::default() }
    }

    /// Lets the followers' requests for the head share this member's own.
    pub(crate) fn with_head(self, head: read_index::Handle) -> Self {
        Self { head: Some(head), ..self }
    }

    pub(crate) fn with_fence(self, fence: Arc<Fence>) -> Self {
        Self { fence, ..self }
    }

    /// Handles one RPC. Cancel safe. Must be called inside a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the RPC is for another incarnation or member, or if this member cannot serve it.
    pub(crate) async fn handle(&self, envelope: RpcEnvelope) -> Result<RpcResponse, Error> {
        let RpcEnvelope { incarnation, from, to, question: request } = envelope;
        let current = &self.node.genesis.incarnation;
        let id = self.node.id();
        if incarnation != current.0 {
            return Err(Error::Refused(format!(
                "this member belongs to incarnation {current}, but the request is for {incarnation}"
            )));
        }
        if to != id {
            return Err(Error::Refused(format!("this is member {id}, not {to}")));
        }
        if let Some(why) = self.fence.refusal() {
            return Err(Error::Refused(why.into()));
        }
        // Proposals take the freeze guard later, when they are appended.
        let is_proposal = matches!(request, RpcRequest::Propose(_));
        let guard = if is_proposal { None } else { self.node.hold.guard().await };
        if guard.is_none() && !is_proposal {
            return Err(Error::Refused("this member is frozen for recovery".into()));
        }
        let raft = &self.node.raft;
        Ok(match request {
            RpcRequest::Vote(message) => self.vote(message).await?,
            RpcRequest::PreVote(VoteRequest { vote, last_log_id, .. }) => {
                let request = openraft::raft::VoteRequest::new(vote, last_log_id);
                RpcResponse::Vote(raft.pre_vote(request).await.map_err(ended)?)
            }
            RpcRequest::Append(message) => self.append(message).await?,
            RpcRequest::Snapshot(vote, meta) => self.install(vote, meta).await?,
            RpcRequest::SnapshotWithPrefix(vote, meta, prefix) => {
                let prefix =
                    serde_json::from_str(&prefix).map_err(|error| Error::Refused(error.to_string()))?;
                self.node.store.offer_prefix(meta.last_log_id, prefix);
                self.install(vote, meta).await?
            }
            RpcRequest::Transfer(message) => {
                RpcResponse::Transfer(raft.handle_transfer_leader(message).await.map_err(ended)?)
            }
            RpcRequest::Propose(records) if records.len() > MAX_RECORDS => {
                return Err(Error::Refused(format!("more than {MAX_RECORDS} records in one request")));
            }
            RpcRequest::Propose(records) => RpcResponse::Propose(self.sequencer.append(records).await),
            RpcRequest::Head => RpcResponse::Head(self.head().await),
            RpcRequest::HeadWithVote(vote) => {
                match read_index::witnessed_head(&self.node, from, vote).await {
                    Some(head) => RpcResponse::Head(Some(head)),
                    None => RpcResponse::Head(self.head().await),
                }
            }
            RpcRequest::Needed => RpcResponse::Needed(leave::is_voter(&self.node, from).await),
        })
    }

    async fn vote(&self, request: VoteRequest) -> Result<RpcResponse, Error> {
        let raft = &self.node.raft;
        let VoteRequest { vote, last_log_id, leadership_transfer } = request;
        let mut request = openraft::raft::VoteRequest::new(vote, last_log_id);
        if leadership_transfer {
            // openraft ignores the lease only for a transfer from the leader that this member follows, which the message
            // does not name. Assuming that leader is safe, because neither commits nor read barriers rely on the lease.
            let own_vote = raft.with_raft_state(|state| *state.vote_ref()).await.map_err(ended)?;
            request.leadership_transfer_from = Some(own_vote);
        }
        raft.vote(request).await.map(RpcResponse::Vote).map_err(ended)
    }

    async fn append(&self, request: AppendRequest) -> Result<RpcResponse, Error> {
        validate(&request)?;
        let appended = request.entries.iter().map(|entry| entry.log_id);
        self.check_conflict(request.vote, appended.chain(request.prev_log_id).chain(request.leader_commit))?;
        let is_empty = request.entries.is_empty();
        if !is_empty {
            self.node.room.for_entries().map_err(Error::Refused)?;
        }
        let AppendRequest { vote, prev_log_id, .. } = request;
        let response = AppendResponse::from(self.node.raft.append_entries(request).await.map_err(ended)?);
        if is_empty && let Some(previous) = prev_log_id {
            self.fence.observe_empty_append(vote, previous, &response);
        }
        Ok(RpcResponse::Append(response))
    }

    /// Stops the member if `entries` show that the leader lacks one that is committed here.
    fn check_conflict(&self, leader: Vote, entries: impl Iterator<Item = LogId>) -> Result<(), Error> {
        if Commitment::of(&self.node.store).is_contradicted(leader, entries) {
            self.fence.set_conflict();
            return Err(Error::Refused(LogFault::Conflict.refusal().into()));
        }
        Ok(())
    }

    async fn head(&self) -> Option<u64> {
        match &self.head {
            Some(_) if self.node.leader() != Leader::Me => None,
            Some(head) => head.next().await.ok(),
            None => read_index::leader_head(&self.node, read_index::READ_INDEX_TIMEOUT).await,
        }
    }

    async fn install(&self, vote: Vote, meta: SnapshotMeta) -> Result<RpcResponse, Error> {
        self.check_conflict(vote, meta.last_log_id.into_iter().chain(*meta.last_membership.log_id()))?;
        let installed = self.node.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: () }).await;
        installed.map(RpcResponse::Snapshot).map_err(ended)
    }
}

/// Refuses the appends that an outdated replication task of a 0.7.0 leader can produce, and that openraft would accept.
fn validate(request: &AppendRequest) -> Result<(), Error> {
    // The leader purged the entries that the task was reading.
    let expected = request.prev_log_id.map_or(0, |previous| previous.index().saturating_add(1));
    if request.entries.first().is_some_and(|first| first.log_id.index() != expected) {
        return Err(Error::Refused(format!("the appended entries do not start at index {expected}")));
    }
    // The leader was elected again, and may have replaced the entries of this term.
    if request.leader_commit.is_some_and(|commit| commit.leader_id.term > request.vote.leader_id.term) {
        return Err(Error::Refused("the commit index is from a later term than the request".into()));
    }
    Ok(())
}

/// Maps an openraft shutdown error. The request may already have taken effect.
fn ended(error: impl Display) -> Error {
    Error::NoAnswer(error.to_string())
}
