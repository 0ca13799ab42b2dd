//! Implements openraft's network traits on top of a [`RaftTransport`].

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use super::channel::Channel;
use super::pipeline;
use super::rpc::{Error, RaftTransport, RpcEnvelope, RpcRequest, RpcResponse, RpcStream};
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

impl From<Error> for RpcFailure {
    fn from(error: Error) -> Self {
        match &error {
            // openraft backs off only after `Unreachable`.
            Error::NotSent(_) | Error::Refused(_) => Self::Unreachable(Unreachable::new(&error)),
            Error::NoAnswer(_) => Self::Network(NetworkError::new(&error)),
        }
    }
}

impl MemberClient {
    pub(super) fn envelope(&self, request: RpcRequest) -> RpcEnvelope {
        let Network { incarnation, from, .. } = &self.network;
        RpcEnvelope { incarnation: incarnation.clone(), from: *from, to: self.to, question: request }
    }

    /// Timeout for an append with entries.
    pub(super) fn append_timeout(&self) -> Duration {
        self.network.patience
    }

    async fn call(&self, request: RpcRequest, limit: Duration) -> Result<RpcResponse, Error> {
        self.network.ask.ask(&self.member, self.envelope(request), limit).await
    }

    /// Sends an `AppendEntries` RPC as a separate request. `limit` applies only if it has no entries.
    pub(super) async fn append(
        &self,
        request: AppendRequest,
        limit: Duration,
    ) -> Result<AppendResponse, Error> {
        let limit = if request.entries.is_empty() { limit } else { self.append_timeout() };
        match self.call(RpcRequest::Append(request), limit).await? {
            RpcResponse::Append(response) => Ok(response),
            other => Err(Error::unexpected(&other)),
        }
    }

    pub(super) async fn open_stream(&self) -> Option<Box<dyn RpcStream>> {
        self.network.ask.open_stream(self.to, &self.member, self.append_timeout()).await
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
        Ok(self.append(request, option.hard_ttl()).await?)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcFailure>>, RpcFailure>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let responses = pipeline::responses(requests, Channel::new(self, option.hard_ttl()));
        Box::pin(async { Ok(responses.err_into().boxed()) })
    }

    async fn vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, RpcFailure> {
        match self.call(RpcRequest::Vote(request), option.hard_ttl()).await? {
            RpcResponse::Vote(response) => Ok(response),
            other => Err(Error::unexpected(&other).into()),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcFailure> {
        match self.call(RpcRequest::PreVote(request), option.hard_ttl()).await? {
            RpcResponse::Vote(response) => Ok(response),
            other => Err(Error::unexpected(&other).into()),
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
            response = call => response.map_err(RpcFailure::from)?,
        };
        match response {
            RpcResponse::Snapshot(response) => Ok(response),
            other => Err(RpcFailure::from(Error::unexpected(&other)).into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferResponse, RpcFailure> {
        match self.call(RpcRequest::Transfer(request), option.hard_ttl()).await? {
            RpcResponse::Transfer(response) => Ok(response),
            other => Err(Error::unexpected(&other).into()),
        }
    }
}
