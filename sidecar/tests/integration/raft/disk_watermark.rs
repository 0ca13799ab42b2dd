//! A nearly full disk blocks only proposals, until space is freed or another member becomes the leader.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use decree_sidecar::log::{Error, Log, NewEntry};
use decree_wire::command;
use decree_wire::heartbeat::reason;
use decree_wire::position::Position;

use super::group::{Group, append, genesis, member, open_member, read};
use super::network::Network;
use crate::support::process::in_mount_namespace;
use crate::wait::eventually;

const FOLDER: &str = "DECREE_TEST_RAFT_ROOM";

/// Runs in its own mount namespace, on a 64 MiB disk.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by the test below, in a process of its own"]
async fn child_on_a_small_disk() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else { return };
    let log = open_member(&folder.join("0"), &genesis(0), Network::default().transport("x")).await.unwrap();
    log.initialize(member(0)).await.unwrap();
    let mut acknowledged = vec![append(&log, "first").await];
    let large = |n: usize| {
        // Incompressible data.
        let payload: Vec<u8> = (0..8_usize << 10).flat_map(|_| uuid::Uuid::new_v4().into_bytes()).collect();
        let payload = Bytes::from(payload);
        NewEntry::Command(command::Command {
            id: Some(n.to_string()),
            payload,
            ..command::Command::default()
        })
    };
    let mut refused = None;
    let mut warning = None;
    for n in 0..1000 {
        match log.append(&large(n)).await {
            Ok(position) => acknowledged.push(position),
            Err(error) => {
                refused = Some(error);
                break;
            }
        }
        warning = warning.or(log.disk_warning());
        // Free space is checked once a second, and an unthrottled client would outrun the check. That matters
        // only near the watermarks, of which the first is at 16 MiB.
        let space = rustix::fs::statvfs(&folder).unwrap();
        let is_near_watermark = space.f_bavail * space.f_frsize < 22 << 20;
        tokio::time::sleep(Duration::from_millis(if is_near_watermark { 100 } else { 20 })).await;
    }
    let Some(Error::Unreachable(why)) = refused else {
        panic!("unexpected result on a full disk: {refused:?}")
    };
    assert!(why.contains("MiB left"), "{why}");
    assert!(log.check_disk_space().is_err());
    assert_eq!(warning.unwrap().reason, reason::VOLUME_NEARLY_FULL, "a warning came first");
    assert_eq!(log.disk_warning().unwrap().reason, reason::VOLUME_FULL);
    // Reads and head queries are unaffected.
    let head = log.head().await.unwrap();
    let entries = read(&log, Position(0), head).await;
    assert_eq!(entries.iter().map(|stored| stored.entry.position).collect::<Vec<_>>(), acknowledged);
    // Free space by deleting an unrelated file.
    std::fs::remove_file(folder.join("ballast")).unwrap();
    eventually("proposals are accepted again", async || log.append(&large(0)).await.is_ok()).await;
    log.close().await;
}

#[test]
#[ignore = "needs a mount namespace: cargo verify"]
fn a_full_disk_blocks_only_proposals_until_space_is_freed() {
    let folder = tempfile::tempdir().unwrap();
    let test = std::env::current_exe().unwrap();
    let script = "mount -t tmpfs -o size=64m none \"$1\" && head -c 20M /dev/zero > \"$1/ballast\" \
                  && exec \"$2\" --exact raft::disk_watermark::child_on_a_small_disk --ignored --nocapture";
    let mut child = in_mount_namespace();
    child.args(["sh", "-c", script, "sh"]);
    child.arg(folder.path()).arg(test).env(FOLDER, folder.path()).process_group(0);
    let output = child.output().unwrap();
    let text =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).join("\n");
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_full_disk_transfers_leadership_to_a_voter_with_space() {
    let group = Group::without_elections(3, 0).await;
    let leader = group.leader().await;
    let mut others = [0, 1, 2].into_iter().filter(|n| *n != leader).collect::<Vec<_>>();
    let leader_id = group.at(leader).id();
    others.sort_by_key(|n| (group.at(*n).id() < leader_id, group.at(*n).id()));
    group.fill(leader);
    group.fill(others[0]);
    eventually("the member with free space is the leader", async || group.leader().await == others[1]).await;
    append(group.at(leader), "more").await;
    group.close().await;
}
