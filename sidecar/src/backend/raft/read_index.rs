//! Finds the end of the committed log with the ReadIndex protocol, in which a quorum confirms the leader.
//!
//! Concurrent callers share one request. If the members are far apart, a bounded number of requests overlap.
//!
//! Among three voters, the leader and the follower that asks are a quorum. The follower therefore sends its vote, and the
//! leader needs no round of heartbeats.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::linearizable_read::LinearizerOption;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::node::{Leader, RaftNode};
use super::recovery::fence::Fence;
use super::transport::rpc::{self, RpcRequest, RpcResponse};
use super::types::{Member, MemberId, Vote};
use crate::log::Error;
use crate::util::shared_request;

mod quorum;

pub(super) use quorum::is_quorum;
use quorum::{QUORUM_TIMEOUT, QuorumCheck, Term};

/// Maximum number of callers waiting for the next request.
const MAX_WAITERS: usize = 4096;
/// Timeout for getting a read index, including finding the leader and waiting for its disk.
pub(crate) const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(5);

type Waiter = oneshot::Sender<Result<u64, Error>>;

/// A handle for requesting the head of the log.
#[derive(Clone, Debug)]
pub struct Handle(mpsc::Sender<Waiter>);

impl Handle {
    /// Returns an index above every entry that was committed before the call.
    ///
    /// # Errors
    /// Fails if no leader can confirm the index in time.
    pub async fn next(&self) -> Result<u64, Error> {
        let ended = || Error::Unreachable("this member has shut down".into());
        let (waiter, response) = oneshot::channel();
        self.0.try_send(waiter).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => {
                Error::Unreachable("too many pending requests for the head of the log".into())
            }
            mpsc::error::TrySendError::Closed(_) => ended(),
        })?;
        response.await.unwrap_or_else(|_| Err(ended()))
    }
}

/// The task that batches read index requests.
///
/// A caller that arrives while a request is in flight waits for the next one, because the in-flight response
/// could be stale for that caller.
#[derive(Debug)]
pub(crate) struct ReadIndexBatcher {
    node: Arc<RaftNode>,
    fence: Arc<Fence>,
    queue: mpsc::Receiver<Waiter>,
}

impl ReadIndexBatcher {
    /// Creates the task and its handle.
    #[must_use]
    pub(crate) fn new(node: Arc<RaftNode>, fence: Arc<Fence>) -> (Self, Handle) {
        let (sender, queue) = mpsc::channel(MAX_WAITERS);
        (Self { node, fence, queue }, Handle(sender))
    }

    /// Runs until `stop` is canceled.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let reader = HeadReader::new(&self.node);
        stop.run_until_cancelled(shared_request::serve(
            self.queue,
            || true,
            || reader.request_head(&self.fence),
        ))
        .await;
    }
}

struct HeadReader<'n> {
    node: &'n RaftNode,
    quorum: QuorumCheck,
    /// A leader that has failed a request with a vote, perhaps because it is older.
    refuses_votes: Mutex<Option<MemberId>>,
}

impl<'n> HeadReader<'n> {
    fn new(node: &'n RaftNode) -> Self {
        Self { node, quorum: QuorumCheck::default(), refuses_votes: Mutex::default() }
    }

    async fn request_head(&self, fence: &Fence) -> Result<u64, Error> {
        let deadline = Instant::now() + READ_INDEX_TIMEOUT;
        let mut why = String::from("the group has no leader");
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(Error::Unreachable(format!("{why} (retried for {READ_INDEX_TIMEOUT:?})")));
            }
            match self.node.leader() {
                Leader::Me => match self.leader_head(remaining).await {
                    Some(next) => return Ok(next),
                    None => why = "this member could not confirm its leadership".into(),
                },
                Leader::Other(id, member) => match self.request_from(id, &member, fence, remaining).await {
                    Ok(RpcResponse::Head(Some(next))) => return Ok(next),
                    Ok(_) => why = format!("{} could not confirm its leadership", member.agent),
                    Err(error) => why = format!("{}: {error}", member.agent),
                },
                Leader::Unknown => {}
            }
            self.node.poll_delay().await;
        }
    }

    /// Asks a remote leader, and gives up early if the leader changes.
    async fn request_from(
        &self,
        leader: MemberId,
        member: &Member,
        fence: &Fence,
        limit: Duration,
    ) -> Result<RpcResponse, rpc::Error> {
        let may_vote = *self.refuses_votes.lock() != Some(leader) && fence.refusal().is_none();
        let vote = if may_vote { self.own_vote(leader).await } else { None };
        let request = vote.map_or(RpcRequest::Head, RpcRequest::HeadWithVote);
        let response = tokio::select! {
            biased;
            response = self.node.call((leader, member), request, limit) => response,
            () = self.node.leader_changed(leader) => Err(rpc::Error::NoAnswer("the leader changed".into())),
        };
        if response.is_err() && vote.is_some() {
            *self.refuses_votes.lock() = Some(leader);
        }
        response
    }

    /// This member's vote, if it would accept a heartbeat, and is a quorum together with `leader`.
    async fn own_vote(&self, leader: MemberId) -> Option<Vote> {
        let _unfrozen = self.node.hold.guard().await?;
        let term = timeout(QUORUM_TIMEOUT, Term::own(self.node)).await.ok()??;
        term.is_quorum([leader, self.node.id()]).then_some(term.vote)
    }

    async fn leader_head(&self, limit: Duration) -> Option<u64> {
        Some(readable_head(self.node, self.committed_head(limit).await?))
    }

    async fn committed_head(&self, limit: Duration) -> Option<u64> {
        let deadline = Instant::now() + limit;
        let index = timeout(QUORUM_TIMEOUT, self.confirmed_index()).await.ok()??;
        wait_until_committed(self.node, index + 1, deadline).await
    }

    async fn confirmed_index(&self) -> Option<u64> {
        let term = Term::current(self.node).await?;
        let index = unconfirmed_index(self.node).await?;
        self.quorum.confirm(self.node, &term).await.then_some(index)
    }
}

/// This only fetches the index. Its lease confirms nothing, because a paused clock would make it stale.
async fn unconfirmed_index(node: &RaftNode) -> Option<u64> {
    Some(node.raft.get_read_linearizer(LinearizerOption::new(None, true)).await.ok()?.read_log_id().index())
}

fn readable_head(node: &RaftNode, committed_head: u64) -> u64 {
    if node.is_published() { *node.store.readable().borrow() } else { committed_head }
}

async fn wait_until_committed(node: &RaftNode, next: u64, deadline: Instant) -> Option<u64> {
    // A new leader's read index includes its own first entry and entries from earlier terms. Those can still
    // be lost, and the head must never move backward, so wait until they are committed. The quorum does not
    // wait for the local disk, which may be a few writes behind.
    let mut committed = node.store.committed();
    tokio::select! {
        biased;
        waited = timeout_at(deadline, committed.wait_for(|committed| *committed >= next)) => waited.ok()?.ok().map(|_| next),
        // After a leader change, the awaited entries may never be committed.
        () = node.leader_changed(node.id()) => None,
    }
}

/// Returns the head on the leader, if that is a quorum together with `witness`, which had `vote` when it asked.
pub(crate) async fn witnessed_head(node: &RaftNode, witness: MemberId, vote: Vote) -> Option<u64> {
    let deadline = Instant::now() + READ_INDEX_TIMEOUT;
    let index = async {
        Term::current(node).await.filter(|term| term.vote == vote && term.is_quorum([node.id(), witness]))?;
        unconfirmed_index(node).await
    };
    let next = timeout(QUORUM_TIMEOUT, index).await.ok()?? + 1;
    Some(readable_head(node, wait_until_committed(node, next, deadline).await?))
}

/// Returns the head on the leader, or `None` if a quorum does not confirm its leadership within `limit`.
///
/// Under `Published` durability the head excludes unpublished entries, because none of them has been
/// acknowledged.
pub(crate) async fn leader_head(node: &RaftNode, limit: Duration) -> Option<u64> {
    HeadReader::new(node).leader_head(limit).await
}

/// Like [`leader_head`], but includes committed entries that are not published yet.
pub(crate) async fn committed_head(node: &RaftNode, limit: Duration) -> Option<u64> {
    HeadReader::new(node).committed_head(limit).await
}
