//! States are hashed after commands have resumed, and slow checks and snapshots are spaced.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use decree_wire::document::snapshots::Snapshots;
use decree_wire::document::{Document, StateCheck};
use rusqlite::Connection;
use serde_json::{Value, json};

use super::fixture::{Stores, enable, endpoints};
use super::store_app::StoreApp;
use crate::wait::until;

const DAY_MS: u64 = 86_400_000;
/// Enough rows that commands do not wait for their hash.
const ROWS: &str = "PRAGMA synchronous = OFF; CREATE TABLE accounts (id INTEGER PRIMARY KEY, balance);
    WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 300000) INSERT INTO accounts SELECT i, 1 FROM n;
    PRAGMA journal_mode = WAL; UPDATE accounts SET balance = 2 WHERE id = 1;";

fn enable_late(document: &mut Document, source: &Value) {
    enable(document, Snapshots::default().every_commands, source);
}

fn with_route_check(count: usize, every_ms: u64) -> Stores {
    let configure = |document: &mut Document| {
        enable_late(document, &endpoints());
        document.classes[0].state_check = Some(StateCheck { path: "/state".into(), every_ms });
    };
    Stores::new(count, configure).running()
}

/// Returns the least position of the snapshot.
fn request_snapshot(stores: &Stores, n: usize) -> u64 {
    stores.members.all[n].call("POST", "/v1/snapshots", "").json()["position"].as_u64().unwrap()
}

fn take_snapshot(stores: &Stores, n: usize) {
    let position = request_snapshot(stores, n);
    until("the snapshot", || stores.kept(n).pop() >= Some(position) && stores.snapshots(n)["busy"] == false);
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_row_that_was_changed_behind_one_pods_back_enters_no_snapshot() {
    a_changed_row_enters_no_snapshot(false);
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_changed_row_of_a_pinned_database_enters_no_snapshot() {
    a_changed_row_enters_no_snapshot(true);
}

fn a_changed_row_enters_no_snapshot(is_pinned: bool) {
    let volumes = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut stores = Stores::new(3, |document| enable_late(document, &json!({"volume": {}})));
    stores.members.extend("fileChecks", json!({"a": DAY_MS}));
    if is_pinned {
        stores.members.extend("pinSqlite", json!(["a"]));
        stores.members.extend("pinsAnySize", json!(true));
    }
    for (member, volume) in stores.members.all.iter_mut().zip(&volumes) {
        member.environment =
            vec![("DECREE_VOLUME", volume.path().display().to_string()), ("DECREE_RESTART", "Pod".into())];
    }
    stores.members.start();
    let mut databases = Vec::new();
    for (n, volume) in volumes.iter().enumerate() {
        let marker = || std::fs::read_to_string(volume.path().join(".decree")).unwrap_or_default();
        until("the volume is released", || marker().contains("prepared"));
        databases.push(Connection::open(volume.path().join("app.db")).unwrap());
        databases[n].execute_batch(ROWS).unwrap();
        stores.apps[n] = Some(StoreApp::start(stores.ports[n], None));
    }
    stores.members.until_ready();
    stores.overwrite("k", 1);
    if is_pinned {
        databases[2].busy_timeout(Duration::ZERO).unwrap();
        until("a pin holds up a checkpoint", || {
            stores.overwrite("k", 1);
            request_snapshot(&stores, 2);
            // This changes no row.
            databases[2].execute_batch("PRAGMA user_version = 0").unwrap();
            databases[2].query_row("PRAGMA wal_checkpoint(FULL)", [], |row| row.get(0)).unwrap()
        });
        stores.overwrite("k", 1);
    }
    take_snapshot(&stores, 2);
    assert!(stores.snapshots(2)["pauseMs"].is_number() || is_pinned);
    let saved = stores.snapshots(2)["saved"].take();
    let kept = stores.kept(2);

    databases[2].execute_batch("UPDATE accounts SET balance = 9 WHERE id = 150000").unwrap();
    // Only the other pods' votes can reveal a change that a command follows.
    stores.overwrite("k", 1);
    request_snapshot(&stores, 2);
    until("its snapshot is refused", || {
        stores.overwrite("k", 1);
        stores.has_trouble(2, "SnapshotFailed")
    });
    let message = stores.members.all[2].trouble("SnapshotFailed").unwrap();
    assert!(message.contains("not that of a majority"), "{message}");
    assert_eq!(stores.kept(2), kept);
    take_snapshot(&stores, 0);
    until("the dispute", || stores.has_trouble(2, "Disputed"));
    assert_eq!(stores.snapshots(2)["saved"], saved);

    databases[2].execute_batch("UPDATE accounts SET balance = 1 WHERE id = 150000").unwrap();
    stores.overwrite("k", 1);
    take_snapshot(&stores, 0);
    until("the alarms clear", || {
        !stores.has_trouble(2, "Disputed") && !stores.has_trouble(2, "SnapshotFailed")
    });
    assert!((0..3).all(|n| !stores.has_trouble(n, "StateChanged")));
}

#[test]
fn a_spooled_export_has_the_state_at_its_position_and_passes_the_check_of_a_restore() {
    let mut stores = with_route_check(3, DAY_MS);
    let value = "x".repeat(200_000);
    for key in (0..10).map(|n| format!("large-{n}")) {
        stores.send(0, "PUT", &key, &key, &value);
        stores.expected.insert(key, value.clone());
    }
    request_snapshot(&stores, 0);
    until("a snapshot under load", || {
        stores.write(10);
        !stores.kept(1).is_empty()
    });
    stores.restart_app(1);
    stores.until_equal();
    assert_eq!(stores.snapshots(1)["restored"].as_u64(), stores.kept(1).pop());
    for reason in ["StateChanged", "SnapshotRejected", "SnapshotFailed"] {
        assert!((0..3).all(|n| !stores.has_trouble(n, reason)), "{reason}");
    }
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn long_pauses_are_spaced_across_restarts_and_restores_until_they_are_short_again() {
    let mut stores = with_route_check(3, 1000);
    let paced = |stores: &Stores, n: usize| stores.members.all[n].status()["paced"].take();
    let delay_checks = |stores: &Stores, delay_ms| {
        for n in 0..3 {
            stores.app(n).state.read_delay_ms.store(delay_ms, SeqCst);
        }
    };
    delay_checks(&stores, 105);
    until("paced checks", || {
        stores.write(1);
        paced(&stores, 0)["checkMs"].is_number()
    });
    // Pacing does not postpone these. The log after the last has too few reports to pace snapshots by itself.
    for _ in 0..3 {
        take_snapshot(&stores, 0);
    }
    stores.members.all[1].kill();
    stores.members.all[1].start();
    stores.restart_app(0);
    delay_checks(&stores, 105);
    stores.until_equal();
    assert!(stores.snapshots(0)["restored"].is_number());
    until("all agents agree", || {
        let agreed = paced(&stores, 2);
        agreed["snapshotMs"].is_number() && (0..2).all(|n| paced(&stores, n) == agreed)
    });

    delay_checks(&stores, 0);
    until("the configured schedule", || {
        stores.write(1);
        take_snapshot(&stores, 0);
        (0..3).all(|n| paced(&stores, n).is_null())
    });
}
