//! Kills and partitions members during appends. All members must read every acknowledged entry once and in
//! the same order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::backend::raft::codec;
use decree_sidecar::backend::raft::transport::rpc::{ProposeResult, RpcEnvelope, RpcRequest, RpcResponse};
use decree_sidecar::log::{Error, Log};
use decree_wire::position::Position;
use decree_wire::record::Record;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::group::{ELECTION_TIMEOUT, Group, address, append, command, id, read, shared};
use crate::wait::eventually;

/// Total acknowledged appends required per run. Using a count lets a busy machine take longer.
const ACKNOWLEDGED: usize = 60;

/// Appends continuously and never retries an id.
struct Client {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    task: JoinHandle<(BTreeMap<String, Position>, u64)>,
}

impl Client {
    fn start(name: usize, log: Arc<dyn Log>) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let stopped = stop.clone();
        let count = acknowledged.clone();
        let task = tokio::spawn(async move {
            let mut positions = BTreeMap::new();
            let mut unknown = 0;
            for n in 0_u64.. {
                if stopped.load(Ordering::SeqCst) {
                    break;
                }
                let id = format!("{name}-{n}");
                match log.append(&command(&id)).await {
                    Ok(position) => {
                        positions.insert(id, position);
                        count.fetch_add(1, Ordering::SeqCst);
                    }
                    Err(Error::Unknown(_)) => unknown += 1,
                    Err(Error::Unreachable(_) | Error::Full) => {}
                    Err(error) => panic!("{error}"),
                }
            }
            (positions, unknown)
        });
        Self { stop, acknowledged, task }
    }

    async fn stop(self) -> (BTreeMap<String, Position>, u64) {
        self.stop.store(true, Ordering::SeqCst);
        self.task.await.unwrap()
    }
}

/// Waits until the clients have `count` acknowledged appends in total.
async fn wait_for_acks(clients: &[Client], count: usize) {
    let sum = || clients.iter().map(|client| client.acknowledged.load(Ordering::SeqCst)).sum::<usize>();
    eventually("the clients make progress", async || sum() >= count).await;
}

/// Asserts that all members read the same log, without duplicates and with each acknowledged entry at its
/// position.
async fn assert_consistent(group: &Group, clients: Vec<Client>) {
    wait_for_acks(&clients, ACKNOWLEDGED).await;
    let mut positions = BTreeMap::new();
    let mut unknown = 0;
    for client in clients {
        let (client_positions, lost) = client.stop().await;
        positions.extend(client_positions);
        unknown += lost;
    }
    let last = append(group.at(0), "last").await;
    let mut entries = Vec::new();
    for member in group.all() {
        entries.push(read(member, Position(0), last.next()).await);
    }
    for (n, other) in entries.iter().enumerate() {
        assert_eq!(&entries[0], other, "member {n} read something else");
    }
    let mut stored_at = BTreeMap::new();
    for stored in &entries[0] {
        let id = id(stored);
        // Client ids start with a digit. Other entries were retried until committed, so they may appear
        // twice.
        let is_client_id = id.starts_with(char::is_numeric);
        let before = stored_at.insert(id.clone(), stored.entry.position);
        assert!(before.is_none() || !is_client_id, "{id} is there twice");
    }
    for (id, position) in &positions {
        assert_eq!(stored_at.get(id), Some(position), "{id} was acknowledged");
    }
    assert!(entries[0].windows(2).all(|pair| pair[0].entry.log_time <= pair[1].entry.log_time));
    println!("{} acknowledged, {unknown} unknown, {} read", positions.len(), entries[0].len());
}

async fn progress(group: &Group, at: usize) {
    append(group.at(at), format!("progress-{}", uuid::Uuid::new_v4())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killing_the_leader_loses_no_acknowledged_entry() {
    for round in 0..3 {
        let mut group = Group::of(3).await;
        let leader = group.leader().await;
        let others: Vec<_> = (0..3).filter(|n| *n != leader).collect();
        let clients: Vec<_> =
            others.iter().map(|n| Client::start(round * 10 + n, shared(group.at(*n)))).collect();
        wait_for_acks(&clients, ACKNOWLEDGED / 2).await;
        group.kill(leader);
        progress(&group, others[0]).await;
        group.restart(leader).await;
        progress(&group, leader).await;
        assert_consistent(&group, clients).await;
        group.close().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn distant_members_with_and_without_streams_lose_no_acknowledged_entry() {
    let group = Group::of(3).await;
    group.network.set_latency(Duration::from_millis(10));
    group.network.disable_streams(&address(2));
    let clients: Vec<_> = (0..24).map(|n| Client::start(n, shared(group.at(n % 3)))).collect();
    for _ in 0..3 {
        let before = group.network.sent(&address(2)).entries + group.network.sent(&address(1)).entries;
        eventually("entries are replicated", async || {
            group.network.sent(&address(2)).entries + group.network.sent(&address(1)).entries > before + 400
        })
        .await;
        let leader = group.leader().await;
        group.cut_off(leader);
        progress(&group, group.leader_except(leader).await).await;
        group.network.heal();
        progress(&group, leader).await;
    }
    assert_consistent(&group, clients).await;
    assert!((0..2).any(|n| group.network.sent(&address(n)).deepest > 2), "no appends were pipelined");
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_leader_reports_no_head_and_loses_no_acknowledged_entry() {
    let group = Group::of(3).await;
    let leader = group.leader().await;
    let clients: Vec<_> = (0..3).map(|n| Client::start(n, shared(group.at(n)))).collect();
    wait_for_acks(&clients, ACKNOWLEDGED / 2).await;
    group.cut_off(leader);
    let other = group.leader_except(leader).await;
    progress(&group, other).await;
    let stale = group.at(leader).head().await;
    assert!(matches!(stale, Err(Error::Unreachable(_))), "a leader without a quorum returned {stale:?}");
    group.network.heal();
    progress(&group, leader).await;
    assert_consistent(&group, clients).await;
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_leader_does_not_report_a_stale_head() {
    let group = Group::of(3).await;
    let clients = (0..3).map(|n| Client::start(n, shared(group.at(n)))).collect();
    for _ in 0..2 {
        let leader = group.leader().await;
        sleep(ELECTION_TIMEOUT).await;
        let halted = group.halt(leader);
        let other = group.leader_except(leader).await;
        let position = append(group.at(other), format!("meanwhile-{}", uuid::Uuid::new_v4())).await;
        // Query the paused member before it resumes, while it still considers itself the leader.
        let (head, ()) = tokio::join!(group.at(leader).head(), async { drop(halted) });
        if let Ok(head) = head {
            assert!(head > position, "{position} was acknowledged, the head is {head}");
        }
        progress(&group, leader).await;
    }
    assert_consistent(&group, clients).await;
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_way_partitions_lose_no_acknowledged_entry() {
    let group = Group::of(3).await;
    let clients = (0..3).map(|n| Client::start(n, shared(group.at(n)))).collect();
    for round in 0..4 {
        let leader = group.leader().await;
        let other = (leader + 1 + round % 2) % 3;
        let (from, to) = if round < 2 { (leader, other) } else { (other, leader) };
        group.network.cut(&address(from), &address(to));
        sleep(2 * ELECTION_TIMEOUT).await;
        group.network.heal();
        progress(&group, other).await;
    }
    assert_consistent(&group, clients).await;
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_returning_from_a_partition_causes_no_election() {
    let group = Group::of(3).await;
    assert_no_election(&group, async |leader| {
        let partitioned = (leader + 1) % 3;
        group.cut_off(partitioned);
        sleep(6 * ELECTION_TIMEOUT).await;
        group.network.heal();
        progress(&group, partitioned).await;
    })
    .await;
    group.close().await;
}

/// Asserts that at least one round passes without an election. A busy machine can stall the leader in the
/// others.
async fn assert_no_election(group: &Group, round: impl AsyncFn(usize)) {
    for _ in 0..5 {
        let leader = group.leader().await;
        let term = group.at(leader).view().term;
        round(leader).await;
        if group.at(leader).view().term == term {
            return;
        }
    }
    panic!("a healthy leader was deposed in every round");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_survives_killing_all_members_at_once() {
    // Avoid elections, because each entry must appear exactly once.
    let mut group = Group::without_elections(3, 0).await;
    let mut acknowledged = Vec::new();
    for n in 0..50 {
        acknowledged.push((append(group.at(n % 3), n).await, n.to_string()));
    }
    for n in 0..3 {
        group.kill(n);
    }
    for n in 0..3 {
        group.restart(n).await;
    }
    let last = append(group.at(1), "last").await;
    for member in group.all() {
        let entries = read(member, Position(0), last).await;
        assert_eq!(entries.iter().map(|s| (s.entry.position, id(s))).collect::<Vec<_>>(), acknowledged);
    }
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_transfers_lose_no_acknowledged_entry() {
    let group = Group::of(3).await;
    let clients = (0..3).map(|n| Client::start(n, shared(group.at(n)))).collect();
    for _ in 0..3 {
        sleep(Duration::from_millis(100)).await;
        let leader = group.leader().await;
        let transferred = async || group.at(leader).transfer_leadership(Duration::from_secs(10)).await;
        eventually("leadership is transferred", transferred).await;
        let next = group.leader_except(leader).await;
        progress(&group, next).await;
    }
    assert_consistent(&group, clients).await;
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partitioned_leader_rejects_proposals_once_its_backlog_is_full() {
    const RECORDS: usize = 20;
    // A partitioned leader appends only until its lease ends. One batch therefore fills the backlog, and the lease is
    // long enough for that batch to arrive on a busy machine.
    let group = Group::with_timeout(3, 4 * ELECTION_TIMEOUT).await;
    let record = Record { value: Some(Bytes::from(vec![0; 1 << 20])), headers: Vec::new() };
    let record = codec::encode_record(&record);
    let leader = group.leader().await;
    let member = group.at(leader);
    let incarnation = member.incarnation().await.unwrap().0;
    let id = member.id();
    let propose = |count| {
        let request = RpcRequest::Propose(vec![record.clone(); count]);
        member.handle_rpc(RpcEnvelope {
            incarnation: incarnation.clone(),
            from: id,
            to: id,
            question: request,
        })
    };
    let until_full = eventually("the backlog is full", async || {
        // Until the backlog is full, an accepted proposal gets no response.
        let attempt = tokio::time::timeout(Duration::from_millis(100), propose(1)).await;
        attempt.is_ok_and(|response| response == Ok(RpcResponse::Propose(vec![ProposeResult::Full])))
    });
    group.cut_off(leader);
    let (response, ()) = tokio::join!(propose(RECORDS), until_full);
    let Ok(RpcResponse::Propose(results)) = response else { panic!("{response:?}") };
    let unknown = results.iter().filter(|result| matches!(result, ProposeResult::Unknown(_))).count();
    assert_eq!(unknown, RECORDS, "{results:?}");
    group.network.heal();
    progress(&group, leader).await;
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_follower_disks_cause_no_election() {
    let group = Group::of(3).await;
    let clients = (0..3).map(|n| Client::start(n, shared(group.at(n)))).collect();
    assert_no_election(&group, async |leader| {
        sleep(ELECTION_TIMEOUT).await;
        // Twice the election timeout.
        group.network.delay_appends(2 * ELECTION_TIMEOUT);
        sleep(8 * ELECTION_TIMEOUT).await;
        group.network.delay_appends(Duration::ZERO);
        progress(&group, leader).await;
    })
    .await;
    assert_consistent(&group, clients).await;
    group.close().await;
}
