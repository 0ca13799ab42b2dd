//! A member keeps every acknowledged entry when it is killed with SIGKILL at any point.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use decree_sidecar::backend::raft::RaftLog;
use decree_sidecar::backend::raft::storage::genesis::Genesis;
use decree_sidecar::log::Log;
use decree_wire::position::{Incarnation, Position};

use super::group::{append, id, member, open_member, read};
use super::network::Network;
use crate::support::process::child_test;
use crate::wait::eventually;

const FOLDER: &str = "DECREE_TEST_RAFT_KILL";
const KILLS: u64 = 15;

fn genesis() -> Genesis {
    Genesis::fixed(Incarnation("kill".into()))
}

async fn open(folder: PathBuf) -> RaftLog {
    let log = open_member(&folder, &genesis(), Network::default().transport("x")).await.unwrap();
    log.initialize(member(0)).await.unwrap();
    log
}

/// Appends and records each acknowledgment in a file until it is killed.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "run by the test below, in a process of its own"]
async fn child_victim() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else { return };
    let log = open(folder.join("0")).await;
    let pid = std::process::id();
    let clients = (0..8).map(|client| {
        let log = log.clone();
        let file = folder.join("acknowledged");
        tokio::spawn(async move {
            let mut file = OpenOptions::new().append(true).create(true).open(file).unwrap();
            for n in 0_u64.. {
                let id = format!("{pid}-{client}-{n}");
                let position = append(&log, &id).await;
                file.write_all(format!("{id} {position}\n").as_bytes()).unwrap();
            }
        })
    });
    for client in clients.collect::<Vec<_>>() {
        client.await.unwrap();
    }
}

fn read_acknowledged(folder: &Path) -> BTreeMap<String, Position> {
    let text = fs::read_to_string(folder.join("acknowledged")).unwrap_or_default();
    let line = |line: &str| {
        let (id, position) = line.split_once(' ').unwrap();
        (id.to_owned(), Position(position.parse().unwrap()))
    };
    // A concurrent read may see a partial line.
    let (whole, _) = text.rsplit_once('\n').unwrap_or_default();
    whole.lines().map(line).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_entries_survive_sigkill_at_random_times() {
    let folder = tempfile::tempdir().unwrap();
    let seed = u64::from(std::process::id());
    println!("seed {seed}");
    for kill in 0..KILLS {
        let before = read_acknowledged(folder.path()).len();
        let mut victim = child_test("raft::kill::child_victim")
            .arg("--nocapture")
            .env(FOLDER, folder.path())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        eventually("the child process appends", async || {
            assert!(victim.try_wait().unwrap().is_none(), "the child process exited by itself");
            read_acknowledged(folder.path()).len() > before + 20
        })
        .await;
        tokio::time::sleep(Duration::from_micros((seed * 7919 + kill * 104_729) % 50_000)).await;
        victim.kill().unwrap();
        victim.wait().unwrap();
    }
    let acknowledged = read_acknowledged(folder.path());
    let log = open(folder.path().join("0")).await;
    let last = append(&log, "last").await;
    let entries = read(&log, Position(0), last.next()).await;
    let positions: BTreeMap<_, _> =
        entries.iter().map(|stored| (id(stored), stored.entry.position)).collect();
    for (id, position) in &acknowledged {
        assert_eq!(positions.get(id), Some(position), "{id} was acknowledged");
    }
    println!("{} acknowledged, {} stored, {KILLS} kills", acknowledged.len(), entries.len());
    assert!(log.head().await.unwrap() > last);
    log.close().await;
}
