//! Handles RPCs from other members.

use std::fmt::Display;
use std::sync::Arc;

use super::rpc::{Error, RpcEnvelope, RpcRequest, RpcResponse};
use crate::backend::raft::membership::leave;
use crate::backend::raft::node::{Leader, RaftNode};
use crate::backend::raft::read_index;
use crate::backend::raft::sequencer::Sequencer;
use crate::backend::raft::types::{Snapshot, SnapshotMeta, Vote};

/// Maximum number of records per forwarded batch. Each one stays in memory until it is committed.
const MAX_RECORDS: usize = 4096;

/// The local member's RPC handler.
#[derive(Clone, Debug)]
pub struct RpcHandler {
    node: Arc<RaftNode>,
    sequencer: Arc<Sequencer>,
    head: Option<read_index::Handle>,
}

impl RpcHandler {
    /// Creates the handler.
    #[must_use]
    pub fn new(node: Arc<RaftNode>, sequencer: Arc<Sequencer>) -> Self {
        Self { node, sequencer, head: None }
    }

    /// Lets the followers' requests for the head share this member's own.
    pub(crate) fn with_head(self, head: read_index::Handle) -> Self {
        Self { head: Some(head), ..self }
    }

    /// Handles one RPC. Cancel safe. Must be called inside a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the RPC is for another incarnation or member, or if this member cannot serve it.
    pub async fn handle(&self, envelope: RpcEnvelope) -> Result<RpcResponse, Error> {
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
        // Proposals take the freeze guard later, when they are appended.
        let is_proposal = matches!(request, RpcRequest::Propose(_));
        let guard = if is_proposal { None } else { self.node.hold.guard().await };
        if guard.is_none() && !is_proposal {
            return Err(Error::Refused("this member is frozen for recovery".into()));
        }
        let raft = &self.node.raft;
        Ok(match request {
            RpcRequest::Vote(message) => RpcResponse::Vote(raft.vote(message).await.map_err(ended)?),
            RpcRequest::PreVote(message) => RpcResponse::Vote(raft.pre_vote(message).await.map_err(ended)?),
            RpcRequest::Append(message) => {
                if !message.entries.is_empty() {
                    self.node.room.for_entries().map_err(Error::Refused)?;
                }
                RpcResponse::Append(raft.append_entries(message).await.map_err(ended)?)
            }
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
            RpcRequest::Needed => RpcResponse::Needed(leave::is_voter(&self.node, from).await),
        })
    }

    async fn head(&self) -> Option<u64> {
        match &self.head {
            Some(_) if self.node.leader() != Leader::Me => None,
            Some(head) => head.next().await.ok(),
            None => read_index::leader_head(&self.node, read_index::READ_INDEX_TIMEOUT).await,
        }
    }

    async fn install(&self, vote: Vote, meta: SnapshotMeta) -> Result<RpcResponse, Error> {
        let installed = self.node.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: () }).await;
        installed.map(RpcResponse::Snapshot).map_err(ended)
    }
}

/// Maps an openraft shutdown error. The request may already have taken effect.
fn ended(error: impl Display) -> Error {
    Error::NoAnswer(error.to_string())
}
