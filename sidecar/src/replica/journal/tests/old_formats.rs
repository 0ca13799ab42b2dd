//! Tests that journals of formats 1 to 3 open with all their content.

use fjall::{Database, KeyspaceCreateOptions};

use super::*;

#[test]
fn a_journal_of_format_1_is_migrated_and_a_newer_one_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("journal-boot");
    let result = ApplyResult::Applied(outcome(201));
    let last = Some(applied(5, result.clone(), BOUNDS, Position(0)).entry.last());
    let checkpoint = Checkpoint { last, ..new_checkpoint() };
    let key = 5_u64.to_be_bytes();
    let hash = identity_key(5).0;
    let database = Database::builder(&path).open().unwrap();
    for (keyspace, key, value) in [
        ("state", &b"bookmark"[..], checkpoint.encode().unwrap()),
        ("identities", &hash, [&key[..], &[9; 32]].concat()),
        ("positions", &key, [&hash[..], &[5]].concat()),
        ("fates", &key, result.encode()),
    ] {
        database.keyspace(keyspace, KeyspaceCreateOptions::default).unwrap().insert(key, value).unwrap();
    }
    drop(database);
    IntentFile::open(&path).unwrap().0.write(&intent(6, 1)).unwrap();
    std::fs::write(path.join(store::NAME), "left by an interrupted migration").unwrap();
    for _ in 0..2 {
        let (journal, recovered) = Journal::open(folder.path(), "boot", "pod").unwrap();
        assert_eq!(
            (recovered.checkpoint.as_ref(), recovered.intent),
            (Some(&checkpoint), Some(intent(6, 1)))
        );
        assert_eq!(
            journal.identity(&identity_key(5), END).unwrap(),
            Some((Position(5), Fingerprint([9; 32])))
        );
        assert_eq!(results(&journal), [(5, result.clone())]);
        assert!(journal.freeze().delivered(Position(5)).unwrap().unwrap().is_incomplete);
        assert!(Database::builder(&path).open().is_err() && !path.join("keyspaces").exists());
    }
    std::fs::write(path.join("version"), "decree journal 5\n").unwrap();
    assert!(Journal::open(folder.path(), "boot", "pod").unwrap_err().detail.contains("unknown format"));
}

#[test]
fn a_journal_of_format_2_or_3_keeps_its_window_wherever_the_migration_was_interrupted() {
    let slot = |n, flags_and_kind: [u8; 2]| [&[9; 32][..], &identity_key(n).0, &flags_and_kind].concat();
    let narrow = [slot(0, [5, 2]), vec![0; 66], slot(2, [0, 1]), vec![7; 30]].concat();
    let wide = [slot(0, [5, 0]), vec![0, 0, 0, 2], vec![0; 70], slot(2, [0, 0]), vec![0, 0, 0, 1]].concat();
    assert_eq!(migrate::widen_slots(&narrow), wide);
    let checked = migrate::add_checksums(0, &wide);
    let partial = vec![1; 100];
    for (version, old, new, newest) in [
        (2, Some(&narrow), None, None),
        (2, Some(&narrow), Some(&partial), None),
        (3, Some(&narrow), Some(&wide), None),
        (3, None, Some(&wide), None),
        (3, Some(&wide), None, None),
        (3, Some(&wide), None, Some(&partial)),
        (4, Some(&wide), None, Some(&checked)),
        (4, None, None, Some(&checked)),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
        record_void(&journal, &mut new_checkpoint(), 2, BOUNDS);
        drop(journal);
        let path = folder.path().join("journal-boot");
        std::fs::write(path.join("version"), format!("decree journal {version}\n")).unwrap();
        std::fs::remove_dir_all(path.join("window")).unwrap();
        for (name, segment) in [("window", old), ("window.new", new), ("window.4", newest)] {
            let Some(segment) = segment else { continue };
            std::fs::create_dir(path.join(name)).unwrap();
            std::fs::write(path.join(name).join("0"), segment).unwrap();
        }
        for _ in 0..2 {
            let (journal, _) = Journal::open(folder.path(), "boot", "pod").unwrap();
            assert_eq!([0, 1, 2].map(|n| find(&journal, n)), [Some(0), None, Some(2)]);
            let first = journal.freeze().delivered(Position(0)).unwrap().unwrap();
            assert_eq!((first.succeeded, first.is_incomplete, first.response), (Some(true), true, None));
        }
    }
}

#[test]
fn a_json_checkpoint_and_an_intent_row_are_migrated() {
    let folder = tempfile::tempdir().unwrap();
    let checkpoint = serde_json::json!({
        "incarnation": "i", "last": null, "log_time": 5, "chain": {"hash": vec![7; 32], "compared": null},
        "floor": 1, "swept": 0, "kept": {"from": 0, "count": 0, "bytes": 0},
        "life": {"boot": "boot", "listeners": [7]}, "reached": true,
    });
    let begun = r#"{"position":8,"attempt":2,"life":{"boot":"boot","listeners":[7]},"idempotent":false}"#;
    let database = Database::builder(folder.path().join("journal-boot")).open().unwrap();
    for (name, row) in [("bookmark", checkpoint.to_string()), ("begun", begun.into())] {
        database.keyspace("state", KeyspaceCreateOptions::default).unwrap().insert(name, row).unwrap();
    }
    drop(database);
    for _ in 0..2 {
        let (_, recovered) = Journal::open(folder.path(), "boot", "pod").unwrap();
        let checkpoint = recovered.checkpoint.unwrap();
        assert_eq!((checkpoint.log_time, checkpoint.chain.hash, checkpoint.floor), (5, [7; 32], Position(1)));
        assert_eq!(checkpoint.instance, Some(intent(8, 2).instance));
        assert_eq!(recovered.intent, Some(intent(8, 2)));
    }
    let (journal, recovered) = Journal::open(folder.path(), "boot", "pod").unwrap();
    record_void(&journal, &mut recovered.checkpoint.unwrap(), 8, BOUNDS);
    drop(journal);
    assert_eq!(Journal::open(folder.path(), "boot", "pod").unwrap().1.intent, None);
}
