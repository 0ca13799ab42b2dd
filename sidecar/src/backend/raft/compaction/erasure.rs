//! A member's part in an erasure: it removes the purged entries from its disk, and waits until all others have.

use backon::BackoffBuilder;
use futures::future::join_all;
use tokio::time::sleep;

use super::Compaction;
use crate::backend::raft::archive::read::Archive;
use crate::backend::raft::storage::{damage, stale};
use crate::backend::raft::view::MemberProgress;
use crate::log::Log;
use crate::protocol::erasure::{Erasure, position};
use crate::snapshot::erasure::{BACKOFF, Obstacle};
use crate::snapshot::error::Error;

impl Compaction {
    /// Runs until dropped.
    pub(crate) async fn erase(&self) {
        let mut backoff = BACKOFF.build();
        let mut current = None;
        while let Some(erasure) = self.snapshots.trimmed_erasure().await {
            if current.replace(erasure) != Some(erasure) {
                backoff = BACKOFF.build();
            }
            let (finished, obstacle) = match Box::pin(self.erase_locally(erasure)).await {
                Ok(()) => self.ask_members(erasure).await,
                Err(obstacle) => (None, Some(obstacle)),
            };
            let is_waiting = obstacle.is_some();
            self.snapshots.finish_erasure(finished, obstacle);
            if is_waiting {
                sleep(backoff.next().unwrap_or_default()).await;
            }
        }
    }

    async fn erase_locally(&self, erasure: Erasure) -> Result<(), Obstacle> {
        if self.snapshots.local_erasure() == Some(erasure) {
            return Ok(());
        }
        let store = &self.log.node.store;
        let index = self.log.node.index(erasure.position);
        if store.first() < index {
            return Err(format!("the log to be trimmed to position {}", erasure.position));
        }
        self.delete_set_aside()
            .await
            .map_err(|error| format!("the deletion of an earlier Raft log ({error})"))?;
        if store.erased() < index {
            self.rewrite().await.map_err(|error| format!("a rewrite of the Raft log ({error})"))?;
        }
        match self.oldest_archived().await {
            Ok(oldest) if oldest.is_none_or(|oldest| oldest >= index) => {}
            Ok(_) => return Err("the leader to cut the log in the bucket".into()),
            Err(error) => return Err(format!("the log in the bucket ({error})")),
        }
        self.snapshots.set_local_erasure(erasure);
        Ok(())
    }

    async fn delete_set_aside(&self) -> Result<(), Error> {
        let paths = [stale::SET_ASIDE, damage::SET_ASIDE].map(|name| self.log.node.store.folder().join(name));
        for path in paths.iter().filter(|path| path.exists()) {
            // A recovery may need it, unless the group works.
            self.log.confirmed_head().await.map_err(Error::failed)?;
            tokio::fs::remove_dir_all(path).await?;
        }
        Ok(())
    }

    async fn rewrite(&self) -> Result<(), Error> {
        let store = &self.log.node.store;
        let staging = self.snapshots.staging()?.create()?;
        store.rewrite(move |bytes| staging.check_space(bytes)).await.map_err(Error::failed)?;
        tracing::info!(first = store.erased(), "rewrote the Raft log without its purged entries");
        Ok(())
    }

    /// `None` unless a bucket has this log.
    async fn oldest_archived(&self) -> Result<Option<u64>, Error> {
        let Some(s3) = self.snapshots.s3() else { return Ok(None) };
        let archive = Archive::open(s3?, self.snapshots.staging()?.clone()).await?;
        Ok(archive
            .filter(|archive| archive.is_part_of(&self.log.node.genesis))
            .map(|archive| archive.oldest_stored()))
    }

    /// The last erasure up to `own` that every member has finished, and the member that lacks a later one.
    async fn ask_members(&self, own: Erasure) -> (Option<Erasure>, Option<Obstacle>) {
        let view = self.log.view();
        let others = view.members.iter().filter(|other| other.id != view.id);
        let requests: Vec<_> = others.map(|other| self.ask(other)).collect();
        let responses = join_all(requests).await;
        match responses.into_iter().min_by_key(|(erasure, _)| position(*erasure)) {
            Some((erasure, obstacle)) if position(erasure) < Some(own.position) => (erasure, Some(obstacle)),
            _ => (Some(own), None),
        }
    }

    async fn ask(&self, other: &MemberProgress) -> (Option<Erasure>, Obstacle) {
        let pod = &other.member.agent;
        match self.inventory(other, false).await {
            Some((_, (_, inventory))) => (inventory.erasure, format!("pod {pod} to erase its disk")),
            None => (None, format!("pod {pod}, which does not respond")),
        }
    }
}
