//! Detects that this member's disk is stale: it lacks an entry that the member has acknowledged. No I/O.
//!
//! Such a member has also forgotten its votes, and could elect a leader that lacks committed entries. It is therefore
//! fenced: it refuses every RPC, and starts no election.
//!
//! A leader's heartbeat names the last entry that the follower has acknowledged to it. A commit index
//! update looks the same, and conflicts if the append before it failed. But only a heartbeat is repeated for as long as
//! it conflicts. A leader that has had no acknowledgment from this member reveals nothing, and just sends the entries.
//!
//! A member also refuses every RPC after a [conflict](super::conflict), and while it [checks](super::repair) whether the
//! group can do without its damaged store.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::backend::raft::transport::refusals::LogFault;
use crate::backend::raft::transport::rpc::AppendResponse;
use crate::backend::raft::types::{LogId, Vote};

/// The number of equal conflicts that fence the member, and the least time between two that count.
const CONFLICTS: u32 = 5;
const CONFLICT_SPACING: Duration = Duration::from_millis(150);

/// Conflicts of the same empty append, with no matching append in between.
#[derive(Debug)]
struct Streak {
    vote: Vote,
    entry: LogId,
    count: u32,
    counted_at: Instant,
}

#[derive(Debug, Default)]
pub(crate) struct Fence {
    /// The index of an acknowledged entry that the disk lacks. It is never cleared.
    lost: watch::Sender<Option<u64>>,
    streak: Mutex<Option<Streak>>,
    /// Canceled once a leader lacks entries that this member has committed.
    conflict: CancellationToken,
    is_suspended: AtomicBool,
}

impl Fence {
    pub(crate) fn new(lost: Option<u64>) -> Self {
        Self { lost: watch::Sender::new(lost), ..Self::default() }
    }

    /// Why this member serves no RPC, if that is so.
    pub(crate) fn refusal(&self) -> Option<&'static str> {
        if self.has_conflict() {
            Some(LogFault::Conflict.refusal())
        } else if self.is_fenced() {
            Some("this member has lost entries that it acknowledged")
        } else {
            self.is_suspended.load(Ordering::SeqCst).then_some(LogFault::Damage.refusal())
        }
    }

    pub(crate) fn has_conflict(&self) -> bool {
        self.conflict.is_cancelled()
    }

    pub(crate) fn set_conflict(&self) {
        self.conflict.cancel();
    }

    pub(crate) async fn conflict_found(&self) {
        self.conflict.cancelled().await;
    }

    pub(super) fn set_suspended(&self, is_suspended: bool) {
        self.is_suspended.store(is_suspended, Ordering::SeqCst);
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.lost.borrow().is_some()
    }

    /// Waits until the member is fenced, and returns the index of the lost entry.
    pub(super) async fn fenced(&self) -> u64 {
        let mut lost = self.lost.subscribe();
        // The sender cannot be dropped, because `self` owns it.
        let _ = lost.wait_for(Option::is_some).await;
        self.lost.borrow().unwrap_or_default()
    }

    /// Takes this member's response to an append without entries, which follows `entry`.
    pub(crate) fn observe_empty_append(&self, vote: Vote, entry: LogId, response: &AppendResponse) {
        let mut current = self.streak.lock();
        match (response, &mut *current) {
            (AppendResponse::Conflict, Some(streak)) if streak.vote == vote && streak.entry == entry => {
                if streak.counted_at.elapsed() >= CONFLICT_SPACING {
                    streak.count += 1;
                    streak.counted_at = Instant::now();
                }
                if streak.count >= CONFLICTS {
                    self.lost.send_replace(Some(entry.index()));
                }
            }
            (AppendResponse::Conflict, _) => {
                *current = Some(Streak { vote, entry, count: 1, counted_at: Instant::now() })
            }
            _ => *current = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;
    use crate::backend::raft::types::CommittedLeaderId;

    /// Whether a member whose log ends at index 3 is fenced by 20 empty appends. `append` gives each term and index.
    async fn is_fenced_by(interval: Duration, append: impl Fn(u64) -> (u64, u64)) -> bool {
        let fence = Fence::default();
        for (term, index) in (0..20).map(append) {
            let response = if index <= 3 { AppendResponse::Success } else { AppendResponse::Conflict };
            let entry = LogId::new(CommittedLeaderId::new(1), index);
            fence.observe_empty_append(Vote::new_committed(term, 1), entry, &response);
            advance(interval).await;
        }
        fence.is_fenced()
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_heartbeat_that_keeps_conflicting_fences_the_member() {
        let interval = Duration::from_millis(100);
        assert!(is_fenced_by(interval, |_| (1, 9)).await);
        assert!(!is_fenced_by(Duration::from_millis(1), |_| (1, 9)).await, "a burst of commit index updates");
        assert!(
            !is_fenced_by(interval, |n| (1, if n % 4 == 0 { 3 } else { 9 })).await,
            "the heartbeats match"
        );
        assert!(!is_fenced_by(interval, |n| (1, 99 - n)).await, "a search for the last common entry");
        assert!(!is_fenced_by(interval, |n| (n + 1, 9)).await, "the first append of each leader");
    }
}
