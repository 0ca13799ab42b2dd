//! Implements openraft's network traits on top of a [`RaftTransport`].

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use super::catch_up::CatchUpBudget;
use super::channel::Channel;
use super::endpoint::Endpoint;
use super::heartbeat::HeartbeatSender;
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
        let endpoint = Endpoint { incarnation, from, to, member: member.clone(), transport, append_timeout };
        MemberClient { endpoint, heartbeats: None, catch_up: CatchUpBudget::default() }
    }

    async fn new_heartbeat_client(&mut self, to: MemberId, member: &Member) -> MemberClient {
        MemberClient { heartbeats: Some(HeartbeatSender::default()), ..self.new_client(to, member).await }
    }
}

/// A [`Network`] whose clients share one budget for lagging followers.
#[derive(Debug)]
pub(crate) struct BudgetedNetwork {
    network: Network,
    catch_up: CatchUpBudget,
}

impl From<Network> for BudgetedNetwork {
    fn from(network: Network) -> Self {
        Self { network, catch_up: CatchUpBudget::default() }
    }
}

impl RaftNetworkFactory<TypeConfig> for BudgetedNetwork {
    type Network = MemberClient;

    async fn new_client(&mut self, to: MemberId, member: &Member) -> MemberClient {
        MemberClient { catch_up: self.catch_up.clone(), ..self.network.new_client(to, member).await }
    }

    async fn new_heartbeat_client(&mut self, to: MemberId, member: &Member) -> MemberClient {
        self.network.new_heartbeat_client(to, member).await
    }
}

/// The RPC client for one member.
#[derive(Debug)]
pub struct MemberClient {
    endpoint: Endpoint,
    /// Set if this client carries only heartbeats.
    heartbeats: Option<HeartbeatSender>,
    catch_up: CatchUpBudget,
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

// Use the hard TTL, which is how long openraft waits for a response. The soft TTL is a quarter shorter.
impl RaftNetworkV2<TypeConfig> for MemberClient {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResponse, RpcFailure> {
        Ok(self.endpoint.append(request, option.hard_ttl()).await?)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcFailure>>, RpcFailure>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let endpoint = &self.endpoint;
        let responses = match &self.heartbeats {
            Some(heartbeats) => requests
                .then(move |request| heartbeats.send(endpoint, request, option.clone()))
                .err_into()
                .boxed(),
            None => {
                let channel = Channel::new(endpoint, option.hard_ttl());
                pipeline::responses(requests, channel, self.catch_up.clone()).err_into().boxed()
            }
        };
        Box::pin(async { Ok(responses) })
    }

    async fn vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, RpcFailure> {
        match self.endpoint.call(RpcRequest::Vote(request), option.hard_ttl()).await? {
            RpcResponse::Vote(response) => Ok(response),
            other => Err(Error::unexpected(&other).into()),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcFailure> {
        match self.endpoint.call(RpcRequest::PreVote(request), option.hard_ttl()).await? {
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
        let call =
            self.endpoint.call(RpcRequest::Snapshot(vote, snapshot.meta), self.endpoint.append_timeout);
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
        match self.endpoint.call(RpcRequest::Transfer(request), option.hard_ttl()).await? {
            RpcResponse::Transfer(response) => Ok(response),
            other => Err(Error::unexpected(&other).into()),
        }
    }
}
