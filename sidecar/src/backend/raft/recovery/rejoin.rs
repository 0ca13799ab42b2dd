//! Decides when a [fenced](super::fence) member may give up its store, and join the group as a new member.
//!
//! It [waits for a leader](super::leader_check) that has a quorum of other members. Until then the store stays, because a
//! recovery may need it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::fence::Fence;
use super::leader_check::LeaderCheck;
use crate::backend::raft::node::{Leader, RaftNode};
use crate::backend::raft::storage::damage;
use crate::backend::raft::storage::stale::{self, Marker};
use crate::util::task::spawn_blocking;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Rejoin {
    pub(crate) node: Arc<RaftNode>,
    pub(crate) fence: Arc<Fence>,
    /// The member's data directory.
    pub(crate) folder: PathBuf,
}

impl Rejoin {
    /// Returns once the next start will set the store aside. For a healthy member, it never returns.
    pub(crate) async fn run(&self) {
        let lost = self.fence.fenced().await;
        self.node.raft.runtime_config().elect(false);
        tracing::error!(lost, "this member's disk lacks entries that it acknowledged, so it no longer votes");
        self.mark(lost, false).await;
        loop {
            // The first pause lets a member that was restored at the same time fence itself too.
            sleep(POLL_INTERVAL).await;
            if self.has_confirmed_leader().await {
                return self.mark(lost, true).await;
            }
        }
    }

    /// Deletes the stores that were set aside, if the new one needs their space.
    pub(crate) async fn reclaim_space(&self) {
        let paths = [stale::SET_ASIDE, damage::SET_ASIDE].map(|name| self.folder.join(name));
        for path in paths.iter().filter(|path| path.exists()) {
            while self.node.room.trouble().is_none() || !self.is_in_working_group().await {
                sleep(POLL_INTERVAL).await;
            }
            let result = tokio::fs::remove_dir_all(path).await;
            tracing::warn!(?result, path = %path.display(), "deleting an earlier log, because the disk is nearly full");
        }
    }

    async fn is_in_working_group(&self) -> bool {
        let has_leader = self.node.leader() == Leader::Me || self.has_confirmed_leader().await;
        has_leader && !self.fence.has_conflict()
    }

    async fn has_confirmed_leader(&self) -> bool {
        LeaderCheck::run(&self.node).await.has_confirmed_leader
    }

    /// Retries until the marker is written. The member stays fenced meanwhile.
    async fn mark(&self, lost: u64, is_replaceable: bool) {
        loop {
            let marker = Marker { incarnation: self.node.genesis.incarnation.clone(), lost, is_replaceable };
            let folder = self.folder.clone();
            match spawn_blocking(move || marker.write(&folder))
                .await
                .unwrap_or_else(|error| Err(error.into()))
            {
                Ok(()) => return,
                Err(error) => tracing::warn!(%error, "cannot mark the log as stale"),
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
