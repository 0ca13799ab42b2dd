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
use super::endpoint::Endpoint;
use super::pipeline;
use super::rpc::{Error, RaftTransport, RpcRequest, RpcResponse};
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
        let Self { incarnation, from, ask: transport, patience: append_timeout } = self.clone();
        MemberClient(Endpoint { incarnation, from, to, member: member.clone(), transport, append_timeout })
    }
}

/// The RPC client for one member.
#[derive(Debug)]
pub struct MemberClient(Endpoint);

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

// Use the hard TTL, which is how long openraft waits for a response. The soft TTL is a quarter shorter.
impl RaftNetworkV2<TypeConfig> for MemberClient {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResponse, RpcFailure> {
        Ok(self.0.append(request, option.hard_ttl()).await?)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcFailure>>, RpcFailure>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let responses = pipeline::responses(requests, Channel::new(&self.0, option.hard_ttl()));
        Box::pin(async { Ok(responses.err_into().boxed()) })
    }

    async fn vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, RpcFailure> {
        match self.0.call(RpcRequest::Vote(request), option.hard_ttl()).await? {
            RpcResponse::Vote(response) => Ok(response),
            other => Err(Error::unexpected(&other).into()),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcFailure> {
        match self.0.call(RpcRequest::PreVote(request), option.hard_ttl()).await? {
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
        let call = self.0.call(RpcRequest::Snapshot(vote, snapshot.meta), self.0.append_timeout);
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
        match self.0.call(RpcRequest::Transfer(request), option.hard_ttl()).await? {
            RpcResponse::Transfer(response) => Ok(response),
            other => Err(Error::unexpected(&other).into()),
        }
    }
}
