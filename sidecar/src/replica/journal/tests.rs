//! Tests what the journal records, expires and recovers after being reopened.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use decree_wire::command::Identity;
use decree_wire::position::Incarnation;
use decree_wire::settings::Dedup;
use fjall::{AbstractTree, Keyspace};

use super::disk::{Disk, MEMTABLE_BYTES};
use super::record::{SWEEP, Update};
use super::*;
use crate::app::instance::verdict::RecordedState;
use crate::replica::core::applied::Applied;
use crate::replica::core::tests::{command, decider, outcome};
use crate::replica::handle::Handle;
use crate::replica::schema::Retained;
use crate::replica::state::ReplicaState;

const BOUNDS: Dedup = Dedup { window: 10, outcomes: 5, outcome_bytes: 1 << 20 };

fn disk(journal: &Journal) -> &Disk {
    (&*journal.storage as &dyn Any).downcast_ref().unwrap()
}

fn table(journal: &Journal, table: Table) -> &Keyspace {
    &disk(journal).tables[table as usize]
}

fn new_checkpoint() -> Checkpoint {
    Checkpoint::new(Incarnation("i".into()))
}

/// The key of the command that [`applied`] puts at position `n`.
fn identity_key(n: u64) -> IdentityKey {
    IdentityKey::of(&Identity { source: "s".into(), id: n.to_string() })
}

/// A command at position `n`, after an entry whose window started at `floor`.
fn applied(n: u64, result: ApplyResult, bounds: Dedup, floor: Position) -> Applied {
    let mut decider = decider(bounds, floor);
    let entry = Arc::new(decider.decide(decider.identify(command(n, n)), None));
    Applied { entry, result: Some(result), chain: Default::default(), response: None, is_redelivery: false }
}

fn record(journal: &Journal, checkpoint: &mut Checkpoint, n: u64, result: ApplyResult, bounds: Dedup) {
    let entries = [applied(n, result, bounds, checkpoint.floor)];
    assert_eq!(journal.record(&entries, &Update::default(), checkpoint).unwrap(), 1);
}

fn record_void(journal: &Journal, checkpoint: &mut Checkpoint, n: u64, bounds: Dedup) {
    record(journal, checkpoint, n, ApplyResult::Void(n.to_string()), bounds);
}

fn intent(position: u64, attempt: u32) -> DeliveryIntent {
    let instance = crate::app::instance::InstanceId { boot: "boot".into(), listeners: [7].into() };
    DeliveryIntent { position: Position(position), attempt, instance, idempotent: false, batch_end: None }
}

#[test]
fn a_digest_mismatch_is_stored_atomically_with_its_entry() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, recovered) = Journal::open(folder.path(), "boot", "pod").unwrap();
    assert_eq!(recovered.mismatch, None);
    let mismatch = Some(DigestMismatch { position: Position(7) });
    let entries = [applied(7, ApplyResult::Applied(outcome(200)), BOUNDS, Position(0))];
    journal.record(&entries, &Update { mismatch, ..Update::default() }, &mut new_checkpoint()).unwrap();
    drop(journal);
    let (_, recovered) = Journal::open(folder.path(), "boot", "pod").unwrap();
    assert_eq!(recovered.checkpoint.and_then(|checkpoint| checkpoint.position()), Some(Position(7)));
    assert_eq!(recovered.mismatch, mismatch);
}

#[test]
fn grouping_entries_saves_writes_and_changes_nothing_that_is_stored() {
    let bounds = Dedup { window: 1280, outcomes: 640, ..BOUNDS };
    let entries: Vec<_> =
        (0..2000).map(|n| applied(n, ApplyResult::Applied(outcome(200)), bounds, Position(0))).collect();
    let [(single_writes, single), (grouped_writes, grouped)] = [1, 100].map(|group| {
        let folder = tempfile::tempdir().unwrap();
        let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
        let (mut checkpoint, mut writes) = (new_checkpoint(), 0);
        for mut rest in entries.chunks(group) {
            while !rest.is_empty() {
                rest = &rest[journal.record(rest, &Update::default(), &mut checkpoint).unwrap()..];
                writes += 1;
            }
        }
        let tables = disk(&journal).tables.iter().flat_map(|table| table.iter());
        (writes, tables.map(|row| row.into_inner().unwrap()).collect::<Vec<_>>())
    });
    assert!(single == grouped, "the rows differ");
    assert!(single_writes == 2000 && grouped_writes < 700, "{grouped_writes} writes");
}

#[test]
fn a_batch_stays_in_doubt_until_its_last_entry_is_recorded() {
    let folder = tempfile::tempdir().unwrap();
    let open = || Journal::open(folder.path(), "boot", "pod").unwrap();
    // The sixth result is beyond the limit, so it needs a write of its own.
    let entries: Vec<_> =
        (0..6).map(|n| applied(n, ApplyResult::Applied(outcome(200)), BOUNDS, Position(0))).collect();
    let (batch, mut checkpoint) =
        (DeliveryIntent { batch_end: Some(Position(5)), ..intent(0, 1) }, new_checkpoint());
    open().0.begin_delivery(&batch).unwrap();
    assert_eq!(open().0.record(&entries, &Update::default(), &mut checkpoint).unwrap(), 5);
    assert_eq!(open().1.intent, Some(batch));
    assert_eq!(open().0.record(&entries[5..], &Update::default(), &mut checkpoint).unwrap(), 1);
    assert_eq!(open().1.intent, None);
}

#[test]
fn identities_and_results_beyond_the_limits_are_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let mut checkpoint = new_checkpoint();
    (0..100).for_each(|n| record_void(&journal, &mut checkpoint, n, BOUNDS));
    let rows = [Table::Identities, Table::Positions, Table::Results]
        .map(|name| table(&journal, name).len().unwrap());
    assert_eq!(rows, [11, 11, 5]);
    assert_eq!(checkpoint.kept, Retained { from: Position(95), count: 5, bytes: 15 });
    assert_eq!(journal.identity(&identity_key(89)).unwrap().map(|(at, _)| at), Some(Position(89)));
    assert_eq!(journal.identity(&identity_key(88)).unwrap(), None);
    record_void(&journal, &mut checkpoint, 100, Dedup { outcome_bytes: 7, ..BOUNDS });
    assert_eq!(checkpoint.kept, Retained { from: Position(99), count: 2, bytes: 7 });
}

#[test]
fn the_record_of_a_skip_never_expires() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let mut checkpoint = new_checkpoint();
    record(&journal, &mut checkpoint, 0, ApplyResult::Skipped, BOUNDS);
    (1..100).for_each(|n| record_void(&journal, &mut checkpoint, n, BOUNDS));
    let result = |n| journal.result(Position(n)).unwrap();
    assert_eq!((result(0), result(1)), (Some(ApplyResult::Skipped), None));
    assert_eq!((table(&journal, Table::Results).len().unwrap(), checkpoint.kept.count), (6, 5));
}

#[test]
fn a_smaller_window_applies_at_once_and_its_rows_are_deleted_gradually() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let (mut checkpoint, wide) = (new_checkpoint(), Dedup { window: 1000, ..BOUNDS });
    (0..200).for_each(|n| record_void(&journal, &mut checkpoint, n, wide));
    record_void(&journal, &mut checkpoint, 200, BOUNDS);
    assert_eq!((checkpoint.floor, checkpoint.swept), (Position(190), Position(SWEEP as u64)));
    (201..204).for_each(|n| record_void(&journal, &mut checkpoint, n, wide));
    assert_eq!(
        (checkpoint.floor, checkpoint.swept),
        (Position(190), Position(190)),
        "the floor never moves back"
    );
}

/// Reopens the journal between steps, simulating a crash after each.
#[test]
fn an_intent_stays_open_until_the_commit_that_ends_its_delivery() {
    let folder = tempfile::tempdir().unwrap();
    let recovered = || Journal::open(folder.path(), "boot", "pod").unwrap().1.intent;
    let step = |what: &dyn Fn(&Journal, &mut Checkpoint)| {
        let (journal, recovered) = Journal::open(folder.path(), "boot", "pod").unwrap();
        what(&journal, &mut recovered.checkpoint.unwrap_or_else(new_checkpoint));
    };
    step(&|journal, _| journal.begin_delivery(&intent(1, 1)).unwrap());
    assert_eq!(recovered(), Some(intent(1, 1)));
    step(&|journal, _| journal.save_attempts(&Attempts::default()).unwrap());
    assert_eq!(recovered(), Some(intent(1, 1)), "a delivery in doubt keeps its intent");
    step(&|journal, _| journal.begin_delivery(&intent(1, 2)).unwrap());
    assert_eq!(recovered(), Some(intent(1, 2)));
    step(&|journal, _| journal.abort_delivery(&Attempts::default()).unwrap());
    assert_eq!(recovered(), None);
    step(&|journal, _| journal.begin_delivery(&intent(1, 3)).unwrap());
    assert_eq!(recovered(), Some(intent(1, 3)));
    step(&|journal, checkpoint| record_void(journal, checkpoint, 1, BOUNDS));
    assert_eq!(recovered(), None);
    step(&|journal, checkpoint| {
        journal.begin_delivery(&intent(2, 1)).unwrap();
        record_void(journal, checkpoint, 2, BOUNDS);
        journal.begin_delivery(&intent(3, 1)).unwrap();
    });
    assert_eq!(recovered(), Some(intent(3, 1)));
    step(&|journal, _| journal.reset(None, &Attempts::default()).unwrap());
    assert_eq!(recovered(), None);
    step(&|journal, _| journal.begin_delivery(&intent(1, 1)).unwrap());
    assert_eq!(recovered(), Some(intent(1, 1)), "positions restart, sequence numbers continue");
}

#[test]
fn a_json_checkpoint_and_a_legacy_intent_row_are_migrated() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let old = serde_json::json!({
        "incarnation": "i", "last": null, "log_time": 5, "chain": {"hash": vec![7; 32], "compared": null},
        "floor": 1, "swept": 0, "kept": {"from": 0, "count": 0, "bytes": 0}, "life": null, "reached": true,
    });
    let mut batch = Batch::default();
    put(&mut batch, CHECKPOINT, &old).unwrap();
    let instance = serde_json::json!({"boot": "boot", "listeners": [7]});
    let legacy = serde_json::json!({"position": 8, "attempt": 2, "life": instance, "idempotent": false});
    put(&mut batch, LEGACY_INTENT, &legacy).unwrap();
    journal.storage.commit(batch).unwrap();
    drop(journal);
    std::fs::remove_file(folder.path().join("journal-boot/begun")).unwrap();
    for _ in 0..2 {
        let (_, recovered) = Journal::open(folder.path(), "boot", "pod").unwrap();
        let checkpoint = recovered.checkpoint.unwrap();
        assert_eq!((checkpoint.log_time, checkpoint.chain.hash, checkpoint.floor), (5, [7; 32], Position(1)));
        assert_eq!(recovered.intent, Some(intent(8, 2)));
    }
    let (journal, recovered) = Journal::open(folder.path(), "boot", "pod").unwrap();
    record_void(&journal, &mut recovered.checkpoint.unwrap(), 8, BOUNDS);
    drop(journal);
    assert_eq!(Journal::open(folder.path(), "boot", "pod").unwrap().1.intent, None);
}

#[test]
fn a_journal_from_another_boot_is_discarded() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, recovered) = Journal::open(folder.path(), "one", "pod").unwrap();
    assert!(recovered.checkpoint.is_none());
    journal.save_checkpoint(&new_checkpoint()).unwrap();
    drop(journal);
    let (journal, recovered) = Journal::open(folder.path(), "one", "pod").unwrap();
    assert!(recovered.checkpoint.is_some());
    drop(journal);
    let (_, recovered) = Journal::open(folder.path(), "two", "pod").unwrap();
    assert!(recovered.checkpoint.is_none());
}

#[test]
fn memtables_are_flushed_after_a_slow_disk_recovers() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let (body, headers) = (Bytes::from(vec![7; 2000]), vec![]);
    let result = ApplyResult::Applied(crate::app::Outcome { status: 200, headers, body, omitted: None });
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let slow = table(&journal, Table::Results).tree.get_flush_lock();
        let writer = scope.spawn(|| {
            let mut checkpoint = new_checkpoint();
            for position in (1..).take_while(|_| !done.load(Ordering::Relaxed)) {
                record(&journal, &mut checkpoint, position, result.clone(), BOUNDS);
            }
        });
        // Simulating a slow disk takes real time. The writer may stall meanwhile.
        std::thread::sleep(Duration::from_secs(2));
        drop(slow);
        std::thread::sleep(Duration::from_secs(1));
        done.store(true, Ordering::Relaxed);
        writer.join().unwrap();
    });
    let intent = Instant::now();
    while disk(&journal).db.write_buffer_size() > 5 * MEMTABLE_BYTES {
        assert!(
            intent.elapsed().as_secs() < 20,
            "{} bytes stay in memory",
            disk(&journal).db.write_buffer_size()
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[tokio::test]
async fn a_lookup_on_a_slow_disk_does_not_block_other_tasks() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let identity = Identity { source: "s".into(), id: "a".into() };
    journal.filter.insert(&IdentityKey::of(&identity).0, Position(1)); // force a disk lookup
    let instance = Arc::new(crate::app::instance::scripted::ScriptedDetector::new(1));
    let skips = tokio::sync::watch::channel(Default::default()).1;
    let state = Arc::new(ReplicaState::new(journal, instance, RecordedState::default(), skips));
    let (slow, is_slow) = (Arc::clone(&state), Arc::new(std::sync::Barrier::new(2)));
    let locked = Arc::clone(&is_slow);
    let (release, released) = std::sync::mpsc::channel();
    let writes = std::thread::spawn(move || {
        let _lock = table(&slow.journal, Table::Identities).tree.get_version_history_lock();
        locked.wait();
        // Hold the lock until other tasks have run often enough, or clearly never will.
        let _ = released.recv_timeout(Duration::from_secs(60));
    });
    is_slow.wait();
    let handle = Handle::new(state);
    let known = handle.known(&identity);
    tokio::pin!(known);
    let mut others = 0;
    loop {
        tokio::select! {
            known = &mut known => break assert!(known.unwrap().is_none()),
            () = tokio::time::sleep(Duration::from_millis(10)) => {
                others += 1;
                if others > 10 {
                    let _ = release.send(()); // once is enough
                }
            }
        }
    }
    writes.join().unwrap();
    assert!(others > 10, "{others} other tasks ran");
}

#[test]
fn stored_identities_are_found_while_the_filter_is_backfilled() {
    let folder = tempfile::tempdir().unwrap();
    let apply = |journal: &Journal, checkpoint: &mut Checkpoint, n| {
        record_void(journal, checkpoint, n, Dedup { window: 1000, ..BOUNDS })
    };
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let mut checkpoint = new_checkpoint();
    (0..200).for_each(|n| apply(&journal, &mut checkpoint, n));
    assert!(!journal.may_contain(&identity_key(1000)));
    drop(journal);
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    for n in 200..210 {
        let found = |n| journal.identity(&identity_key(n)).unwrap().map(|(at, _)| at.0);
        assert!((0..n).all(|n| found(n) == Some(n)));
        assert_eq!(found(n), None);
        apply(&journal, &mut checkpoint, n);
    }
    assert!(!journal.may_contain(&identity_key(1000)), "the filter is complete");
}
