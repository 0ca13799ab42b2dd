//! Runs the log conformance suite and further tests against Raft groups of several sizes, through different
//! members.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_sidecar::backend::raft::codec;
use decree_sidecar::backend::raft::storage::genesis::Genesis;
use decree_sidecar::backend::raft::transport::rpc::{ProposeResult, RpcEnvelope, RpcRequest, RpcResponse};
use decree_sidecar::log::conformance::{self, Factory};
use decree_sidecar::log::{Error, Log};
use decree_wire::position::Position;
use decree_wire::record::Record;
use tokio::sync::Mutex;

use super::group::{Group, append, command, genesis, id, open_member, read, shared};
use super::network::Network;
use crate::wait::{Deadline, WAIT_TIMEOUT};

/// Creates groups of `size` members and exposes one member of each to the suite.
struct Groups {
    size: usize,
    member: usize,
    last: Mutex<Option<Group>>,
}

#[async_trait]
impl Factory for Groups {
    async fn create(&self) -> Arc<dyn Log> {
        let group = Group::without_elections(self.size, 0).await;
        let log = shared(group.at(self.member));
        let before = self.last.lock().await.replace(group);
        if let Some(before) = before {
            before.close().await;
        }
        log
    }

    async fn recreate(&self, _: Arc<dyn Log>) -> Arc<dyn Log> {
        self.create().await
    }

    /// Proposes the raw record over RPC, as an arbitrary peer could.
    async fn plain(&self, _: &Arc<dyn Log>, record: Record) -> Position {
        let group = self.last.lock().await;
        let group = group.as_ref().unwrap();
        let leader = group.at(group.leader().await);
        let request = RpcRequest::Propose(vec![codec::encode_record(&record)]);
        let incarnation = leader.incarnation().await.unwrap().0;
        let envelope = RpcEnvelope { incarnation, from: 0, to: leader.id(), question: request };
        match leader.handle_rpc(envelope).await.unwrap() {
            RpcResponse::Propose(results) => match results.as_slice() {
                [ProposeResult::Ordered(index)] => Position(*index),
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        }
    }
}

async fn run_suite(size: usize, member: usize) {
    conformance::all(&Groups { size, member, last: Mutex::default() }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_member_passes_the_conformance_suite() {
    run_suite(1, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_of_three_members_passes_the_conformance_suite() {
    run_suite(3, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_of_three_members_passes_the_conformance_suite() {
    run_suite(3, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_member_accepts_appends_and_reads_the_same_entries() {
    let group = Group::without_elections(3, 1_000_000).await;
    let mut last = Position(0);
    for n in 0..60 {
        let at = append(group.at(n % 3), n).await;
        assert!(at > last && at.0 >= 1_000_000, "{at} after {last}");
        last = at;
    }
    let mut entries = Vec::new();
    for member in group.all() {
        let head = member.head().await.unwrap();
        assert!(head > last);
        entries.push(read(member, Position(1_000_000), head).await);
    }
    assert_eq!(
        entries[0].iter().map(id).collect::<Vec<_>>(),
        (0..60).map(|n| n.to_string()).collect::<Vec<_>>()
    );
    assert!(entries[0].windows(2).all(|pair| pair[0].entry.log_time <= pair[1].entry.log_time));
    assert!(entries[0].iter().all(|stored| stored.mark.leader_epoch.is_some()));
    assert_eq!(entries[0], entries[1]);
    assert_eq!(entries[0], entries[2]);
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_head_on_every_member_is_past_all_acknowledged_entries() {
    let group = Group::without_elections(3, 0).await;
    let appender = tokio::spawn({
        let logs: Vec<_> = group.all().map(shared).collect();
        let (latest, watched) = tokio::sync::watch::channel(Position(0));
        let heads = tokio::spawn(async move {
            let mut requests = 0;
            while watched.has_changed().is_ok() {
                let latest = *watched.borrow();
                let head = logs[requests % 3].head().await.unwrap();
                assert!(head > latest, "{latest} was acknowledged, the head is {head}");
                requests += 1;
            }
            requests
        });
        let log = shared(group.at(1));
        async move {
            for n in 0..300 {
                latest.send_replace(log.append(&command(n)).await.unwrap());
            }
            drop(latest);
            heads.await.unwrap()
        }
    });
    let requests = tokio::time::timeout(WAIT_TIMEOUT, appender).await.unwrap().unwrap();
    assert!(requests > 10, "only {requests} head requests were made");
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_rpc_for_another_group_or_member_is_rejected() {
    let one = Group::of(1).await;
    let other = Group::of(1).await;
    let member = one.at(0);
    let incarnation = other.at(0).incarnation().await.unwrap().0;
    let envelope = RpcEnvelope { incarnation, from: 7, to: member.id(), question: RpcRequest::Head };
    let refused = member.handle_rpc(envelope).await.unwrap_err().to_string();
    assert!(refused.contains("incarnation"), "{refused}");
    let incarnation = member.incarnation().await.unwrap().0;
    let envelope = RpcEnvelope { incarnation, from: 7, to: member.id() + 1, question: RpcRequest::Head };
    assert!(member.handle_rpc(envelope).await.is_err(), "an address may have become another member's");
    one.close().await;
    other.close().await;
}

#[tokio::test]
async fn a_member_without_a_leader_fails_appends_and_bounds_its_queue() {
    let folder = tempfile::tempdir().unwrap();
    let log = open_member(folder.path(), &genesis(0), Network::default().transport("x")).await.unwrap();
    // Only opening and closing wait for the disk, so they need real time.
    tokio::time::pause();
    let mut appends = Vec::new();
    for n in 0..20_000 {
        let log = log.clone();
        appends.push(tokio::spawn(async move { log.append(&command(n)).await }));
        if n % 1_000 == 0 {
            // Let batches start, so that their limit is reached too.
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
    let mut full = 0;
    let mut unreachable = 0;
    for append in appends {
        match tokio::time::timeout(WAIT_TIMEOUT, append).await.expect("in time").unwrap() {
            Err(Error::Full) => full += 1,
            Err(Error::Unreachable(why)) if why.contains("has no leader") => unreachable += 1,
            other => panic!("{other:?}"),
        }
    }
    assert!(full > 5_000 && unreachable > 4_000, "{full} {unreachable}");
    let head = log.head().await;
    assert!(matches!(head, Err(Error::Unreachable(_))), "{head:?}");
    tokio::time::resume();
    log.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_cannot_be_opened_for_another_incarnation() {
    let folder = tempfile::tempdir().unwrap();
    let open = async |genesis: &Genesis| {
        open_member(folder.path(), genesis, Network::default().transport("x")).await
    };
    let one = genesis(0);
    let other = genesis(0);
    let log = open(&one).await.unwrap();
    let id = log.id();
    log.close().await;
    drop(log);
    let deadline = Deadline::start();
    let error = loop {
        match open(&other).await {
            Err(Error::Invalid(why)) if why.contains("locked") => deadline.tick(&why).await,
            other => break other.unwrap_err(),
        }
    };
    assert!(matches!(error, Error::Replaced(_)), "{error}");
    let again = loop {
        match open(&one).await {
            Err(Error::Invalid(why)) if why.contains("locked") => deadline.tick(&why).await,
            other => break other.unwrap(),
        }
    };
    assert_eq!(again.id(), id, "an id belongs to its disk");
    again.close().await;
}
