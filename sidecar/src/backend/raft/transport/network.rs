//! Implements openraft's network traits on top of a [`RaftTransport`].

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use super::piggyback;
use super::rpc::{Error, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse};
use crate::backend::raft::types::{
    AppendRequest, AppendResponse, AppendResult, Member, MemberId, Snapshot, SnapshotResponse,
    TransferRequest, TransferResponse, TypeConfig, Vote, VoteRequest, VoteResponse,
};

/// Creates a client for each member.
#[derive(Clone, Debug)]
pub struct Network {
    /// The group's incarnation.
    pub incarnation: String,
    /// The local member's ID.
    pub from: MemberId,
    /// The transport.
    pub ask: Arc<dyn RaftTransport>,
    /// Timeout for requests that carry entries. It is generous because resending does not help a slow
    /// follower disk.
    pub patience: Duration,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = MemberClient;

    async fn new_client(&mut self, to: MemberId, member: &Member) -> MemberClient {
        MemberClient { network: self.clone(), to, member: member.clone() }
    }
}

/// The RPC client for one member.
#[derive(Debug)]
pub struct MemberClient {
    network: Network,
    to: MemberId,
    member: Member,
}

type RpcFailure = RPCError<TypeConfig>;

impl MemberClient {
    async fn call(&self, request: RpcRequest, limit: Duration) -> Result<RpcResponse, RpcFailure> {
        let Network { incarnation, from, ask: transport, .. } = &self.network;
        let envelope =
            RpcEnvelope { incarnation: incarnation.clone(), from: *from, to: self.to, question: request };
        transport.ask(&self.member, envelope, limit).await.map_err(|error| match &error {
            // openraft backs off only after `Unreachable`.
            Error::NotSent(_) | Error::Refused(_) => RPCError::Unreachable(Unreachable::new(&error)),
            Error::NoAnswer(_) => RPCError::Network(NetworkError::new(&error)),
        })
    }

    /// Sends an `AppendEntries` RPC with entries, a commit index, or both.
    async fn append(&self, request: AppendRequest, limit: Duration) -> Result<AppendResponse, RpcFailure> {
        let limit = if request.entries.is_empty() { limit } else { self.network.patience };
        match self.call(RpcRequest::Append(request), limit).await? {
            RpcResponse::Append(response) => Ok(response),
            other => Err(Self::unexpected(&other)),
        }
    }

    fn unexpected(response: &RpcResponse) -> RpcFailure {
        let what = format!("unexpected response type: {response:?}");
        RPCError::Unreachable(Unreachable::from_string(what))
    }
}

// Use the hard TTL, which is how long openraft waits for a response. The soft TTL is a quarter shorter.
impl RaftNetworkV2<TypeConfig> for MemberClient {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResponse, RpcFailure> {
        self.append(request, option.hard_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcFailure>>, RpcFailure>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let client = &*self;
        let limit = option.hard_ttl();
        let responses = piggyback::responses(requests, move |request| client.append(request, limit));
        Box::pin(async { Ok(responses.boxed()) })
    }

    async fn vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, RpcFailure> {
        match self.call(RpcRequest::Vote(request), option.hard_ttl()).await? {
            RpcResponse::Vote(response) => Ok(response),
            other => Err(Self::unexpected(&other)),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcFailure> {
        match self.call(RpcRequest::PreVote(request), option.hard_ttl()).await? {
            RpcResponse::Vote(response) => Ok(response),
            other => Err(Self::unexpected(&other)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse, StreamingError<TypeConfig>> {
        let call = self.call(RpcRequest::Snapshot(vote, snapshot.meta), self.network.patience);
        let response = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            response = call => response?,
        };
        match response {
            RpcResponse::Snapshot(response) => Ok(response),
            other => Err(Self::unexpected(&other).into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferResponse, RpcFailure> {
        match self.call(RpcRequest::Transfer(request), option.hard_ttl()).await? {
            RpcResponse::Transfer(response) => Ok(response),
            other => Err(Self::unexpected(&other)),
        }
    }
}
