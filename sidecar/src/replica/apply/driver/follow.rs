//! Reads the log for the driver, and tells the backend how far the replica has got.

use std::convert::Infallible;
use std::time::Duration;

use decree_wire::position::Position;
use tokio::time::Instant;

use super::Driver;
use crate::log::{Batch, Reader, StoredEntry};
use crate::replica::checkpointer::Checkpointer;
use crate::replica::halt::{Halt, POLL_INTERVAL};
use crate::replica::resume;
use crate::replica::state::ReplicaState;
use crate::replica::status::LogEnd;
use crate::replica::status::publisher::Writer;

/// Minimum interval between commits of this agent's position to the backend.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

impl Driver<'_> {
    /// Applies the entries that were read `ahead`, and then those from `reader`, until something halts the replica.
    pub(crate) async fn run(
        mut self,
        reader: &mut dyn Reader,
        ahead: Vec<StoredEntry>,
        end: &Writer<LogEnd>,
    ) -> Halt {
        let Err(halt) = self.follow(reader, ahead, end).await;
        Box::pin(self.drain(halt)).await
    }

    async fn follow(
        &mut self,
        reader: &mut dyn Reader,
        ahead: Vec<StoredEntry>,
        end: &Writer<LogEnd>,
    ) -> Result<Infallible, Halt> {
        // The sidecar may have restarted right after it restored its origin.
        if self.context.admission.origin() == self.pipeline.checkpointer.position() {
            self.pipeline.checks.peers.ignore_earlier_votes();
        }
        self.publish_pacing();
        self.check_replay().await?;
        self.pipeline.checks.recorded = Box::pin(self.find_recorded_state()).await;
        self.apply(ahead).await?;
        let mut last_commit = Commit { at: Instant::now(), next: None };
        let mut polled = Instant::now();
        loop {
            let (entries, next) = match self.deliver_during(resume::next_batch(reader, self.stop)).await? {
                Some(batch) => {
                    publish_backlog(&self.pipeline.checkpointer, end, &batch);
                    (batch.entries, batch.next)
                }
                None => Default::default(),
            };
            self.apply(entries).await?;
            self.read_up_to(next)?;
            self.check_replay().await?;
            // Not after every batch: a busy log has many small ones, and each new connection is checked anyway.
            if polled.elapsed() >= POLL_INTERVAL {
                Box::pin(self.poll()).await?;
                polled = Instant::now();
            }
            commit(&self.context.state, reader, &mut last_commit).await;
        }
    }
}

/// Publishes how far the replica is behind, before it processes `batch`.
fn publish_backlog(checkpointer: &Checkpointer, end: &Writer<LogEnd>, batch: &Batch) {
    // Do this before updating the end, or the lag would be the age of the last processed entry.
    if let Some(first) = batch.entries.first() {
        if checkpointer.position().is_none() {
            checkpointer.set_first_position(first.entry.position);
        }
        checkpointer.set_log_time(first.entry.log_time);
    }
    match batch.end {
        Some(reported) => end.update(|end| end.set(reported)),
        None => end.update(|end| end.raise(batch.next)),
    }
}

struct Commit {
    at: Instant,
    next: Option<Position>,
}

/// Reports the replica's position to the backend, unless it has just done so.
async fn commit(state: &ReplicaState, reader: &mut dyn Reader, last: &mut Commit) {
    if last.at.elapsed() < COMMIT_INTERVAL {
        return;
    }
    let next = state.status.progress().next;
    if last.next == Some(next) {
        return;
    }
    *last = Commit { at: Instant::now(), next: Some(next) };
    if let Err(error) = reader.commit(next).await {
        tracing::debug!(%error, "cannot commit the position; will commit the next one");
    }
}
