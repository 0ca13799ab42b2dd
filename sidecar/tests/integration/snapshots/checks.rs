//! Snapshots are checked when they are taken and when they are restored.

use std::sync::atomic::Ordering::SeqCst;

use decree_wire::document::{Document, StateCheck};
use serde_json::json;

use super::fixture::{Stores, compacted, enable, endpoints};
use crate::wait::until;

/// Only snapshots check the state, because the interval is a day.
fn with_state_check(document: &mut Document, every_commands: u64) {
    enable(document, every_commands, &endpoints());
    document.classes[0].state_check = Some(StateCheck { path: "/state".into(), every_ms: 86_400_000 });
}

/// Three members, of which only the last finds a snapshot due.
fn with_one_provider() -> Stores {
    let stores = Stores::new(3, |document| with_state_check(document, 1_000_000));
    stores.members.all[2].reconfigure(|document| with_state_check(document, 40));
    stores.running()
}

#[test]
fn a_replica_with_lost_state_but_equal_responses_provides_no_snapshot() {
    let mut stores = with_one_provider();
    stores.overwrite("lost", 1);
    stores.until_equal();
    stores.app(2).state.data.lock().clear();
    stores.overwrite("later", 45);
    until("its snapshot is refused", || stores.has_trouble(2, "SnapshotFailed"));
    assert!((0..3).all(|n| stores.kept(n).is_empty()));
}

#[test]
fn a_single_vote_stores_no_snapshot_while_the_other_agents_are_behind() {
    let stores = with_one_provider();
    for n in 0..2 {
        stores.app(n).state.hangs.store(true, SeqCst);
    }
    for n in 0..45 {
        stores.send(2, "POST", &n.to_string(), "history", "x");
    }
    until("the round begins", || stores.snapshots(2)["busy"] == true);
    // Twice as long as an agent waits for others that it knows nothing about.
    std::thread::sleep(std::time::Duration::from_secs(4));
    assert_eq!((stores.kept(2), &stores.snapshots(2)["busy"]), (vec![], &json!(true)));
}

#[test]
fn a_wrongly_compacted_snapshot_is_rejected_and_causes_no_trim() {
    let mut stores = Stores::new(1, |document| enable(document, 40, &compacted())).running();
    stores.overwrite("k", 35);
    stores.send(0, "PUT", "guarded", "guarded", "");
    stores.overwrite("k", 4);
    until("a snapshot", || stores.kept(0).len() == 1);
    stores.restart_app(0);
    stores.until_equal();
    let message = stores.members.all[0].trouble("SnapshotRejected").unwrap();
    assert!(message.contains("(PUT /data/guarded) succeeded originally, but got 409"), "{message}");
    assert!(stores.snapshots(0)["restored"].is_null(), "the log was replayed");

    until("a replacement", || stores.kept(0).len() == 2);
    assert!(stores.snapshots(0)["newest"]["trimBefore"].is_null());
    stores.restart_app(0);
    stores.until_equal();
    assert_eq!(stores.snapshots(0)["restored"], stores.kept(0)[1]);
    assert_eq!(stores.members.all[0].status()["group"]["first"], 0);
}

#[test]
fn without_a_valid_snapshot_or_the_log_an_agent_halts_until_the_replay_is_accepted() {
    let mut stores = Stores::new(1, |document| with_state_check(document, 40)).running();
    stores.write_snapshots(2);
    stores.until_purged(0);
    let restart_lossy = |stores: &mut Stores| {
        stores.restart_app(0);
        stores.app(0).state.is_lossy.store(true, SeqCst);
    };
    restart_lossy(&mut stores);
    until("the halt", || {
        if stores.members.all[0].status()["replica"]["callsFor"] == "ContainerRestart" {
            restart_lossy(&mut stores);
        }
        stores.has_trouble(0, "HistoryMismatch")
    });
    let message = stores.members.all[0].trouble("HistoryMismatch").unwrap();
    assert!(
        message.contains("GET /state differs") && stores.members.all[0].status()["ready"] == false,
        "{message}"
    );
    stores.members.all[0].extend("acceptReplay", message.rsplit('=').next().unwrap().parse().unwrap());
    stores.members.until_ready();

    // The snapshots remain usable for an application that can load them.
    stores.restart_app(0);
    stores.until_equal();
}

/// Restarts the only member with an application that adds `offset` to its responses. Returns what it reports.
fn restore_with_offset(stores: &mut Stores, offset: usize) -> Option<String> {
    stores.members.all[0].kill();
    stores.restart_app(0);
    stores.app(0).state.length_offset.store(offset, SeqCst);
    stores.members.start();
    stores.members.until_ready();
    assert_eq!(stores.snapshots(0)["restored"].as_u64(), stores.kept(0).pop());
    // The replica concludes its replay before it applies the second of these.
    stores.overwrite("last", 2);
    stores.members.all[0].trouble("NotDeterministic")
}

/// Leaves no command after the newest snapshot, so that only the restore can notice a difference.
fn take_snapshot(stores: &Stores) {
    let response = stores.members.all[0].call("POST", "/v1/snapshots", "");
    let position =
        serde_json::from_str::<serde_json::Value>(&response.body).unwrap()["position"].as_u64().unwrap();
    until("the snapshot", || stores.kept(0).pop() >= Some(position) && stores.snapshots(0)["busy"] == false);
}

#[test]
fn a_changed_response_to_a_stored_command_is_reported_until_it_is_accepted() {
    let mut stores = Stores::new(1, |document| enable(document, 1_000_000, &compacted())).running();
    // These are under `compact`, so their responses may change.
    for n in 0..60 {
        stores.overwrite(&format!("k{n}"), 1);
    }
    take_snapshot(&stores);
    let decision = stores.send(0, "POST", "decision", "history", "x");
    let position = decision.position();
    take_snapshot(&stores);
    assert_eq!(restore_with_offset(&mut stores, 0), None);

    // This one builds on the first, and knows the decision's response only from the restored window.
    take_snapshot(&stores);
    let message = restore_with_offset(&mut stores, 1).unwrap();
    assert!(message.contains(&format!("at or before position {position}.")), "{message}");
    assert!(!stores.has_trouble(0, "SnapshotRejected"));
    stores.members.all[0].extend("acceptReplay", position.into());
    until("the acceptance", || !stores.has_trouble(0, "NotDeterministic"));
}

#[test]
fn a_snapshot_is_checked_with_the_ignored_fields_of_its_own_position() {
    let mut stores = Stores::new(1, |document| with_state_check(document, 1_000_000)).running();
    stores.overwrite("k", 3);
    let hash = |stores: &Stores| stores.members.all[0].status()["replica"]["stateCheck"]["hash"].take();
    take_snapshot(&stores);
    for pointers in [vec!["/*".to_owned()], vec![]] {
        let before = hash(&stores);
        let newest = stores.kept(0).pop();
        stores.members.all[0].kill();
        stores.members.all[0].reconfigure_group(|group| {
            let fixed = group.fixed.as_mut().unwrap();
            fixed.update_settings = true;
            fixed.settings.classes.get_mut("a").unwrap().extensions.state_ignore = pointers;
        });
        stores = stores.running();
        assert_eq!(stores.snapshots(0)["restored"].as_u64(), newest);
        until("a hash with the new pointers", || {
            take_snapshot(&stores);
            hash(&stores) != before
        });
        assert!(!stores.has_trouble(0, "SnapshotRejected") && !stores.has_trouble(0, "StateChanged"));
    }
}
