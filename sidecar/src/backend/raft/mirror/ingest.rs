//! The leader's task that ingests proposals from a topic.
//!
//! Progress is stored in the log itself: see [`crate::backend::raft::mirror::cursors`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::proposals::{Proposal, ProposalSource};
use super::{Error, RetryBackoff};
use crate::backend::raft::RaftLog;
use crate::backend::raft::codec::{Ingested, encode_ingested, encode_published};
use crate::backend::raft::leader::Leadership;
use crate::backend::raft::transport::rpc::ProposeResult;
use crate::log::failures::{BlockedOperations, Operation};

/// How long one poll waits for records.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// Ingests proposals whenever this member is the leader. Cancel safe.
pub async fn run(log: RaftLog, feed: Arc<dyn ProposalSource>, refusals: BlockedOperations) {
    loop {
        let lead = log.lead().await;
        tracing::info!(?feed, "ingesting from the proposals topic");
        tokio::select! {
            biased;
            () = lead.lost() => {}
            () = take(&lead, feed.as_ref(), &refusals) => {}
        }
        lead.mirrored().taken(None);
        refusals.note(Operation::Ingest, None);
    }
}

/// Ingests until an append has an unknown outcome. The caller must then wait for all pending entries to
/// commit before resuming.
async fn take(lead: &Leadership, feed: &dyn ProposalSource, refusals: &BlockedOperations) {
    let mut pause = RetryBackoff::new();
    // Commit a no-op first. Uncommitted proposals from another topic would otherwise take the next sequence
    // numbers.
    while !matches!(lead.say(encode_published(0)).await, Some(ProposeResult::Ordered(_))) {
        pause.take().await;
    }
    while lead.certainly().await {
        match ingest_from_topic(lead, feed, refusals, &mut pause).await {
            Ok(()) => return,
            Err(error) => refusals.note(Operation::Ingest, Some(error.to_string())),
        }
        pause.take().await;
    }
}

/// Opens the topic at the resume point recorded in the log and ingests from there.
async fn ingest_from_topic(
    lead: &Leadership,
    feed: &dyn ProposalSource,
    refusals: &BlockedOperations,
    pause: &mut RetryBackoff,
) -> Result<(), Error> {
    let topics = lead.topics();
    let mut number = topics.taken;
    let mut proposals = feed.open(&topics).await?;
    loop {
        lead.mirrored().taken(Some(number));
        let batch = proposals.next(POLL_TIMEOUT).await?;
        refusals.note(Operation::Ingest, None);
        if batch.is_empty() {
            continue;
        }
        *pause = RetryBackoff::new();
        let sealed: Vec<Bytes> =
            (number..).zip(&batch).map(|(number, proposal)| seal(number, proposal)).collect();
        number += sealed.len() as u64;
        if !append_all(lead, sealed, refusals).await || lead.topics().taken != number {
            return Ok(());
        }
    }
}

fn seal(number: u64, Proposal { topic, offset, record }: &Proposal) -> Bytes {
    encode_ingested(&Ingested { number, topic: topic.clone(), offset: *offset }, record)
}

/// Appends the proposals and returns whether all of them are known to be committed. Retries under
/// backpressure, because they are safe on the topic meanwhile.
async fn append_all(lead: &Leadership, mut sealed: Vec<Bytes>, refusals: &BlockedOperations) -> bool {
    let mut pause = RetryBackoff::new();
    loop {
        let answers = lead.order(sealed.clone()).await;
        let done = answers.iter().take_while(|answer| matches!(answer, ProposeResult::Ordered(_))).count();
        sealed.drain(..done);
        match answers.get(done) {
            None => return sealed.is_empty(),
            Some(ProposeResult::NoRoom(why)) => refusals.note(Operation::Ingest, Some(why.clone())),
            Some(ProposeResult::Full) => {}
            Some(ProposeResult::NotLeader | ProposeResult::Unknown(_) | ProposeResult::Ordered(_)) => {
                return false;
            }
        }
        pause.take().await;
    }
}
