//! Batches appends on any member and routes them to the current leader.
//!
//! ```text
//!   append ─▶ bounded queue ─▶ batches, a few in flight ─▶ append locally, or forward to the leader
//!      ▲                                                                   │
//!      └──────── index or error ◀── retry if definitely not appended ◀─────┘
//! ```

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::node::{Leader, RaftNode};
use super::peers::LARGE_PROPOSAL_BYTES;
use super::sequencer::{self, Sequencer};
use super::transport::rpc::{self, ProposeResult, RpcRequest, RpcResponse};
use super::types::{Member, MemberId};
use crate::log::Error;
use crate::util::pacer::Pacer;

/// Queue capacity, in entries and in KiB.
const QUEUE_ENTRIES: usize = 4096;
const QUEUE_KIB: usize = 64 << 10;
/// Size limits of one batch, in entries and in bytes.
const BATCH_ENTRIES: usize = 1024;
const BATCH_BYTES: usize = 1 << 20;
/// Number of batches in flight from which the [`Pacer`] decides whether another may start.
const UNPACED_BATCHES: usize = 8;
/// How long an entry waits for a leader to accept it.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// Allowance for the round trip to the leader, on top of the leader's own timeout.
const ROUND_TRIP: Duration = Duration::from_secs(1);

/// A queued entry.
#[derive(Debug)]
struct PendingAppend {
    record: Bytes,
    /// The deadline after which the entry is no longer retried.
    deadline: Instant,
    respond: oneshot::Sender<Result<u64, Error>>,
    _permit: OwnedSemaphorePermit,
}

/// A handle for submitting appends.
#[derive(Clone, Debug)]
pub struct Handle {
    queue: mpsc::Sender<PendingAppend>,
    budget: Arc<Semaphore>,
}

impl Handle {
    /// Appends a record and returns its Raft index once it is committed.
    ///
    /// # Errors
    /// See [`crate::log::Log::append`].
    pub async fn append(&self, record: Bytes) -> Result<u64, Error> {
        let kib = u32::try_from(record.len() / 1024 + 1).unwrap_or(u32::MAX);
        let permit = self.budget.clone().try_acquire_many_owned(kib).map_err(|_| Error::Full)?;
        let (respond, response) = oneshot::channel();
        let deadline = Instant::now() + RETRY_TIMEOUT;
        let waiting = PendingAppend { record, deadline, respond, _permit: permit };
        self.queue.try_send(waiting).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Error::Full,
            mpsc::error::TrySendError::Closed(_) => Error::Unreachable("this member has shut down".into()),
        })?;
        response
            .await
            .unwrap_or_else(|_| Err(Error::Unknown("this member shut down during the append".into())))
    }
}

/// The task that groups queued entries into batches.
#[derive(Debug)]
pub(crate) struct AppendBatcher {
    node: Arc<RaftNode>,
    sequencer: Arc<Sequencer>,
    queue: mpsc::Receiver<PendingAppend>,
}

impl AppendBatcher {
    /// Creates the task and its handle.
    #[must_use]
    pub(crate) fn new(node: Arc<RaftNode>, sequencer: Arc<Sequencer>) -> (Self, Handle) {
        let (sender, queue) = mpsc::channel(QUEUE_ENTRIES);
        let handle = Handle { queue: sender, budget: Arc::new(Semaphore::new(QUEUE_KIB)) };
        (Self { node, sequencer, queue }, handle)
    }

    /// Runs until `stop` is canceled. Pending appends then fail with [`Error::Unknown`].
    pub(crate) async fn run(mut self, stop: CancellationToken) {
        let mut batches = JoinSet::<Duration>::new();
        let mut pacer = Pacer::default();
        loop {
            let first = tokio::select! {
                biased;
                () = stop.cancelled() => return,
                first = self.queue.recv() => first,
            };
            let Some(first) = first else { return };
            loop {
                while let Some(finished) = batches.try_join_next() {
                    pacer.finish(finished.unwrap_or_default());
                }
                let in_flight = batches.len();
                if in_flight < UNPACED_BATCHES {
                    break;
                }
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    Some(finished) = batches.join_next() => pacer.finish(finished.unwrap_or_default()),
                    () = pacer.ready(in_flight) => break,
                }
            }
            let mut bytes = first.record.len();
            let mut waiting = vec![first];
            while waiting.len() < BATCH_ENTRIES
                && bytes < BATCH_BYTES
                && let Ok(next) = self.queue.try_recv()
            {
                bytes += next.record.len();
                waiting.push(next);
            }
            // The leader may refuse large entries for lack of memory, and would refuse the rest of their batch too.
            let large = waiting.extract_if(.., |entry| entry.record.len() > LARGE_PROPOSAL_BYTES).collect();
            for waiting in [waiting, large].into_iter().filter(|waiting| !waiting.is_empty()) {
                let batch =
                    AppendBatch { node: self.node.clone(), sequencer: self.sequencer.clone(), waiting };
                let started = pacer.start();
                batches.spawn(batch.run().map(move |()| started.elapsed()));
            }
        }
    }
}

/// A batch of entries that are proposed together.
struct AppendBatch {
    node: Arc<RaftNode>,
    sequencer: Arc<Sequencer>,
    waiting: Vec<PendingAppend>,
}

/// The result of proposing a batch.
enum Outcome {
    /// One result per entry.
    Results(Vec<ProposeResult>),
    /// No entry was appended, so a retry is safe.
    NotOrdered(String),
    /// The entries may or may not have been appended.
    Unknown(String),
}

impl AppendBatch {
    async fn run(mut self) {
        let mut why = String::from("the group has no leader");
        loop {
            let now = Instant::now();
            self.waiting.retain(|waiting| !waiting.respond.is_closed());
            self.refuse_if_learner_is_full();
            fail_expired(self.waiting.extract_if(.., |waiting| waiting.deadline <= now), &why);
            if self.waiting.is_empty() {
                return;
            }
            let records = self.waiting.iter().map(|waiting| waiting.record.clone()).collect();
            let outcome = match self.node.leader() {
                Leader::Me => Outcome::Results(self.sequencer.append(records).await),
                Leader::Other(id, member) => Box::pin(self.propose(id, &member, records)).await,
                Leader::Unknown => Outcome::NotOrdered("the group has no leader".into()),
            };
            match outcome {
                Outcome::Results(results) => self.respond(results),
                Outcome::Unknown(why) => {
                    for waiter in self.waiting {
                        let _ = waiter.respond.send(Err(Error::Unknown(why.clone())));
                    }
                    return;
                }
                Outcome::NotOrdered(reason) => why = reason,
            }
            if self.waiting.is_empty() {
                return;
            }
            self.node.poll_delay().await;
        }
    }

    /// Dedicated voters can have more space than every learner. If the leader alone decided, all learners could fill up,
    /// and none could receive the entries of the snapshot that would free their space.
    fn refuse_if_learner_is_full(&mut self) {
        let Err(why) = self.node.room.for_proposals() else { return };
        if self.node.is_voter() {
            return;
        }
        for waiting in self.waiting.extract_if(.., |waiting| !sequencer::enables_compaction(&waiting.record))
        {
            let _ = waiting.respond.send(Err(Error::Unreachable(why.clone())));
        }
    }

    /// Sends each result to its caller, and keeps the entries that need a retry.
    fn respond(&mut self, results: Vec<ProposeResult>) {
        let waiting = std::mem::take(&mut self.waiting);
        for (waiting, outcome) in waiting.into_iter().zip(results) {
            let result = match outcome {
                ProposeResult::Ordered(index) => Ok(index),
                ProposeResult::NoRoom(why) => Err(Error::Unreachable(why)),
                ProposeResult::Full => Err(Error::Full),
                ProposeResult::Unknown(why) => Err(Error::Unknown(why)),
                ProposeResult::NotLeader => {
                    self.waiting.push(waiting);
                    continue;
                }
            };
            // The caller may have stopped waiting.
            let _ = waiting.respond.send(result);
        }
    }

    async fn propose(&self, leader: MemberId, member: &Member, records: Vec<Bytes>) -> Outcome {
        let count = records.len();
        let call = self.node.call(
            (leader, member),
            RpcRequest::Propose(records),
            sequencer::COMMIT_TIMEOUT + ROUND_TRIP,
        );
        let response = tokio::select! {
            biased;
            response = call => response,
            () = leader_replaced(&self.node, leader) => {
                return Outcome::Unknown(format!("{} lost leadership before responding", member.agent));
            }
        };
        match response {
            Ok(RpcResponse::Propose(results)) if results.len() == count => Outcome::Results(results),
            Ok(other) => Outcome::Unknown(format!("unexpected response from {}: {other:?}", member.agent)),
            Err(error @ (rpc::Error::NotSent(_) | rpc::Error::Refused(_))) => {
                Outcome::NotOrdered(format!("{}: {error}", member.agent))
            }
            Err(error @ rpc::Error::NoAnswer(_)) => Outcome::Unknown(format!("{}: {error}", member.agent)),
        }
    }
}

fn fail_expired(expired: impl Iterator<Item = PendingAppend>, why: &str) {
    for waiting in expired {
        let _ =
            waiting.respond.send(Err(Error::Unreachable(format!("{why} (retried for {RETRY_TIMEOUT:?})"))));
    }
}

/// Waits until another member becomes leader, plus a short grace period for an in-flight response.
async fn leader_replaced(node: &RaftNode, leader: MemberId) {
    node.leader_changed(leader).await;
    tokio::time::sleep(ROUND_TRIP / 10).await;
}
