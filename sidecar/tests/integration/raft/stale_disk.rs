//! A member that has lost acknowledged entries counts toward no quorum.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use decree_sidecar::backend::raft::storage::log_store::OfflineStore;
use decree_sidecar::backend::raft::transport::rpc::{Error, RpcEnvelope, RpcRequest, VoteRequest};
use decree_sidecar::backend::raft::types::Vote;
use decree_sidecar::log::Log;
use futures::FutureExt;
use tokio::time::timeout;

use super::group::{Group, address, append, id, read};
use crate::wait::{WAIT_TIMEOUT, eventually};

async fn wait_until_closed(folder: &Path) {
    eventually("the store is closed", async || OfflineStore::open(&folder.join("log"), || 0).is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_member_neither_confirms_a_read_nor_elects_a_member_that_lacks_a_command() {
    let mut group = Group::with_timeout(3, Duration::from_secs(120)).await;
    let folder = group.folder(1);
    let backup = folder.with_extension("backup");
    group.stop(1);
    wait_until_closed(&folder).await;
    assert!(Command::new("cp").arg("-a").args([&folder, &backup]).status().unwrap().success());
    group.restart(1).await;
    let candidate = group.at(2).id();
    group.stop(2);
    let position = append(group.at(0), "acknowledged").await;

    group.stop(1);
    wait_until_closed(&folder).await;
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(backup, &folder).unwrap();
    group.restart(1).await;
    eventually("the store is marked", async || folder.join("log/stale").exists()).await;
    assert!(group.at(0).head().await.is_err());
    assert_eq!(group.at(1).failed().now_or_never(), None, "the others have no quorum");

    // After a restart, it refuses before any heartbeat could fence it again.
    group.stop(1);
    group.restart(1).await;
    let request = VoteRequest {
        vote: Vote::new(99, candidate),
        last_log_id: group.disk(1).last(),
        leadership_transfer: false,
    };
    let incarnation = group.disk(1).genesis().unwrap().incarnation.0.clone();
    let envelope = RpcEnvelope {
        incarnation,
        from: candidate,
        to: group.at(1).id(),
        question: RpcRequest::Vote(request),
    };
    assert!(
        matches!(group.at(1).handle_rpc(envelope).await, Err(Error::Refused(why)) if why.contains("lost entries"))
    );

    group.restart(2).await;
    assert!(timeout(WAIT_TIMEOUT, group.at(1).failed()).await.unwrap().contains("stale"));
    assert_eq!(id(&read(group.at(2), position, position.next()).await[0]), "acknowledged");
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_was_set_aside_is_deleted_only_when_the_disk_is_nearly_full() {
    let mut group = Group::of(1).await;
    let set_aside = group.folder(0).join("log.stale");
    group.stop(0);
    fs::create_dir(&set_aside).unwrap();
    group.restart(0).await;
    append(group.at(0), "first").await;
    assert!(set_aside.exists());
    group.fill(0);
    eventually("it is deleted", async || !set_aside.exists()).await;
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_member_is_not_fenced_by_a_new_leader_that_gets_none_of_its_responses() {
    let mut group = Group::of(3).await;
    group.stop(2);
    for n in 0..60 {
        append(group.at(0), n).await;
    }
    let leader = group.leader().await;
    group.stop(leader);
    group.restart(leader).await;
    append(group.at(0), "in a new term").await;
    for n in 0..2 {
        group.network.hold(&address(2), &address(n));
    }
    group.restart(2).await;
    for n in 0..5 {
        let sent = group.network.sent(&address(2)).entries;
        append(group.at(0), n).await;
        eventually("the probe is repeated", async || group.network.sent(&address(2)).entries > sent).await;
    }
    for n in 0..2 {
        group.network.release(&address(2), &address(n));
    }
    let position = append(group.at(0), "last").await;
    eventually("it catches up", async || group.at(2).view().applied > position.0).await;
    assert!(!group.folder(2).join("log/stale").exists());
    group.close().await;
}
