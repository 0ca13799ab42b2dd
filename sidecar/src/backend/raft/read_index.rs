//! Finds the end of the committed log with the ReadIndex protocol, in which a quorum confirms the leader.
//!
//! Concurrent callers share one request. If the members are far apart, a bounded number of requests overlap.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::linearizable_read::LinearizerOption;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::node::{Leader, RaftNode};
use super::transport::rpc::{self, RpcRequest, RpcResponse};
use super::types::{Member, MemberId};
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
    queue: mpsc::Receiver<Waiter>,
}

impl ReadIndexBatcher {
    /// Creates the task and its handle.
    #[must_use]
    pub(crate) fn new(node: Arc<RaftNode>) -> (Self, Handle) {
        let (sender, queue) = mpsc::channel(MAX_WAITERS);
        (Self { node, queue }, Handle(sender))
    }

    /// Runs until `stop` is canceled.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let reader = HeadReader::new(&self.node);
        stop.run_until_cancelled(shared_request::serve(self.queue, || true, || reader.request_head())).await;
    }
}

struct HeadReader<'n> {
    node: &'n RaftNode,
    quorum: QuorumCheck,
}

impl<'n> HeadReader<'n> {
    fn new(node: &'n RaftNode) -> Self {
        Self { node, quorum: QuorumCheck::default() }
    }

    async fn request_head(&self) -> Result<u64, Error> {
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
                Leader::Other(id, member) => match self.request_from(id, &member, remaining).await {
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
        limit: Duration,
    ) -> Result<RpcResponse, rpc::Error> {
        tokio::select! {
            biased;
            response = self.node.call((leader, member), RpcRequest::Head, limit) => response,
            () = self.node.leader_changed(leader) => Err(rpc::Error::NoAnswer("the leader changed".into())),
        }
    }

    async fn leader_head(&self, limit: Duration) -> Option<u64> {
        let committed_head = self.committed_head(limit).await?;
        Some(if self.node.is_published() { *self.node.store.readable().borrow() } else { committed_head })
    }

    async fn committed_head(&self, limit: Duration) -> Option<u64> {
        let node = self.node;
        let deadline = Instant::now() + limit;
        let next = timeout(QUORUM_TIMEOUT, self.confirmed_index()).await.ok()?? + 1;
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

    async fn confirmed_index(&self) -> Option<u64> {
        let term = Term::current(self.node).await?;
        // This only fetches the index. Its lease confirms nothing, because a paused clock would make it stale.
        let read = self.node.raft.get_read_linearizer(LinearizerOption::new(None, true)).await.ok()?;
        self.quorum.confirm(self.node, &term).await.then(|| read.read_log_id().index())
    }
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
