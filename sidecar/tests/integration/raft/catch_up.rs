//! A new member receives the whole log in batches and stores it compressed. If it is killed while catching
//! up, it resumes where it stopped.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::log::{Log, NewEntry};
use decree_wire::command::Command;
use decree_wire::position::Position;

use super::group::{Group, address, append, id, read, shared};
use crate::wait::eventually;

const ENTRIES: usize = 100_000;
/// Maximum size of a replication batch: 1 MiB plus one entry.
const MAX_BATCH_BYTES: usize = (1 << 20) + ENTRY_BYTES;
/// Allowance for entries that are in flight during the kill and are sent again.
const MAX_RESENT: u64 = 3 * 4_096;
/// Payload size. Payloads are typical JSON, with the same keys in each.
const ENTRY_BYTES: usize = 200;
const CLIENTS: usize = 256;

fn entry(n: usize) -> NewEntry {
    let event = serde_json::json!({
        "customer": format!("customer-{:06}", n * 7919 % 100_000),
        "order": uuid::Uuid::from_u64_pair((n as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15), n as u64).to_string(),
        "amount": n * 31 % 100_000, "currency": "EUR", "channel": "web", "approved": n.is_multiple_of(3),
    });
    let mut payload = event.to_string();
    payload.extend(std::iter::repeat_n(' ', ENTRY_BYTES.saturating_sub(payload.len())));
    NewEntry::Command(Command { id: Some(n.to_string()), payload: payload.into(), ..Command::default() })
}

/// Appends every entry exactly once. No faults are injected meanwhile.
async fn fill(group: &Group) {
    let log: Arc<dyn Log> = shared(group.at(group.leader().await));
    let clients = (0..CLIENTS).map(|client| {
        let log = log.clone();
        tokio::spawn(async move {
            for n in (client..ENTRIES).step_by(CLIENTS) {
                log.append(&entry(n)).await.unwrap();
            }
        })
    });
    for client in clients.collect::<Vec<_>>() {
        client.await.unwrap();
    }
}

/// The total file sizes of a store's tables and of its write-ahead journal.
fn disk_usage(folder: &Path) -> (u64, u64) {
    let mut tables = 0;
    let mut journal = 0;
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let path = entry.path();
            let metadata = entry.metadata().unwrap();
            if metadata.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "jnl") {
                journal += metadata.len();
            } else {
                tables += metadata.len();
            }
        }
    }
    (tables, journal)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_killed_during_catch_up_resumes_where_it_stopped() {
    let mut group = Group::of(1).await;
    fill(&group).await;
    let last = append(group.at(0), "last").await;

    // Slow replication down so that the kill lands during catch-up, even if this thread is scheduled late.
    group.network.delay_appends(Duration::from_millis(200));
    let new = group.add_learner().await;
    let half = Position(last.0 / 2);
    let last_index = async |group: &Group| group.at(new).view().last.unwrap_or_default();
    eventually("the new member has half of the log", async || last_index(&group).await > half.0).await;
    group.kill(new);
    let killed = group.network.sent(&address(new));
    assert!(killed.entries < last.0, "{killed:?}");
    group.network.delay_appends(Duration::ZERO);
    group.restart(new).await;
    eventually("the new member has all of the log", async || last_index(&group).await >= last.0).await;

    let sent = group.network.sent(&address(new));
    println!("{} entries; killed after {}; sent {} in all", last.0 + 1, killed.entries, sent.entries);
    println!("the largest batch had {} bytes", sent.largest);
    assert!(sent.entries <= last.0 + 1 + MAX_RESENT, "replication resumes instead of restarting: {sent:?}");
    assert!(sent.largest <= MAX_BATCH_BYTES, "{sent:?}");
    let entries = read(group.at(new), Position(0), last.next()).await;
    assert_eq!(
        entries.iter().filter(|stored| id(stored) != "last").count(),
        ENTRIES,
        "every entry appears once"
    );
    let (tables, journal) = disk_usage(&group.folder(0));
    println!(
        "{} bytes of tables for each entry of {ENTRY_BYTES}; {journal} of a journal",
        tables / (last.0 + 1)
    );
    assert!(tables > 1 << 20, "most of it is in tables by now: {tables}");
    assert!(tables < (ENTRIES * ENTRY_BYTES / 2) as u64, "they are compressed: {tables}");
    group.close().await;
}
