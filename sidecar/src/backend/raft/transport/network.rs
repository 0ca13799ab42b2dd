//! Implements openraft's network traits on top of a [`RaftTransport`].

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::VoteRequest;
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use super::catch_up::CatchUpBudget;
use super::channel::Channel;
use super::endpoint::Endpoint;
use super::pipeline;
use super::rpc::{Error, RaftTransport, RpcRequest, RpcResponse};
use crate::backend::raft::types::{
    AppendRequest, AppendResult, Member, MemberId, Snapshot, SnapshotResponse, TransferRequest,
    TransferResponse, TypeConfig, Vote, VoteResponse,
};

/// Timeout for an append without entries, in heartbeat intervals. That is at most one election timeout.
///
/// With a single interval, a longer round trip would cost an idle leader its lease, and it would refuse all proposals.
const HEARTBEAT_TIMEOUT_INTERVALS: u32 = 5;

/// Creates a client for each member.
#[derive(Debug)]
pub(crate) struct Network {
    incarnation: String,
    from: MemberId,
    transport: Arc<dyn RaftTransport>,
    append_timeout: Duration,
    /// The budget that all lagging followers share.
    catch_up: CatchUpBudget,
}

impl Network {
    /// `append_timeout` limits requests that carry entries. It should be generous, because resending does not help a
    /// follower with a slow disk.
    pub(crate) fn new(
        incarnation: String,
        from: MemberId,
        transport: Arc<dyn RaftTransport>,
        append_timeout: Duration,
    ) -> Self {
        Self { incarnation, from, transport, append_timeout, catch_up: CatchUpBudget::default() }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = MemberClient;

    async fn new_client(&mut self, to: MemberId, member: &Member) -> MemberClient {
        let endpoint = Endpoint {
            incarnation: self.incarnation.clone(),
            from: self.from,
            to,
            member: member.clone(),
            transport: self.transport.clone(),
            append_timeout: self.append_timeout,
        };
        MemberClient { endpoint, catch_up: self.catch_up.clone() }
    }
}

/// The RPC client for one member.
#[derive(Debug)]
pub(crate) struct MemberClient {
    endpoint: Endpoint,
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

// The transport enforces the timeouts. They derive from the hard TTL, because the soft TTL is a quarter shorter.
impl RaftNetworkV2<TypeConfig> for MemberClient {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResult, RpcFailure> {
        let previous = request.prev_log_id;
        let last = request.last_log_id();
        Ok(self.endpoint.append(request, option.hard_ttl()).await?.into_result(previous, last)?)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, RpcFailure>>, RpcFailure>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let channel = Channel::new(&self.endpoint, option.hard_ttl() * HEARTBEAT_TIMEOUT_INTERVALS);
        let responses = pipeline::responses(requests, channel, self.catch_up.clone()).err_into().boxed();
        Box::pin(async { Ok(responses) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcFailure> {
        match self.endpoint.call(RpcRequest::Vote(request.into()), option.hard_ttl()).await? {
            RpcResponse::Vote(response) => Ok(response),
            other => Err(Error::unexpected(&other).into()),
        }
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse, RpcFailure> {
        match self.endpoint.call(RpcRequest::PreVote(request.into()), option.hard_ttl()).await? {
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
