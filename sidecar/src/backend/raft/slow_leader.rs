//! Transfers leadership away from a member whose disk stays much slower than those of a majority.
//!
//! The followers commit without the leader's disk, but read barriers and the leader's own clients wait for it. The new
//! leader has no reason to hand back, because its disk is the faster one. If leading itself makes a disk slow, a growing
//! pause between a member's transfers keeps leadership from circling.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::node::Leader;
use super::peers::client::PeerClient;
use super::types::MemberId;
use super::{RaftLog, leadership_transfer, peer_health};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A faster disk is not worth a change of leader.
const SLOW_SYNC: Duration = Duration::from_millis(100);
/// How many times faster the other disks must be.
const SPEEDUP: u32 = 4;
/// The number of consecutive comparisons that the leader must lose.
const COMPARISONS: u32 = 5;
/// The pause after a member's first transfer. It doubles with each further one.
const MIN_PAUSE: Duration = Duration::from_secs(60);
const MAX_PAUSE: Duration = Duration::from_mins(30);

/// The sync time that this member offers to a slow leader. `None` if its disk is too full to lead.
pub(crate) fn offered_sync_time(log: &RaftLog) -> Option<Duration> {
    log.check_disk_space().ok()?;
    log.node.store.sync_time()
}

/// Runs until dropped.
pub(crate) async fn run(log: &RaftLog, peers: &PeerClient) {
    let mut damper = Damper::default();
    let mut compared_syncs = 0;
    loop {
        let committed = *log.node.store.committed().borrow();
        sleep(CHECK_INTERVAL).await;
        let syncs = log.node.store.syncs();
        let is_leader = log.node.leader() == Leader::Me;
        let Some(own_time) = syncs.median().filter(|time| is_leader && *time >= SLOW_SYNC) else {
            damper.reset();
            continue;
        };
        // An idle disk gives no new evidence.
        if std::mem::replace(&mut compared_syncs, syncs.count()) == syncs.count() {
            continue;
        }
        let Some(successor) = find_successor(log, peers, own_time, committed).await else {
            damper.reset();
            continue;
        };
        if damper.lose_comparison(Instant::now()) {
            tracing::warn!(sync_time = ?own_time, "the leader's disk is slow; transferring leadership");
            if let Err(error) = leadership_transfer::to(&log.node, successor).await {
                tracing::warn!(%error, "cannot transfer leadership to a member with a faster disk");
            }
        }
    }
}

/// Compares the leader's disk with those of the voters that have the entries before `committed`.
async fn find_successor(
    log: &RaftLog,
    peers: &PeerClient,
    own_time: Duration,
    committed: u64,
) -> Option<MemberId> {
    let view = log.view();
    let voters: Vec<_> = view.members.iter().filter(|progress| progress.voter).collect();
    let mut responses = Vec::new();
    for voter in voters.iter().filter(|voter| voter.id != view.id && voter.matched >= Some(committed)) {
        responses.push(async move {
            let health = peer_health::query(peers, log, voter.id, &voter.member).await;
            Some((Duration::from_micros(health.sync_micros?), voter.id))
        });
    }
    let others = join_all(responses).await.into_iter().flatten().collect();
    choose_successor(own_time, others, voters.len())
}

/// The fastest of the `others`, if a majority of all `voters` is much faster than the leader. Otherwise every commit
/// would wait for a slow disk under any leader.
fn choose_successor(
    own_time: Duration,
    mut others: Vec<(Duration, MemberId)>,
    voters: usize,
) -> Option<MemberId> {
    others.retain(|(time, _)| *time <= own_time / SPEEDUP);
    let (_, fastest) = others.iter().min()?;
    (2 * others.len() > voters).then_some(*fastest)
}

/// Decides when lost comparisons lead to a transfer.
#[derive(Debug, Default)]
struct Damper {
    lost: u32,
    /// The time of the last transfer, and the pause after it.
    last_transfer: Option<(Instant, Duration)>,
}

impl Damper {
    /// Forgets the lost comparisons, but not the pause.
    fn reset(&mut self) {
        self.lost = 0;
    }

    /// Counts a lost comparison, and returns whether to transfer leadership now.
    fn lose_comparison(&mut self, now: Instant) -> bool {
        self.lost = self.lost.saturating_add(1);
        if self.lost < COMPARISONS {
            return false;
        }
        let pause = match self.last_transfer {
            Some((at, pause)) if now < at + pause => return false,
            Some((at, pause)) if now < at + 2 * MAX_PAUSE => MAX_PAUSE.min(2 * pause),
            Some(_) | None => MIN_PAUSE,
        };
        *self = Self { lost: 0, last_transfer: Some((now, pause)) };
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fastest_voter_succeeds_only_if_a_majority_is_much_faster() {
        let successor = |others: &[u64], voters| {
            let others = others.iter().map(|ms| Duration::from_millis(*ms)).zip(1..).collect();
            choose_successor(Duration::from_millis(400), others, voters)
        };
        assert_eq!(successor(&[100, 2], 3), Some(2));
        assert_eq!(successor(&[2, 900, 3, 4], 5), Some(1));
        assert_eq!(successor(&[300, 300], 3), None, "all disks are slow");
        assert_eq!(successor(&[2, 101], 3), None, "one fast disk is no majority");
        assert_eq!(successor(&[2], 3), None, "a voter does not respond");
        assert_eq!([successor(&[2], 2), successor(&[], 1)], [None, None]);
    }

    #[test]
    fn a_passing_slowness_causes_no_transfer() {
        let mut damper = Damper::default();
        for _ in 0..3 {
            assert!((1..COMPARISONS).all(|_| !damper.lose_comparison(Instant::now())));
            damper.reset();
        }
    }

    #[test]
    fn a_member_that_is_slow_whenever_it_leads_transfers_ever_more_rarely() {
        let start = Instant::now();
        let mut damper = Damper::default();
        let mut transfers = |seconds: std::ops::Range<u64>| -> Vec<u64> {
            seconds.filter(|second| damper.lose_comparison(start + Duration::from_secs(*second))).collect()
        };
        assert_eq!(transfers(0..6000), [4, 64, 184, 424, 904, 1864, 3664, 5464]);
        assert_eq!(transfers(10_000..10_100), [10_000, 10_060], "a quiet hour resets the pause");
    }
}
