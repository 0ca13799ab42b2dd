//! The leader's task that publishes every committed entry to the decisions topic, resuming from the topic's
//! end.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use super::decisions::{Decisions, Writer};
use super::{Error, RetryBackoff};
use crate::backend::raft::RaftLog;
use crate::backend::raft::codec::encode_published;
use crate::backend::raft::leader::Leadership;
use crate::backend::raft::transport::rpc::ProposeResult;
use crate::log::failures::{BlockedOperations, Operation};

/// Size limits of one write. A batch is held in memory twice.
const BYTES: usize = 2 << 20;
const ENTRIES: u64 = 2000;
/// How long to wait for new entries before refreshing the status.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// Publishes whenever this member is the leader. Cancel safe.
pub async fn run(log: RaftLog, decisions: Arc<dyn Decisions>, refusals: BlockedOperations) {
    loop {
        let lead = log.lead().await;
        tracing::info!(?decisions, "publishing to the decisions topic");
        tokio::select! {
            biased;
            () = lead.lost() => {}
            () = publish(&lead, decisions.as_ref(), &refusals) => {}
        }
        lead.mirrored().published(None);
        refusals.note(Operation::Publish, None);
    }
}

/// Publishes forever. A failed writer is replaced by a new one, which reads the topic to learn what was
/// written.
async fn publish(lead: &Leadership, decisions: &dyn Decisions, refusals: &BlockedOperations) {
    let mut pause = RetryBackoff::new();
    loop {
        let Err(error) = publish_from_end(lead, decisions, refusals, &mut pause).await;
        match &error {
            // The other writer is the leader, or recently believed that it was.
            Error::Fenced(why) => tracing::info!(why, "another member has taken over publishing"),
            Error::Away(why) | Error::Missing(why) | Error::Odd(why) => {
                lead.mirrored().stalled(why.clone());
                refusals.note(Operation::Publish, Some(why.clone()));
            }
        }
        pause.take().await;
    }
}

/// Takes over the topic and publishes from its end until an error occurs.
async fn publish_from_end(
    lead: &Leadership,
    decisions: &dyn Decisions,
    refusals: &BlockedOperations,
    pause: &mut RetryBackoff,
) -> Result<Infallible, Error> {
    // A leader that was deposed without knowing it must not fence its successor.
    if !lead.certainly().await {
        return Err(Error::Fenced("this member could not confirm its leadership".into()));
    }
    let mut writer = decisions.take_over().await?;
    let mut next = resume_index(lead, writer.as_ref())?;
    // Also announce entries that were already on the topic, unless the log records them as published.
    let mut news = next > lead.topics().published;
    let mut certain = lead.certain();
    loop {
        lead.mirrored().published(Some(next));
        refusals.note(Operation::Publish, None);
        if news && lead.waits() {
            say(lead, next).await?;
        }
        (next, news) = write(lead, writer.as_mut(), next, &mut certain).await?;
        *pause = RetryBackoff::new();
    }
}

/// Returns the index after the topic's last entry, or the start of the log. Entries that the topic has lost
/// are published again.
fn resume_index(lead: &Leadership, writer: &dyn Writer) -> Result<u64, Error> {
    let next = writer.last().map_or(0, |last| lead.behind(last));
    if next > *lead.certain().borrow() {
        return Err(Error::Odd(format!(
            "the decisions topic is ahead of this group's log (incarnation {}), so it belongs to another group",
            lead.incarnation()
        )));
    }
    Ok(next)
}

/// Publishes a batch of committed entries from `next`. Returns the next index and whether anything was
/// written, which is not the case if there were only gaps.
async fn write(
    lead: &Leadership,
    writer: &mut dyn Writer,
    next: u64,
    certain: &mut watch::Receiver<u64>,
) -> Result<(u64, bool), Error> {
    // A topic that was added or replaced after the log was purged starts with what is left.
    if let Some((gap, behind)) = lead.purged_gap(next) {
        writer.write(&[gap]).await?;
        return Ok((behind, true));
    }
    // A timeout is not an error. The sender cannot be dropped, because `lead` keeps the store alive.
    let _ = timeout(POLL_TIMEOUT, certain.wait_for(|certain| *certain > next)).await;
    let read = lead.read(next, ENTRIES, BYTES).await;
    let (entries, behind) =
        read.map_err(|error| Error::Odd(format!("read the entries to publish: {error}")))?;
    if !entries.is_empty() {
        writer.write(&entries).await?;
    }
    Ok((behind, !entries.is_empty()))
}

/// Appends a marker that tells all members that everything before `next` is published.
async fn say(lead: &Leadership, next: u64) -> Result<(), Error> {
    match lead.say(encode_published(next)).await {
        Some(ProposeResult::Ordered(_)) => Ok(()),
        other => {
            Err(Error::Fenced(format!("cannot commit the published marker for index {next}: {other:?}")))
        }
    }
}
