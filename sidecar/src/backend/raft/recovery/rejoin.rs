//! Decides when a [fenced](super::fence) member may give up its store, and join the group as a new member.
//!
//! The member asks for a read index. A leader returns one only after a quorum has confirmed its leadership, and a fenced
//! member confirms nothing. The response therefore proves that the group works without this store. Until then the store
//! stays, because a recovery may need it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::fence::Fence;
use crate::backend::raft::node::{Leader, RaftNode};
use crate::backend::raft::read_index::READ_INDEX_TIMEOUT;
use crate::backend::raft::storage::stale::{Marker, SET_ASIDE};
use crate::backend::raft::transport::rpc::{RpcRequest, RpcResponse};
use crate::backend::raft::types::{Member, MemberId};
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

    /// Deletes the store that was set aside, if the new one needs its space.
    pub(crate) async fn reclaim_space(&self) {
        let path = self.folder.join(SET_ASIDE);
        if !path.exists() {
            return;
        }
        while self.node.room.trouble().is_none() || !self.is_in_working_group().await {
            sleep(POLL_INTERVAL).await;
        }
        let result = tokio::fs::remove_dir_all(&path).await;
        tracing::warn!(?result, path = %path.display(), "deleting the stale log, because the disk is nearly full");
    }

    async fn is_in_working_group(&self) -> bool {
        self.node.leader() == Leader::Me || self.has_confirmed_leader().await
    }

    /// Asks every known member, because a fenced one learns of no new leader.
    async fn has_confirmed_leader(&self) -> bool {
        let mut members = self.node.places.unconfigured();
        members
            .extend(self.node.metrics().membership_config.nodes().map(|(id, member)| (*id, member.clone())));
        members.remove(&self.node.id());
        let requests: Vec<_> =
            members.into_iter().map(|(id, member)| self.is_confirmed(id, member)).collect();
        join_all(requests).await.contains(&true)
    }

    async fn is_confirmed(&self, id: MemberId, member: Member) -> bool {
        let response = self.node.call((id, &member), RpcRequest::Head, READ_INDEX_TIMEOUT).await;
        matches!(response, Ok(RpcResponse::Head(Some(_))))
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
