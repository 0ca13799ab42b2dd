//! Addresses a leader's or a candidate's RPCs to one member.

use std::sync::Arc;
use std::time::Duration;

use super::rpc::{AppendResponse, Error, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse, RpcStream};
use crate::backend::raft::types::{AppendRequest, Member, MemberId};

#[derive(Debug)]
pub(super) struct Endpoint {
    pub(super) incarnation: String,
    pub(super) from: MemberId,
    pub(super) to: MemberId,
    pub(super) member: Member,
    pub(super) transport: Arc<dyn RaftTransport>,
    /// Timeout for an append with entries.
    pub(super) append_timeout: Duration,
}

impl Endpoint {
    pub(super) fn envelope(&self, request: RpcRequest) -> RpcEnvelope {
        RpcEnvelope { incarnation: self.incarnation.clone(), from: self.from, to: self.to, question: request }
    }

    pub(super) async fn call(&self, request: RpcRequest, limit: Duration) -> Result<RpcResponse, Error> {
        self.transport.ask(&self.member, self.envelope(request), limit).await
    }

    /// Sends an `AppendEntries` RPC as a separate request. `limit` applies only if it has no entries.
    pub(super) async fn append(
        &self,
        request: AppendRequest,
        limit: Duration,
    ) -> Result<AppendResponse, Error> {
        let limit = if request.entries.is_empty() { limit } else { self.append_timeout };
        match self.call(RpcRequest::Append(request), limit).await? {
            RpcResponse::Append(response) => Ok(response),
            other => Err(Error::unexpected(&other)),
        }
    }

    pub(super) async fn open_stream(&self) -> Option<Box<dyn RpcStream>> {
        self.transport.open_stream(self.to, &self.member, self.append_timeout).await
    }
}
