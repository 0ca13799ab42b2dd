//! Retention on the members' volumes, the commands that it keeps explainable, and exports from stopped members.

use decree_sidecar::backup::{self, Error, Point, Request};
use serde_json::{Value, json};

use super::fixture::{Stores, enable, endpoints};
use crate::support::exports::{self, history};
use crate::support::member::Members;
use crate::wait::until;

fn retaining(count: usize, period_ms: u64) -> Stores {
    let stores = Stores::new(count, |document| enable(document, 40, &endpoints()));
    stores.members.extend("retainMs", json!(period_ms));
    stores.running()
}

#[test]
fn every_member_keeps_the_log_and_the_oldest_snapshot_of_the_period() {
    let mut stores = retaining(3, 365 * 86_400_000);
    stores.write_snapshots(1);
    let oldest = stores.kept(0)[0];
    stores.write_snapshots(4);
    stores.replace(1);
    stores.until_equal();
    until("the new member has the oldest snapshot and the newest three", || {
        let kept = stores.kept(1);
        kept.len() == 4 && kept[0] == oldest && kept == stores.kept(0)
    });
    assert_eq!(stores.snapshots(1).get("restorableFrom"), Some(&Value::Null));
    let (_, export) = exports::from_running(&stores.members.all[1], &history(None));
    assert_eq!(exports::ids(&export), (0..200).map(|n| format!("id-{n}")).collect::<Vec<_>>());

    let story = stores.members.all[0].story("id-1");
    assert_eq!([&story["foundIn"], &story["request"]["body"]["text"]], ["log", "1"], "{story}");
    assert_eq!((&story["classes"][0]["status"], &story["notes"]), (&json!(200), &json!([])));
    assert_eq!(stores.members.all[1].story("id-1"), story, "on the member that joined later");
    stores.restart_pods();
    stores.until_equal();
    for member in &stores.members.all {
        assert_eq!(member.story("id-1"), story, "after a restart of all pods");
    }
}

#[test]
fn without_retention_a_story_says_how_far_back_the_log_reaches_and_what_to_set() {
    let mut stores = Stores::new(1, |document| enable(document, 40, &endpoints())).running();
    stores.write_snapshots(2);
    stores.until_purged(0);
    let story = stores.members.all[0].story("id-1");
    let note = story["notes"][1].as_str().unwrap();
    assert_eq!(story["foundIn"], "trimmed");
    assert!(
        note.starts_with("Commands can be explained from position ") && note.contains("Z) on."),
        "{note}"
    );
    assert!(note.contains("set `spec.snapshots.retain`"), "{note}");
}

#[test]
fn the_history_before_the_period_is_purged_and_the_status_names_the_earliest_time() {
    let mut stores = retaining(1, 1);
    stores.write_snapshots(4);
    stores.until_purged(0);
    let notes = stores.members.all[0].story("id-1")["notes"].to_string();
    assert!(notes.contains("raise `spec.snapshots.retain`"), "{notes}");
    let status = |time| exports::from_running(&stores.members.all[0], &history(Some(Point::Time(time)))).0;
    until("exports are accepted from exactly that time", || {
        let earliest = stores.snapshots(0)["restorableFrom"].as_i64();
        earliest.is_some_and(|time| [status(time - 1), status(time)] == [409, 200])
    });
    stores.members.all[0].kill();
    let export = exports::from_stopped(&stores.members.all, history(None)).unwrap();
    assert_eq!(backup::verify(&export[..]).unwrap().snapshots.len(), 1);
    assert_eq!(exports::ids(&export).last().unwrap(), "id-159");
}

#[test]
fn stopped_members_are_exported_from_the_most_up_to_date_log() {
    let mut members = Members::new(3).running();
    members.all[0].commit("before", "before");
    let refused = exports::from_stopped(&members.all, Request::default());
    assert!(matches!(&refused, Err(Error::Refused(why)) if why.contains("locked")), "{refused:?}");
    members.all[0].kill();
    members.all[1].commit("after", "after");
    members.kill();
    let export = exports::from_stopped(&members.all, Request::default()).unwrap();
    assert_eq!(exports::ids(&export), ["before", "after"]);
}

#[test]
fn a_stopped_engine_that_was_imported_exports_the_imported_commands_too() {
    let mut original = Members::new(1).running();
    original.all[0].commit("imported", "imported");
    original.all[0].kill();
    let export = exports::from_stopped(&original.all, Request::default()).unwrap();

    let mut members = Members::new(1);
    let first = backup::verify(&export[..]).unwrap().first_position;
    members.all[0].extend("import", json!({"firstPosition": first}));
    members.start();
    until("the log is open", || members.leader().is_some());
    until("the import", || {
        exports::exchange(members.all[0].api(), "PUT", "/v1/import", export.clone()).0 == 200
    });
    members.until_ready();
    members.all[0].commit("own", "own");
    members.all[0].kill();
    let export = exports::from_stopped(&members.all, Request::default()).unwrap();
    assert_eq!(exports::ids(&export), ["imported", "own"]);
}
