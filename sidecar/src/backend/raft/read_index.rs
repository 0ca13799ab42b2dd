//! Finds the end of the committed log with the ReadIndex protocol, in which a quorum confirms the leader.
//!
//! Concurrent callers share one request.

use std::sync::Arc;
use std::time::Duration;

use openraft::ReadPolicy;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::node::{Leader, RaftNode};
use super::transport::rpc::{self, RpcRequest, RpcResponse};
use super::types::{Member, MemberId};
use crate::log::Error;

#[doc(hidden)]
pub use crate::compat::backend_names::in_read_index::*;

/// Maximum number of callers waiting for the next request.
const MAX_WAITERS: usize = 4096;
/// Timeout for getting a read index, including finding the leader and waiting for its disk.
pub const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a quorum to confirm leadership.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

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
pub struct ReadIndexBatcher {
    node: Arc<RaftNode>,
    queue: mpsc::Receiver<Waiter>,
}

impl ReadIndexBatcher {
    /// Creates the task and its handle.
    #[must_use]
    pub fn new(node: Arc<RaftNode>) -> (Self, Handle) {
        let (sender, queue) = mpsc::channel(MAX_WAITERS);
        (Self { node, queue }, Handle(sender))
    }

    /// Runs until `stop` is canceled.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut waiters = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                count = self.queue.recv_many(&mut waiters, MAX_WAITERS) => if count == 0 { return },
            }
            let result = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                result = self.request_head() => result,
            };
            for waiter in waiters.drain(..) {
                // The caller may have stopped waiting.
                let _ = waiter.send(result.clone());
            }
        }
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
                Leader::Me => match leader_head(&self.node, remaining).await {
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
}

/// Returns the head on the leader, or `None` if a quorum does not confirm its leadership within `limit`.
///
/// Under `Published` durability the head excludes unpublished entries, because none of them has been
/// acknowledged.
pub async fn leader_head(node: &RaftNode, limit: Duration) -> Option<u64> {
    let committed_head = committed_head(node, limit).await?;
    Some(if node.is_published() { *node.store.readable().borrow() } else { committed_head })
}

/// Like [`leader_head`], but includes committed entries that are not published yet.
pub async fn committed_head(node: &RaftNode, limit: Duration) -> Option<u64> {
    let deadline = Instant::now() + limit;
    // Never use a lease read: a paused clock would make it stale.
    let read =
        timeout(QUORUM_TIMEOUT, node.raft.get_read_linearizer(ReadPolicy::ReadIndex)).await.ok()?.ok()?;
    let next = read.read_log_id().index() + 1;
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
