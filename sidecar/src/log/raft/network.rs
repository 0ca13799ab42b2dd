//! Implements openraft's network traits on top of the [`Ask`] transport.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use super::ask::{Answer, Ask, Error, Letter, Question};
use super::overtake;
use super::types::{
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
    pub ask: Arc<dyn Ask>,
    /// Timeout for requests that carry entries. It is generous because resending does not help a slow
    /// follower disk.
    pub patience: Duration,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Way;

    async fn new_client(&mut self, to: MemberId, member: &Member) -> Way {
        Way { network: self.clone(), to, member: member.clone() }
    }
}

/// The RPC client for one member.
#[derive(Debug)]
pub struct Way {
    network: Network,
    to: MemberId,
    member: Member,
}

type Failed = RPCError<TypeConfig>;

impl Way {
    async fn ask(&self, question: Question, limit: Duration) -> Result<Answer, Failed> {
        let Network { incarnation, from, ask, .. } = &self.network;
        let letter = Letter { incarnation: incarnation.clone(), from: *from, to: self.to, question };
        ask.ask(&self.member, letter, limit).await.map_err(|error| match &error {
            // openraft backs off only after `Unreachable`.
            Error::NotSent(_) | Error::Refused(_) => RPCError::Unreachable(Unreachable::new(&error)),
            Error::NoAnswer(_) => RPCError::Network(NetworkError::new(&error)),
        })
    }

    /// Sends an `AppendEntries` RPC with entries, a commit index, or both.
    async fn append(&self, request: AppendRequest, limit: Duration) -> Result<AppendResponse, Failed> {
        let limit = if request.entries.is_empty() { limit } else { self.network.patience };
        match self.ask(Question::Append(request), limit).await? {
            Answer::Append(response) => Ok(response),
            other => Err(Self::odd(&other)),
        }
    }

    fn odd(answer: &Answer) -> Failed {
        let what = format!("unexpected response type: {answer:?}");
        RPCError::Unreachable(Unreachable::from_string(what))
    }
}

// Use the hard TTL, which is how long openraft waits for a response. The soft TTL is a quarter shorter.
impl RaftNetworkV2<TypeConfig> for Way {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        option: RPCOption,
    ) -> Result<AppendResponse, Failed> {
        self.append(request, option.hard_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult, Failed>>, Failed>>
    where
        S: Stream<Item = AppendRequest> + OptionalSend + Unpin + 'static,
    {
        let (way, limit) = (&*self, option.hard_ttl());
        let answers = overtake::answers(requests, move |request| way.append(request, limit));
        Box::pin(async { Ok(answers.boxed()) })
    }

    async fn vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, Failed> {
        match self.ask(Question::Vote(request), option.hard_ttl()).await? {
            Answer::Vote(response) => Ok(response),
            other => Err(Self::odd(&other)),
        }
    }

    async fn pre_vote(&mut self, request: VoteRequest, option: RPCOption) -> Result<VoteResponse, Failed> {
        match self.ask(Question::PreVote(request), option.hard_ttl()).await? {
            Answer::Vote(response) => Ok(response),
            other => Err(Self::odd(&other)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse, StreamingError<TypeConfig>> {
        let asked = self.ask(Question::Snapshot(vote, snapshot.meta), self.network.patience);
        let answer = tokio::select! {
            biased;
            closed = cancel => return Err(closed.into()),
            answer = asked => answer?,
        };
        match answer {
            Answer::Snapshot(response) => Ok(response),
            other => Err(Self::odd(&other).into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferRequest,
        option: RPCOption,
    ) -> Result<TransferResponse, Failed> {
        match self.ask(Question::Transfer(request), option.hard_ttl()).await? {
            Answer::Transfer(response) => Ok(response),
            other => Err(Self::odd(&other)),
        }
    }
}
