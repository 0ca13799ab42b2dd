//! Tests what the journal records, expires and recovers after being reopened.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::command::Identity;
use decree_wire::position::Incarnation;
use decree_wire::settings::Dedup;

use super::record::Update;
use super::window::SEGMENT_POSITIONS;
use super::*;
use crate::replica::core::applied::Applied;
use crate::replica::core::tests::{command, decider, outcome};
use crate::replica::handle::Handle;
use crate::replica::schema::{EarlyResult, Retained};
use crate::replica::state::ReplicaState;
use crate::replica::status::waiters::Watermarks;

mod old_formats;

const BOUNDS: Dedup = Dedup { window: 10, outcomes: 5, outcome_bytes: 1 << 20 };

const END: Position = Position(u64::MAX);

fn results(journal: &Journal) -> Vec<(u64, ApplyResult)> {
    let rows = journal.store.rows.read().clone();
    rows.results(Position(0)..=END).map(|(at, _)| (at.0, journal.result(at).unwrap().unwrap())).collect()
}

/// The position of the command with the ID `n`.
fn find(journal: &Journal, n: u64) -> Option<u64> {
    journal.identity(&identity_key(n), END).unwrap().map(|(at, _)| at.0)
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
    Applied {
        entry,
        note: None,
        result: Some(result),
        chain: Default::default(),
        response: None,
        is_redelivery: false,
        is_overtaken: false,
    }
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
        let mut checkpoint = new_checkpoint();
        let mut writes = 0;
        for mut rest in entries.chunks(group) {
            while !rest.is_empty() {
                rest = &rest[journal.record(rest, &Update::default(), &mut checkpoint).unwrap()..];
                writes += 1;
            }
        }
        let window: Vec<_> = (0..2000).map(|n| journal.window.get(Position(n)).unwrap()).collect();
        (writes, (checkpoint, window, results(&journal)))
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
    let batch = DeliveryIntent { batch_end: Some(Position(5)), ..intent(0, 1) };
    let mut checkpoint = new_checkpoint();
    open().0.begin_delivery(&batch).unwrap();
    assert_eq!(open().0.record(&entries, &Update::default(), &mut checkpoint).unwrap(), 5);
    assert_eq!(open().1.intent, Some(batch));
    assert_eq!(open().0.record(&entries[5..], &Update::default(), &mut checkpoint).unwrap(), 1);
    assert_eq!(open().1.intent, None);
}

#[test]
fn results_beyond_the_limits_are_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let mut checkpoint = new_checkpoint();
    for n in 0..100 {
        record_void(&journal, &mut checkpoint, n, BOUNDS);
    }
    assert_eq!(results(&journal).len(), 5);
    assert_eq!(checkpoint.kept, Retained { from: Position(95), count: 5, bytes: 15 });
    record_void(&journal, &mut checkpoint, 100, Dedup { outcome_bytes: 7, ..BOUNDS });
    assert_eq!(checkpoint.kept, Retained { from: Position(99), count: 2, bytes: 7 });
}

#[test]
fn the_record_of_a_skip_never_expires() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let mut checkpoint = new_checkpoint();
    record(&journal, &mut checkpoint, 0, ApplyResult::Skipped, BOUNDS);
    for n in 1..100 {
        record_void(&journal, &mut checkpoint, n, BOUNDS);
    }
    let result = |n| journal.result(Position(n)).unwrap();
    assert_eq!((result(0), result(1)), (Some(ApplyResult::Skipped), None));
    assert_eq!((results(&journal).len(), checkpoint.kept.count), (6, 5));
}

#[test]
fn a_smaller_window_applies_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let mut checkpoint = new_checkpoint();
    let wide = Dedup { window: 1000, ..BOUNDS };
    for n in 0..200 {
        record_void(&journal, &mut checkpoint, n, wide);
    }
    record_void(&journal, &mut checkpoint, 200, BOUNDS);
    assert_eq!((checkpoint.floor, checkpoint.swept), (Position(190), Position(190)));
    for n in 201..204 {
        record_void(&journal, &mut checkpoint, n, wide);
    }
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

/// A journal with one command and one open intent. Returns its directory and the instance that has received both.
fn used_journal() -> (tempfile::TempDir, crate::app::instance::InstanceId) {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    record_void(&journal, &mut new_checkpoint(), 0, BOUNDS);
    journal.begin_delivery(&intent(1, 1)).unwrap();
    (folder, intent(1, 1).instance)
}

fn flip(path: &std::path::Path, at: usize) {
    let mut content = std::fs::read(path).unwrap();
    content[at] ^= 0x80;
    std::fs::write(path, content).unwrap();
}

#[test]
fn a_journal_with_a_damaged_or_missing_file_is_replaced_by_one_that_distrusts_the_application() {
    for (file, flipped) in [
        ("rows", Some(40)),
        ("rows", None),
        ("window/0", Some(40)),
        ("begun", Some(16 << 10)),
        ("version", Some(3)),
    ] {
        let (folder, instance) = used_journal();
        let path = folder.path().join("journal-boot").join(file);
        match flipped {
            Some(at) => flip(&path, at),
            None => std::fs::remove_file(path).unwrap(),
        }
        // The second sidecar finds an intact journal, which must remember the instance.
        for listening in [Some(&instance), None] {
            let (_, recovered) = Journal::open_directory(folder.path(), "boot", "pod", listening).unwrap();
            assert!(recovered.damaged && recovered.checkpoint.is_none(), "{file}");
            assert_eq!(recovered.survivor.as_ref(), Some(&instance), "{file}");
            assert!(!folder.path().join("journal-damaged").exists());
        }
    }
}

#[test]
fn a_crash_while_a_damaged_journal_is_discarded_does_not_make_the_application_look_empty() {
    let (folder, instance) = used_journal();
    std::fs::rename(folder.path().join("journal-boot"), folder.path().join("journal-damaged")).unwrap();
    let (_, recovered) = Journal::open_directory(folder.path(), "boot", "pod", Some(&instance)).unwrap();
    assert_eq!((recovered.damaged, recovered.survivor), (true, Some(instance)));
}

#[test]
fn damage_to_either_copy_of_the_owners_name_is_repaired() {
    let (folder, _) = used_journal();
    for file in ["pod", "journal-boot/pod", "pod"] {
        flip(&folder.path().join(file), 0);
        assert!(Journal::open(folder.path(), "boot", "pod").unwrap().1.checkpoint.is_some(), "{file}");
    }
    assert!(Journal::open(folder.path(), "boot", "next").unwrap().1.checkpoint.is_none());
}

#[test]
fn damage_that_only_a_snapshot_reads_is_remembered_and_found_by_the_next_process() {
    let (folder, _) = used_journal();
    let (journal, recovered) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let mut checkpoint = recovered.checkpoint.unwrap();
    record_void(&journal, &mut checkpoint, 100, BOUNDS);
    assert!(checkpoint.floor > Position(0) && journal.check_damage().is_ok());
    flip(&folder.path().join("journal-boot/window/0"), 40);
    assert!(journal.freeze().window(Position(0)..=END, &mut |_, _| Ok(())).is_err());
    assert!(journal.check_damage().is_err());
    drop(journal);
    assert!(Journal::open(folder.path(), "boot", "pod").unwrap().1.damaged);
}

#[test]
fn a_segment_is_deleted_once_neither_the_window_nor_the_next_snapshot_needs_it() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let mut checkpoint = new_checkpoint();
    let old = 2 * SEGMENT_POSITIONS - 1;
    let files = || std::fs::read_dir(folder.path().join("journal-boot/window")).unwrap().count();
    record_void(&journal, &mut checkpoint, old, BOUNDS);
    record_void(&journal, &mut checkpoint, old + 10, BOUNDS);
    assert_eq!((find(&journal, old), files()), (Some(old), 2));
    let entries = [applied(old + 11, ApplyResult::Skipped, BOUNDS, checkpoint.floor)];
    let update = Update { history_from: Some(Position(old)), ..Update::default() };
    journal.record(&entries, &update, &mut checkpoint).unwrap();
    assert_eq!((find(&journal, old), files()), (None, 2));
    let frozen = journal.freeze();
    record_void(&journal, &mut checkpoint, old + 12, BOUNDS);
    assert_eq!(files(), 1);
    assert!(frozen.delivered(Position(old)).unwrap().is_some(), "a snapshot in progress keeps its rows");
}

#[test]
fn a_frozen_window_fails_once_the_replica_starts_over() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    for is_fork in [false, true] {
        record_void(&journal, &mut new_checkpoint(), 1, BOUNDS);
        let frozen = journal.freeze();
        if is_fork { journal.truncate_after(None) } else { journal.reset(None, &Attempts::default()) }
            .unwrap();
        assert!(frozen.delivered(Position(1)).is_err());
        assert!(frozen.window(Position(0)..=END, &mut |_, _| Ok(())).is_err());
        assert_eq!(find(&journal, 1), None);
    }
}

#[tokio::test]
async fn a_lookup_on_a_slow_disk_does_not_block_other_tasks() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let identity = Identity { source: "s".into(), id: "a".into() };
    journal.identities.lock().insert(&IdentityKey::of(&identity), Position(1)); // force a disk lookup
    let instance = Arc::new(crate::app::instance::scripted::ScriptedDetector::new(1));
    let skips = tokio::sync::watch::channel(Default::default()).1;
    let (state, _) = ReplicaState::new(journal, instance, skips);
    state.status.waiters.advance(Watermarks { next: Position(2), ..Watermarks::default() }, Vec::new());
    let slow = Arc::clone(&state);
    let is_slow = Arc::new(std::sync::Barrier::new(2));
    let locked = Arc::clone(&is_slow);
    let (release, released) = std::sync::mpsc::channel();
    let writes = std::thread::spawn(move || {
        let _lock = slow.journal.window.segments.write();
        locked.wait();
        // Hold the lock until other tasks have run often enough, or clearly never will.
        let _ = released.recv_timeout(Duration::from_secs(60));
    });
    is_slow.wait();
    let handle = Handle::new(state, Default::default());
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
fn stored_identities_are_found_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let apply = |journal: &Journal, checkpoint: &mut Checkpoint, n| {
        record_void(journal, checkpoint, n, Dedup { window: 1000, ..BOUNDS })
    };
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    let mut checkpoint = new_checkpoint();
    for n in 0..200 {
        apply(&journal, &mut checkpoint, n);
    }
    assert!(!journal.may_contain(&identity_key(1000)));
    drop(journal);
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    for n in 200..210 {
        let found = |n| find(&journal, n);
        assert!((0..n).all(|n| found(n) == Some(n)));
        assert_eq!(found(n), None);
        apply(&journal, &mut checkpoint, n);
    }
    assert!(!journal.may_contain(&identity_key(1000)));
    assert_eq!(journal.identity(&identity_key(205), Position(205)).unwrap(), None, "it is not before 205");
}

fn early(n: u64) -> EarlyResult {
    EarlyResult {
        entry: applied(n, ApplyResult::Skipped, BOUNDS, Position(0)).entry.last(),
        outcome: outcome(200),
    }
}

#[test]
fn early_results_and_their_open_intent_survive_a_restart_until_the_checkpoint_passes_them() {
    let folder = tempfile::tempdir().unwrap();
    let mut checkpoint = new_checkpoint();
    let open = || Journal::open(folder.path(), "boot", "pod").unwrap();
    let (journal, _) = open();
    let intent = DeliveryIntent { batch_end: Some(Position(3)), ..intent(0, 1) };
    journal.begin_delivery(&intent).unwrap();
    journal.record_early([early(3), early(1)].into_iter()).unwrap();
    assert_eq!(journal.early_results().unwrap(), [early(1), early(3)]);
    assert_eq!(journal.last_early(), Some(Position(3)));
    let entries = [0, 1, 2, 3].map(|n| applied(n, ApplyResult::Applied(outcome(200)), BOUNDS, Position(0)));
    let keep = Update { keeps_intent: true, ..Update::default() };
    assert_eq!(journal.record(&entries[..2], &keep, &mut checkpoint).unwrap(), 2);
    drop(journal);

    let (journal, recovered) = open();
    assert_eq!((recovered.intent, journal.early_results().unwrap()), (Some(intent), vec![early(3)]));
    assert_eq!(journal.record(&entries[2..], &Update::default(), &mut checkpoint).unwrap(), 2);
    drop(journal);

    let (journal, recovered) = open();
    assert_eq!((recovered.intent, journal.last_early()), (None, None));
    assert_eq!((checkpoint.kept.count, results(&journal).len()), (4, 4));
}

#[test]
fn an_early_result_outlasts_expiry_and_a_rebuild_removes_only_its_marker() {
    let folder = tempfile::tempdir().unwrap();
    let mut checkpoint = new_checkpoint();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    journal.record_early([early(30)].into_iter()).unwrap();
    for n in 0..20 {
        record_void(&journal, &mut checkpoint, n, BOUNDS);
    }
    assert_eq!(journal.early_results().unwrap(), [early(30)]);
    journal.reset(None, &Attempts::default()).unwrap();
    assert!(journal.early_results().unwrap().is_empty());
    assert_eq!(journal.result(Position(30)).unwrap(), Some(ApplyResult::Applied(outcome(200))));
}

#[test]
fn an_early_marker_keeps_its_encoding_and_an_unknown_version_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
    journal.record_early([early(7)].into_iter()).unwrap();
    let key = store::Key::marker(Position(7));
    // The version, the position, the entry's hash and no leader epoch.
    let mut marker = [&[1_u8, 7][..], &[0; 32], &[0]].concat();
    assert_eq!(journal.store.get(key).unwrap().unwrap()[..], marker);
    marker[0] = 2;
    let mut batch = Batch::default();
    batch.insert(key, &marker);
    journal.commit(batch).unwrap();
    assert!(journal.early_results().is_err());
}
