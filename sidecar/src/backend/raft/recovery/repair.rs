//! Replaces a store that is open, but in which a read has found damage.
//!
//! The member has forgotten nothing, so it keeps voting for as long as the group needs it. That matters because damage is
//! often found while another member is being replaced, and reads the whole log. Only once a leader has a quorum of other
//! members does it give up its store. Until then it avoids leading, because it cannot send the damaged entries.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use tokio::time::{Instant, sleep};

use super::fence::Fence;
use super::leader_check::LeaderCheck;
use crate::backend::raft::leadership_transfer;
use crate::backend::raft::node::{Leader, RaftNode};
use crate::backend::raft::read_index::is_quorum;
use crate::backend::raft::storage::damage::{Marker, Stage};
use crate::backend::raft::storage::log_store;
use crate::util::ambient::random_id;
use crate::util::task::spawn_blocking;

/// Minimum interval between checks of the group. It is randomized, so that two damaged members take turns.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The delays between leadership transfers. If every voter is damaged, each would otherwise hand over at once.
const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_secs(2))
    .with_max_delay(MAX_BACKOFF)
    .without_max_times();

#[derive(Debug)]
pub(crate) struct Repair {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) fence: Arc<Fence>,
    /// The member's data directory.
    pub(crate) folder: PathBuf,
}

impl Repair {
    /// Returns once the next start will set the store aside. For a healthy member, it never returns.
    pub(crate) async fn run(&self) {
        let cause = self.node.store.damage_found().await;
        tracing::error!(
            cause,
            "the Raft log is damaged; it is replaced once the other members have a quorum"
        );
        mark(&self.folder, Stage::Usable, &cause).await;
        let mut backoff = BACKOFF.build();
        let mut next_transfer = Instant::now();
        loop {
            if self.node.leader() != Leader::Me {
                if self.try_to_leave(&cause).await {
                    return;
                }
            } else if Instant::now() >= next_transfer {
                leadership_transfer::to_any(&self.node, TRANSFER_TIMEOUT).await;
                next_transfer = Instant::now() + backoff.next().unwrap_or(MAX_BACKOFF);
            }
            let jitter = POLL_INTERVAL * u32::from(random_id().as_bytes()[0]) / 256;
            sleep(POLL_INTERVAL + jitter).await;
        }
    }

    async fn try_to_leave(&self, cause: &str) -> bool {
        // The proof suspends this member's vote, which would stall a group that needs it.
        let others = LeaderCheck::run(&self.node).await;
        let membership = self.node.metrics().membership_config;
        if !others.has_confirmed_leader || !is_quorum(membership.get_joint_config(), &others.responding) {
            return false;
        }
        self.fence.set_suspended(true);
        let is_confirmed = LeaderCheck::run(&self.node).await.has_confirmed_leader;
        let is_leaving = is_confirmed && mark(&self.folder, Stage::Replaceable, cause).await;
        self.fence.set_suspended(is_leaving);
        is_leaving
    }
}

/// If damage has caused the `error` that stops openraft, keeps the next start from running into it again.
pub(crate) async fn record_failure(folder: &Path, error: &str) {
    if let Some(cause) = log_store::damage_in(error) {
        mark(folder, Stage::Unusable, cause).await;
    }
}

/// Returns whether the marker was written.
async fn mark(folder: &Path, stage: Stage, cause: &str) -> bool {
    let marker = Marker { stage, cause: cause.to_owned() };
    let folder = folder.to_owned();
    let written =
        spawn_blocking(move || marker.write(&folder)).await.unwrap_or_else(|error| Err(error.into()));
    written.inspect_err(|error| tracing::warn!(%error, "cannot mark the log as damaged")).is_ok()
}
