//! Corner cases of the protocol that openraft or the backend must get right.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use decree_sidecar::backend::raft::membership::{self, Change};
use decree_sidecar::backend::raft::metrics::MemberMetrics;
use decree_sidecar::backend::raft::storage::disk::Disk;
use decree_sidecar::backend::raft::transport::rpc::{
    Error, RpcEnvelope, RpcRequest, RpcResponse, VoteRequest,
};
use decree_sidecar::backend::raft::types::{
    AppendRequest, CommittedLeaderId, Entry, LogId, MemberId, Payload, SnapshotMeta, StoredMembership, Vote,
};
use decree_sidecar::backend::raft::{RaftLog, Settings};
use decree_sidecar::log::Log;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::group::{ELECTION_TIMEOUT, Group, address, append, genesis, member};
use super::network::Network;
use crate::wait::{WAIT_TIMEOUT, eventually};

const LEADER: MemberId = 1;
const TERM: u64 = 1;
/// How long a test waits for a response that must not arrive.
const SILENCE: Duration = Duration::from_millis(300);

/// A member whose leader is the test.
struct Follower {
    log: RaftLog,
    disk: Disk,
    _folder: TempDir,
}

impl Follower {
    async fn open() -> Self {
        Self::with_timeout(ELECTION_TIMEOUT).await
    }

    async fn with_timeout(election_timeout: Duration) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let disk = Disk::open(folder.path().join("raft"), MemberMetrics::default()).await.unwrap();
        disk.adopt(genesis(0)).await.unwrap();
        let settings = Settings { election_timeout, heartbeat_interval: election_timeout / 10 };
        let log = RaftLog::open(&disk, settings, Network::default().transport(&address(0))).await.unwrap();
        Self { log, disk, _folder: folder }
    }

    async fn receive(&self, question: RpcRequest) -> Result<RpcResponse, Error> {
        let incarnation = self.disk.genesis().unwrap().incarnation.0.clone();
        let envelope = RpcEnvelope { incarnation, from: LEADER, to: self.log.id(), question };
        timeout(WAIT_TIMEOUT, self.log.handle_rpc(envelope)).await.unwrap()
    }

    /// Blocks the writer thread until the returned sender is dropped.
    async fn stall_disk(&self) -> Sender<()> {
        let (resume, resumed) = channel();
        let stall = Arc::new(Stall(Mutex::new(resumed)));
        let waker = Waker::from(stall.clone());
        loop {
            let mut flush = pin!(self.disk.store().flush());
            if flush.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
                eventually("the writer stalls", async || stall.0.is_locked()).await;
                return resume;
            }
        }
    }
}

/// A waker that blocks the thread that calls it.
struct Stall(Mutex<Receiver<()>>);

impl Wake for Stall {
    fn wake(self: Arc<Self>) {
        let _ = self.0.lock().recv_timeout(WAIT_TIMEOUT);
    }
}

fn log_id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(TERM), index)
}

fn entries(previous: Option<u64>, indexes: Range<u64>, leader_commit: Option<LogId>) -> RpcRequest {
    RpcRequest::Append(AppendRequest {
        vote: Vote::new_committed(TERM, LEADER),
        prev_log_id: previous.map(log_id),
        entries: indexes.map(|index| Entry { log_id: log_id(index), payload: Payload::Blank }).collect(),
        leader_commit,
    })
}

fn snapshot(last: u64) -> RpcRequest {
    let meta = SnapshotMeta { last_log_id: Some(log_id(last)), last_membership: StoredMembership::default() };
    RpcRequest::Snapshot(Vote::new_committed(TERM, LEADER), meta)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_that_ends_inside_the_log_does_not_hold_back_later_entries() {
    let follower = Follower::open().await;
    // The leader misses this response, and trims its log.
    follower.receive(entries(None, 0..10, None)).await.unwrap();
    follower.receive(snapshot(5)).await.unwrap();
    follower.receive(entries(Some(5), 6..10, Some(log_id(9)))).await.unwrap();
    eventually("all entries are applied", async || follower.log.view().applied == 10).await;
    follower.log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_acknowledged_only_once_the_entries_that_it_covers_are_durable() {
    let follower = Follower::open().await;
    follower.receive(entries(None, 0..1, None)).await.unwrap();
    let stall = follower.stall_disk().await;
    assert!(timeout(SILENCE, follower.receive(entries(Some(0), 1..6, Some(log_id(5))))).await.is_err());
    eventually("the entries are committed", async || follower.log.view().committed == 6).await;
    let mut response = pin!(follower.receive(snapshot(5)));
    assert!(timeout(SILENCE, &mut response).await.is_err(), "acknowledged before the write");
    drop(stall);
    response.await.unwrap();
    follower.log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bootstrap_is_acknowledged_only_once_it_is_durable() {
    let follower = Follower::open().await;
    let stall = follower.stall_disk().await;
    let mut response = pin!(follower.log.initialize(member(0)));
    assert!(timeout(SILENCE, &mut response).await.is_err(), "acknowledged before the write");
    let mut retry = pin!(follower.log.initialize(member(0)));
    assert!(timeout(SILENCE, &mut retry).await.is_err(), "the retry was acknowledged before the write");
    drop(stall);
    timeout(WAIT_TIMEOUT, response).await.unwrap().unwrap();
    timeout(WAIT_TIMEOUT, retry).await.unwrap().unwrap();
    follower.log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_leadership_transfer_gets_a_vote_during_the_lease() {
    let follower = Follower::with_timeout(Duration::from_secs(3600)).await;
    follower.receive(entries(None, 0..3, None)).await.unwrap();
    for leadership_transfer in [false, true] {
        let vote = Vote::new(TERM + 1, LEADER + 1);
        let request = VoteRequest { vote, last_log_id: Some(log_id(2)), leadership_transfer };
        let response = follower.receive(RpcRequest::Vote(request)).await.unwrap();
        let RpcResponse::Vote(response) = response else { panic!("{response:?}") };
        assert_eq!(response.vote_granted, leadership_transfer);
    }
    follower.log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_that_would_leave_a_gap_is_refused() {
    let follower = Follower::open().await;
    follower.receive(entries(None, 0..3, None)).await.unwrap();
    let response = follower.receive(entries(Some(2), 5..8, None)).await;
    assert!(matches!(response, Err(Error::Refused(_))), "{response:?}");
    assert_eq!(follower.disk.last(), Some(log_id(2)));
    follower.receive(entries(Some(2), 3..8, None)).await.unwrap();
    assert_eq!(follower.disk.last(), Some(log_id(7)));
    follower.log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commit_index_of_a_later_term_commits_no_entry_of_a_former_leader() {
    let follower = Follower::open().await;
    let later = LogId::new(CommittedLeaderId::new(TERM + 2), 1);
    let response = follower.receive(entries(None, 0..3, Some(later))).await;
    follower.receive(entries(None, 0..4, None)).await.unwrap();
    eventually("the entries are appended", async || follower.log.view().last == Some(3)).await;
    assert_eq!(follower.log.view().committed, 0);
    assert!(matches!(response, Err(Error::Refused(_))), "{response:?}");
    follower.log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_changes_no_membership_until_it_has_committed_an_entry() {
    let group = Group::with_timeout(3, Duration::from_secs(2)).await;
    let old = group.leader().await;
    let membership = group.at(old).view().at;
    let is_settled = |log: &RaftLog| log.view().at == membership && log.view().settled;
    eventually("all members have the membership", async || group.all().all(is_settled)).await;
    group.network.delay_appends(Duration::from_secs(3600));
    group.at(old).transfer_leadership(WAIT_TIMEOUT).await;
    let leader = group.at(group.leader_except(old).await);
    eventually("heartbeats give the leader its lease", async || leader.view().quorum_seen.is_some()).await;

    let change = Change::Remove { id: group.at(old).id(), stays: true };
    let result = leader.change(None, change.clone()).await;
    assert_eq!(leader.view().at, membership);
    assert!(matches!(result, Err(membership::Error::Refused(_))), "{result:?}");

    group.network.delay_appends(Duration::ZERO);
    eventually("the change succeeds", async || leader.change(None, change.clone()).await.is_ok()).await;
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_group_stays_available_while_a_round_trip_exceeds_the_heartbeat_interval() {
    let election_timeout = Duration::from_secs(2);
    let group = Group::with_timeout(3, election_timeout).await;
    let leader = group.at(group.leader().await);
    group.network.set_latency(leader.settings().heartbeat_interval * 3 / 2);
    // A busy machine can delay one timeout until the response has arrived, so outlast two leases.
    for _ in 0..2 {
        sleep(election_timeout).await;
        eventually("a barrier passes", async || leader.head().await.is_ok()).await;
    }
    append(leader, "late").await;

    group.cut_off(group.leader().await);
    let has_expired = async || leader.view().quorum_seen.is_none_or(|age| age > election_timeout);
    eventually("the lease expires without responses", has_expired).await;
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_group_accepts_appends_after_a_transfer_to_an_unreachable_voter() {
    let group = Group::of(2).await;
    let leader = group.leader().await;
    group.cut_off(leader);
    assert!(!group.at(leader).transfer_leadership(SILENCE).await);
    group.network.heal();
    append(group.at(leader), "after").await;
    group.close().await;
}
