//! Handles RPCs from other members.

use std::fmt::Display;
use std::sync::Arc;

use super::rpc::{Error, RpcEnvelope, RpcRequest, RpcResponse};
use crate::backend::raft::membership::leave;
use crate::backend::raft::node::RaftNode;
use crate::backend::raft::read_index;
use crate::backend::raft::sequencer::Sequencer;
use crate::backend::raft::types::{Snapshot, SnapshotMeta, Vote};

/// Maximum number of records per forwarded batch. Each one stays in memory until it is committed.
const MAX_RECORDS: usize = 4096;

/// The local member's RPC handler.
#[derive(Clone, Debug)]
pub struct RpcHandler {
    local: Arc<RaftNode>,
    order: Arc<Sequencer>,
}

impl RpcHandler {
    /// Creates the handler.
    #[must_use]
    pub fn new(local: Arc<RaftNode>, order: Arc<Sequencer>) -> Self {
        Self { local, order }
    }

    /// Handles one RPC. Cancel safe. Must be called inside a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the RPC is for another incarnation or member, or if this member cannot serve it.
    pub async fn answer(&self, letter: RpcEnvelope) -> Result<RpcResponse, Error> {
        let RpcEnvelope { incarnation, from, to, question } = letter;
        let (own, id) = (&self.local.genesis.incarnation, self.local.id());
        if incarnation != own.0 {
            return Err(Error::Refused(format!(
                "this member belongs to incarnation {own}, but the request is for {incarnation}"
            )));
        }
        if to != id {
            return Err(Error::Refused(format!("this is member {id}, not {to}")));
        }
        // Proposals take the freeze guard later, when they are appended.
        let proposes = matches!(question, RpcRequest::Propose(_));
        let pass = if proposes { None } else { self.local.hold.pass().await };
        if pass.is_none() && !proposes {
            return Err(Error::Refused("this member is frozen for recovery".into()));
        }
        let raft = &self.local.raft;
        Ok(match question {
            RpcRequest::Vote(request) => RpcResponse::Vote(raft.vote(request).await.map_err(ended)?),
            RpcRequest::PreVote(request) => RpcResponse::Vote(raft.pre_vote(request).await.map_err(ended)?),
            RpcRequest::Append(request) => {
                if !request.entries.is_empty() {
                    self.local.room.for_entries().map_err(Error::Refused)?;
                }
                RpcResponse::Append(raft.append_entries(request).await.map_err(ended)?)
            }
            RpcRequest::Snapshot(vote, meta) => self.install(vote, meta).await?,
            RpcRequest::SnapshotWithPrefix(vote, meta, prefix) => {
                let prefix =
                    serde_json::from_str(&prefix).map_err(|error| Error::Refused(error.to_string()))?;
                self.local.store.offer_prefix(meta.last_log_id, prefix);
                self.install(vote, meta).await?
            }
            RpcRequest::Transfer(request) => {
                RpcResponse::Transfer(raft.handle_transfer_leader(request).await.map_err(ended)?)
            }
            RpcRequest::Propose(records) if records.len() > MAX_RECORDS => {
                return Err(Error::Refused(format!("more than {MAX_RECORDS} records in one request")));
            }
            RpcRequest::Propose(records) => RpcResponse::Propose(self.order.all(records).await),
            RpcRequest::Head => {
                RpcResponse::Head(read_index::leader_head(&self.local, read_index::READ_INDEX_TIMEOUT).await)
            }
            RpcRequest::Needed => RpcResponse::Needed(leave::needed(&self.local, from).await),
        })
    }

    async fn install(&self, vote: Vote, meta: SnapshotMeta) -> Result<RpcResponse, Error> {
        let installed = self.local.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: () }).await;
        installed.map(RpcResponse::Snapshot).map_err(ended)
    }
}

/// Maps an openraft shutdown error. The request may already have taken effect.
fn ended(error: impl Display) -> Error {
    Error::NoAnswer(error.to_string())
}
