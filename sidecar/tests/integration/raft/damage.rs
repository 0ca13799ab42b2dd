//! A member that finds damage in its open store keeps the group available until the others can do without it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use decree_sidecar::backend::raft::membership::Change;
use decree_sidecar::backend::raft::storage::log_store::OfflineStore;
use decree_sidecar::log::{Log, NewEntry};
use decree_wire::command::Command;
use decree_wire::position::Position;
use futures::FutureExt;
use tokio::time::timeout;

use super::group::{Group, append, read};
use crate::replica::counter::Rng;
use crate::support::{cpu, damage};
use crate::wait::{WAIT_TIMEOUT, eventually};

/// Their payloads fill more than two tables.
const COMMANDS: u64 = 20;

/// Returns the position after the commands.
async fn fill(group: &Group, damaged: usize) -> Position {
    let mut last = Position(0);
    for n in 0..COMMANDS {
        let command = Command { payload: damage::noise(n, 500_000), ..Command::default() };
        last = group.at(0).append(&NewEntry::Command(command)).await.unwrap();
    }
    // The first table is complete once the second exists.
    let log = group.folder(damaged).join("log");
    eventually("there are two tables", async || damage::tables(&log).len() >= 2).await;
    last.next()
}

fn damage_first_table(folder: &Path) {
    let table = &damage::tables(&folder.join("log"))[0];
    damage::flip(table, damage::written(table) / 2);
}

fn stage(folder: &Path) -> Option<String> {
    let marker: serde_json::Value =
        serde_json::from_slice(&fs::read(folder.join("log/damaged")).ok()?).unwrap();
    marker["V1"]["stage"].as_str().map(str::to_owned)
}

async fn read_until_error(log: &dyn Log) -> String {
    let mut reader = log.read(Position(0)).await.unwrap();
    let reading = async {
        loop {
            if let Err(error) = reader.next(Duration::from_millis(200)).await {
                return error.to_string();
            }
        }
    };
    timeout(WAIT_TIMEOUT, reading).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_leader_hands_over_and_votes_until_a_lost_voter_is_replaced() {
    let _cpu = cpu::reserve();
    let mut group = Group::without_elections(3, 0).await;
    let end = fill(&group, 0).await;
    let folder = group.folder(0);
    damage_first_table(&folder);
    let lost = group.at(2).id();
    group.stop(2);

    let new = group.add_learner().await;
    assert_eq!(group.leader_except(0).await, 1);
    let position = append(group.at(1), "with the damaged member's vote").await;
    eventually("the new member has the log", async || group.at(new).view().applied > position.0).await;
    assert_eq!(read(group.at(new), Position(0), end).await.len() as u64, COMMANDS);
    assert_eq!(stage(&folder).as_deref(), Some("Usable"));
    assert_eq!(group.at(0).failed().now_or_never(), None, "the others have no quorum");

    // The marker resumes the repair, although nothing reads the table again.
    group.stop(0);
    group.restart(0).await;
    let promote = Change::Promote { id: group.at(new).id(), instead_of: Some(lost) };
    eventually("it is promoted", async || group.at(1).change(None, promote.clone()).await.is_ok()).await;
    assert!(timeout(WAIT_TIMEOUT, group.at(0).failed()).await.unwrap().contains("damaged"));
    assert_eq!(stage(&folder).as_deref(), Some("Replaceable"));
    append(group.at(1), "without it").await;
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_only_voter_with_a_damaged_table_keeps_its_log_and_accepts_commands() {
    let _cpu = cpu::reserve();
    let group = Group::of(1).await;
    let end = fill(&group, 0).await;
    damage_first_table(&group.folder(0));
    assert!(group.at(0).trim(end).await.is_err(), "a trim reads the entries that it purges");
    assert!(read_until_error(group.at(0)).await.contains("verify the Raft log"));
    append(group.at(0), "after").await;
    assert_eq!(stage(&group.folder(0)).as_deref(), Some("Usable"));
    assert_eq!(group.at(0).failed().now_or_never(), None);
    group.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_any_table_or_manifest_is_harmless_or_proves_damage() {
    let _cpu = cpu::reserve();
    let mut group = Group::of(1).await;
    let end = fill(&group, 0).await;
    let expected = read(group.at(0), Position(0), end).await;
    let original = group.folder(0);
    let genesis = group.disk(0).genesis().unwrap().clone();
    group.stop(0);
    eventually("the store is closed", async || OfflineStore::open(&original.join("log"), || 0).is_ok()).await;

    let mut random = Rng::new(1);
    let mut files = damage::files(&original.join("log/store/keyspaces"));
    files.push(original.join("log/mark"));
    for file in files.iter().filter(|file| damage::written(file) > 0) {
        // A table's index and metadata are at its end.
        let length = damage::written(file);
        for at in [random.below(length), length - 1 - random.below(length.min(2000))] {
            let directory = tempfile::tempdir().unwrap();
            let copy = directory.path().join("copy");
            damage::copy(&original, &copy);
            damage::flip(&copy.join(file.strip_prefix(&original).unwrap()), at);
            let reading = async {
                let log = super::group::open_member(&copy, &genesis, group.network.transport("copy")).await?;
                let mut reader = log.read(Position(0)).await?;
                let mut entries = Vec::new();
                let read = async {
                    while entries.len() < expected.len() {
                        entries.extend(reader.next(Duration::from_millis(200)).await?.entries);
                    }
                    Ok::<_, decree_sidecar::log::Error>(())
                };
                let read = timeout(WAIT_TIMEOUT, read).await.unwrap();
                log.close().await;
                read.map(|()| entries)
            };
            match reading.await {
                Ok(entries) => assert!(entries == expected, "{} at {at}", file.display()),
                Err(error) => {
                    assert!(
                        error.to_string().contains("verify the Raft log"),
                        "{} at {at}: {error}",
                        file.display()
                    );
                }
            }
        }
    }
}
