//! Tests what the store recovers after being reopened.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use decree_wire::position::Incarnation;
use decree_wire::settings::Dedup;
use fjall::AbstractTree;

use super::super::handle::Handle;
use super::*;
use crate::app::instance::verdict::RecordedState;
use crate::log::EntryFingerprint;
use crate::replica::schema::LastEntry;
use crate::replica::state::ReplicaState;

const BOUNDS: Dedup = Dedup { window: 10, outcomes: 5, outcome_bytes: 1 << 20 };

#[test]
fn that_a_replay_differs_is_known_as_soon_as_it_has_passed() {
    let folder = tempfile::tempdir().unwrap();
    let (store, left) = Store::open(folder.path(), "boot", "pod").unwrap();
    assert_eq!(left.differs, None);
    let position = Position(7);
    let last = LastEntry { position, mark: EntryFingerprint { hash: [0; 32], leader_epoch: None } };
    let mut bookmark = Checkpoint { last: Some(last), ..Checkpoint::new(Incarnation("i".into())) };
    let differs = Some(DigestMismatch { position });
    let nothing = ProcessedEntry {
        totals: None,
        history_from: None,
        mid_batch: false,
        redelivered: false,
        position,
        fate: None,
        identity: None,
        settings: None,
        attempts: None,
        differs,
        bounds: BOUNDS,
    };
    store.record(&nothing, &mut bookmark).unwrap();
    drop(store);
    let (_, left) = Store::open(folder.path(), "boot", "pod").unwrap();
    assert_eq!(left.bookmark.and_then(|bookmark| bookmark.position()), Some(position));
    assert_eq!(left.differs, differs);
}

fn begun(position: u64, attempt: u32) -> DeliveryIntent {
    let life = crate::app::instance::InstanceId { boot: "boot".into(), listeners: [7].into() };
    DeliveryIntent { position: Position(position), attempt, life, idempotent: false, batch_end: None }
}

fn applied(store: &Store, bookmark: &mut Checkpoint, position: u64) {
    dealt_with(store, bookmark, Position(position), &ApplyResult::Void("x".into()));
}

fn dealt_with(store: &Store, bookmark: &mut Checkpoint, position: Position, fate: &ApplyResult) {
    bookmark.last =
        Some(LastEntry { position, mark: EntryFingerprint { hash: [0; 32], leader_epoch: None } });
    let dealt = ProcessedEntry {
        totals: None,
        history_from: None,
        mid_batch: false,
        redelivered: false,
        position,
        fate: Some(fate),
        identity: None,
        settings: None,
        attempts: None,
        differs: None,
        bounds: BOUNDS,
    };
    store.record(&dealt, bookmark).unwrap();
}

/// Reopens the store between steps, simulating a crash after each.
#[test]
fn a_delivery_is_begun_until_the_commit_that_ends_it_and_the_next_one_anew() {
    let folder = tempfile::tempdir().unwrap();
    let left = || Store::open(folder.path(), "boot", "pod").unwrap().1.begun;
    let step = |what: &dyn Fn(&Store, &mut Checkpoint)| {
        let (store, left) = Store::open(folder.path(), "boot", "pod").unwrap();
        let new = || Checkpoint::new(Incarnation("i".into()));
        what(&store, &mut left.bookmark.unwrap_or_else(new));
    };
    step(&|store, _| store.begin(&begun(1, 1)).unwrap());
    assert_eq!(left(), Some(begun(1, 1)));
    step(&|store, _| store.note_attempts(&Attempts::default()).unwrap());
    assert_eq!(left(), Some(begun(1, 1)), "a delivery in doubt keeps its intent");
    step(&|store, _| store.begin(&begun(1, 2)).unwrap());
    assert_eq!(left(), Some(begun(1, 2)));
    step(&|store, _| store.not_processed(&Attempts::default()).unwrap());
    assert_eq!(left(), None);
    step(&|store, _| store.begin(&begun(1, 3)).unwrap());
    assert_eq!(left(), Some(begun(1, 3)));
    step(&|store, bookmark| applied(store, bookmark, 1));
    assert_eq!(left(), None);
    step(&|store, bookmark| {
        store.begin(&begun(2, 1)).unwrap();
        applied(store, bookmark, 2);
        store.begin(&begun(3, 1)).unwrap();
    });
    assert_eq!(left(), Some(begun(3, 1)));
    step(&|store, _| store.forget(None, &Attempts::default()).unwrap());
    assert_eq!(left(), None);
    step(&|store, _| store.begin(&begun(1, 1)).unwrap());
    assert_eq!(left(), Some(begun(1, 1)), "positions restart, sequence numbers continue");
}

#[test]
fn what_an_older_build_wrote_is_understood() {
    let folder = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
    let old = serde_json::json!({
        "incarnation": "i", "last": null, "log_time": 5, "chain": {"hash": vec![7; 32], "compared": null},
        "floor": 1, "swept": 0, "kept": {"from": 0, "count": 0, "bytes": 0}, "life": null, "reached": true,
    });
    let mut batch = store.batch();
    store.put(&mut batch, CHECKPOINT, &old).unwrap();
    store.put(&mut batch, LEGACY_INTENT, &begun(8, 2)).unwrap();
    commit(batch).unwrap();
    drop(store);
    std::fs::remove_file(folder.path().join("journal-boot/begun")).unwrap();
    for _ in 0..2 {
        let (_, left) = Store::open(folder.path(), "boot", "pod").unwrap();
        let bookmark = left.bookmark.unwrap();
        assert_eq!((bookmark.log_time, bookmark.chain.hash, bookmark.floor), (5, [7; 32], Position(1)));
        assert_eq!(left.begun, Some(begun(8, 2)));
    }
    let (store, left) = Store::open(folder.path(), "boot", "pod").unwrap();
    applied(&store, &mut left.bookmark.unwrap(), 8);
    drop(store);
    assert_eq!(Store::open(folder.path(), "boot", "pod").unwrap().1.begun, None);
}

#[test]
fn another_boot_voids_it() {
    let folder = tempfile::tempdir().unwrap();
    let (store, left) = Store::open(folder.path(), "one", "pod").unwrap();
    assert!(left.bookmark.is_none());
    store.note(&Checkpoint::new(Incarnation("i".into()))).unwrap();
    drop(store);
    let (store, left) = Store::open(folder.path(), "one", "pod").unwrap();
    assert!(left.bookmark.is_some());
    drop(store);
    let (_, left) = Store::open(folder.path(), "two", "pod").unwrap();
    assert!(left.bookmark.is_none());
}

#[test]
fn all_is_written_out_again_once_a_disk_is_fast_again() {
    let folder = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
    let (body, headers) = (Bytes::from(vec![7; 2000]), vec![]);
    let fate = ApplyResult::Applied(crate::app::Outcome { status: 200, headers, body, omitted: None });
    let ends = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let slow = store.fates.tree.get_flush_lock();
        let writer = scope.spawn(|| {
            let mut bookmark = Checkpoint::new(Incarnation("i".into()));
            for position in (1..).map(Position).take_while(|_| !ends.load(Ordering::Relaxed)) {
                dealt_with(&store, &mut bookmark, position, &fate);
            }
        });
        // Simulating a slow disk takes real time. The writer may stall meanwhile.
        std::thread::sleep(Duration::from_secs(2));
        drop(slow);
        std::thread::sleep(Duration::from_secs(1));
        ends.store(true, Ordering::Relaxed);
        writer.join().unwrap();
    });
    let begun = Instant::now();
    while store.db.write_buffer_size() > 5 * MEMTABLE {
        assert!(begun.elapsed().as_secs() < 20, "{} bytes stay in memory", store.db.write_buffer_size());
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[tokio::test]
async fn who_looks_a_command_up_on_a_slow_disk_holds_up_nobody_else() {
    let folder = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
    let identity = Identity { source: "s".into(), id: "a".into() };
    store.seen.note(&IdentityKey::of(&identity).0, Position(1)); // force a disk lookup
    let life = Arc::new(crate::app::instance::scripted::ScriptedDetector::new(1));
    let skips = tokio::sync::watch::channel(Default::default()).1;
    let board = Arc::new(ReplicaState::new(store, life, RecordedState::default(), skips));
    let (slow, is_slow) = (Arc::clone(&board), Arc::new(std::sync::Barrier::new(2)));
    let begins = Arc::clone(&is_slow);
    let (enough, until) = std::sync::mpsc::channel();
    let writes = std::thread::spawn(move || {
        let _lock = slow.store.identities.tree.get_version_history_lock();
        begins.wait();
        // Hold the lock until other tasks have run often enough, or clearly never will.
        let _ = until.recv_timeout(Duration::from_secs(60));
    });
    is_slow.wait();
    let handle = Handle::new(board);
    let known = handle.known(&identity);
    tokio::pin!(known);
    let mut others = 0;
    loop {
        tokio::select! {
            known = &mut known => break assert!(known.unwrap().is_none()),
            () = tokio::time::sleep(Duration::from_millis(10)) => {
                others += 1;
                if others > 10 {
                    let _ = enough.send(()); // once is enough
                }
            }
        }
    }
    writes.join().unwrap();
    assert!(others > 10, "{others} others had their turn");
}

#[test]
fn what_another_process_wrote_is_found_while_it_is_noted_bit_by_bit() {
    let folder = tempfile::tempdir().unwrap();
    let name = |n: u64| IdentityKey::of(&Identity { source: "s".into(), id: n.to_string() });
    let apply = |store: &Store, bookmark: &mut Checkpoint, n: u64| {
        let position = Position(n);
        bookmark.last =
            Some(LastEntry { position, mark: EntryFingerprint { hash: [0; 32], leader_epoch: None } });
        let dealt = ProcessedEntry {
            totals: None,
            history_from: None,
            mid_batch: false,
            redelivered: false,
            position,
            fate: Some(&ApplyResult::Void("x".into())),
            identity: Some((name(n), Fingerprint([0; 32]))),
            settings: None,
            attempts: None,
            differs: None,
            bounds: Dedup { window: 1000, ..BOUNDS },
        };
        store.record(&dealt, bookmark).unwrap();
    };
    let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
    let mut bookmark = Checkpoint::new(Incarnation("i".into()));
    (0..200).for_each(|n| apply(&store, &mut bookmark, n));
    assert!(!store.may_hold(&name(1000)));
    drop(store);
    let (store, _) = Store::open(folder.path(), "boot", "pod").unwrap();
    for n in 200..210 {
        let found = |n| store.identity(&name(n)).unwrap().map(|(at, _)| at.0);
        assert!((0..n).all(|n| found(n) == Some(n)));
        assert_eq!(found(n), None);
        apply(&store, &mut bookmark, n);
    }
    assert!(!store.may_hold(&name(1000)), "all is noted");
}
