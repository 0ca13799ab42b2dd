//! The leader's task that ingests proposals from a topic.
//!
//! Progress is stored in the log itself: see [`crate::log::raft::topics`].

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::feed::{Feed, Proposal};
use super::{Error, Pause};
use crate::log::raft::RaftLog;
use crate::log::raft::ask::Proposed;
use crate::log::raft::lead::Lead;
use crate::log::raft::sealed::{Ingested, seal_ingested, seal_published};
use crate::log::refusals::{Refusals, Way};

/// How long one poll waits for records.
const WAIT: Duration = Duration::from_secs(1);

/// Ingests proposals whenever this member is the leader. Cancel safe.
pub async fn run(log: RaftLog, feed: Arc<dyn Feed>, refusals: Refusals) {
    loop {
        let lead = log.lead().await;
        tracing::info!(?feed, "ingesting from the proposals topic");
        tokio::select! {
            biased;
            () = lead.lost() => {}
            () = take(&lead, feed.as_ref(), &refusals) => {}
        }
        lead.mirrored().taken(None);
        refusals.note(Way::Ingest, None);
    }
}

/// Ingests until an append has an unknown outcome. The caller must then wait for all pending entries to
/// commit before resuming.
async fn take(lead: &Lead, feed: &dyn Feed, refusals: &Refusals) {
    let mut pause = Pause::new();
    // Commit a no-op first. Uncommitted proposals from another topic would otherwise take the next sequence
    // numbers.
    while !matches!(lead.say(seal_published(0)).await, Some(Proposed::Ordered(_))) {
        pause.take().await;
    }
    while lead.certainly().await {
        match turn(lead, feed, refusals, &mut pause).await {
            Ok(()) => return,
            Err(error) => refusals.note(Way::Ingest, Some(error.to_string())),
        }
        pause.take().await;
    }
}

/// Opens the topic at the resume point recorded in the log and ingests from there.
async fn turn(lead: &Lead, feed: &dyn Feed, refusals: &Refusals, pause: &mut Pause) -> Result<(), Error> {
    let topics = lead.topics();
    let mut number = topics.taken;
    let mut proposals = feed.open(&topics).await?;
    loop {
        lead.mirrored().taken(Some(number));
        let batch = proposals.next(WAIT).await?;
        refusals.note(Way::Ingest, None);
        if batch.is_empty() {
            continue;
        }
        *pause = Pause::new();
        let sealed: Vec<Bytes> =
            (number..).zip(&batch).map(|(number, proposal)| seal(number, proposal)).collect();
        number += sealed.len() as u64;
        if !ordered(lead, sealed, refusals).await || lead.topics().taken != number {
            return Ok(());
        }
    }
}

fn seal(number: u64, Proposal { topic, offset, record }: &Proposal) -> Bytes {
    seal_ingested(&Ingested { number, topic: topic.clone(), offset: *offset }, record)
}

/// Appends the proposals and returns whether all of them are known to be committed. Retries under
/// backpressure, because they are safe on the topic meanwhile.
async fn ordered(lead: &Lead, mut sealed: Vec<Bytes>, refusals: &Refusals) -> bool {
    let mut pause = Pause::new();
    loop {
        let answers = lead.order(sealed.clone()).await;
        let done = answers.iter().take_while(|answer| matches!(answer, Proposed::Ordered(_))).count();
        sealed.drain(..done);
        match answers.get(done) {
            None => return sealed.is_empty(),
            Some(Proposed::NoRoom(why)) => refusals.note(Way::Ingest, Some(why.clone())),
            Some(Proposed::Full) => {}
            Some(Proposed::NotLeader | Proposed::Unknown(_) | Proposed::Ordered(_)) => return false,
        }
        pause.take().await;
    }
}
