//! Detects that a leader lacks entries that this member has committed, and then stops the member for good.
//!
//! Raft rules this out only while no member forgets anything. If disks are restored from a backup, a majority can elect
//! a leader without the later entries, and that leader gives their indexes to other commands. openraft assumes that a
//! committed entry matches, so it would join the two logs.
//!
//! Terms never decrease along a log. So one entry of the leader is enough to show that its log lacks this member's last
//! committed entry: one with a later term at or before that index, or one with an earlier term at or after it.

use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;

use super::fence::Fence;
use crate::backend::raft::node::RaftNode;
use crate::backend::raft::storage::conflict;
use crate::backend::raft::storage::log_store::Store;
use crate::backend::raft::types::{LogId, Vote};
use crate::util::task::spawn_blocking;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// What a member has promised, at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Commitment {
    vote: Option<Vote>,
    committed: Option<LogId>,
}

impl Commitment {
    pub(crate) fn of(store: &Store) -> Self {
        let (vote, committed) = store.vote_and_committed();
        Self { vote, committed }
    }

    /// Whether a leader with the vote `leader`, whose log has `entries`, has broken this commitment.
    pub(crate) fn is_contradicted(&self, leader: Vote, mut entries: impl Iterator<Item = LogId>) -> bool {
        let Some(own) = self.vote else { return false };
        // A deposed leader may lack entries that were committed later.
        if leader.leader_id.term < own.leader_id.term {
            return false;
        }
        // Two leaders of one term give the same IDs to different entries.
        if leader.leader_id.term == own.leader_id.term && leader.committed && own.committed && leader != own {
            return true;
        }
        self.committed.is_some_and(|committed| entries.any(|entry| excludes(entry, committed)))
    }
}

/// Whether no log can hold both entries.
fn excludes(one: LogId, other: LogId) -> bool {
    let precedes = |earlier: LogId, later: LogId| {
        earlier.committed_leader_id().term < later.committed_leader_id().term
            && earlier.index() >= later.index()
    };
    precedes(one, other) || precedes(other, one)
}

/// Waits for a conflict. Then freezes the member, so that its log no longer changes, and records that on its disk.
pub(crate) async fn stop_on_conflict(node: &RaftNode, fence: &Fence, folder: &Path) {
    fence.conflict_found().await;
    tracing::error!("this member has committed entries that the leader lacks, so it stops and keeps its log");
    node.raft.runtime_config().elect(false);
    node.hold.freeze().await;
    while !conflict::is_marked(folder) {
        let folder = folder.to_owned();
        let incarnation = node.genesis.incarnation.clone();
        let written = spawn_blocking(move || conflict::mark(&folder, incarnation)).await;
        if let Err(error) = written.unwrap_or_else(|error| Err(error.into())) {
            tracing::warn!(%error, "cannot mark the log as conflicting");
            sleep(RETRY_DELAY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::raft::types::CommittedLeaderId;

    fn entry(term: u64, index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(term), index)
    }

    #[test]
    fn an_entry_that_cannot_share_a_log_with_the_committed_one_is_a_conflict() {
        let own = Commitment { vote: Some(Vote::new_committed(3, 1)), committed: Some(entry(3, 10)) };
        let conflicts =
            |term, index| own.is_contradicted(Vote::new_committed(4, 2), [entry(term, index)].into_iter());
        assert!(conflicts(4, 9) && conflicts(4, 10) && conflicts(2, 10) && conflicts(2, 11));
        assert!(
            !conflicts(4, 11)
                && !conflicts(2, 9)
                && !conflicts(3, 5)
                && !conflicts(3, 10)
                && !conflicts(3, 20)
        );
    }

    #[test]
    fn a_deposed_leader_may_lack_committed_entries() {
        let own = Commitment { vote: Some(Vote::new_committed(4, 1)), committed: Some(entry(2, 10)) };
        assert!(!own.is_contradicted(Vote::new_committed(3, 2), [entry(3, 10)].into_iter()));
    }

    #[test]
    fn a_second_leader_of_a_term_is_a_conflict_but_a_lost_vote_is_none() {
        let conflicts = |vote| {
            let own = Commitment { vote: Some(vote), committed: None };
            own.is_contradicted(Vote::new_committed(3, 2), std::iter::empty())
        };
        assert!(conflicts(Vote::new_committed(3, 1)));
        assert!(!conflicts(Vote::new_committed(3, 2)) && !conflicts(Vote::new(3, 1)));
    }
}
