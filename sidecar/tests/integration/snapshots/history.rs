//! Replays are checked against the statuses in the log.

use std::sync::atomic::Ordering::SeqCst;

use super::fixture::{Stores, enable, endpoints};
use crate::support::client::request;
use crate::support::exports;
use crate::support::member::static_group;
use crate::wait::{until, until_some};

#[test]
fn a_replay_that_fails_an_acknowledged_command_halts_until_the_mismatch_is_accepted() {
    let mut stores = Stores::new(3, |_| {}).running();
    stores.write(3);
    // Like a generated ID, this exists only in the replica that the client reaches.
    stores.app(1).state.data.lock().insert("generated".into(), String::new());
    let position =
        stores.send(1, "DELETE", "update", "generated", "").header("decree-position").unwrap().to_owned();
    until("the record", || stores.members.all[1].status()["proposals"]["unrecorded"].is_null());
    stores.restart_pods();

    let expected = format!("position {position} (DELETE /data/generated) had status 200, but got 404");
    let mut message = String::new();
    for (n, member) in stores.members.all.iter_mut().enumerate() {
        until("the halt", || member.trouble("HistoryMismatch").is_some());
        if n == 0 {
            member.kill();
            member.start();
        }
        // A restarted sidecar briefly reports that it is catching up, so a second read could miss the halt.
        message =
            until_some("the halt, also after a restart of the sidecar", || member.trouble("HistoryMismatch"));
        assert!(message.contains(&expected));
        assert_eq!(request(member.health(), "GET", "/readyz", &[], "").status, 503);
    }
    let accepted: u64 = message.rsplit('=').next().unwrap().parse().unwrap();
    stores.members.extend("acceptReplay", accepted.into());
    stores.members.until_ready();
    stores.write(3);
    stores.replace(2);
    stores.until_equal();
}

#[test]
fn an_agent_is_not_ready_with_a_new_empty_application() {
    let mut stores = Stores::new(1, |_| {}).running();
    stores.write(3);
    for _ in 0..3 {
        stores.until_equal();
        stores.restart_app(0);
        stores.members.until_ready();
        assert_eq!(stores.app(0).data(), stores.expected);
    }
}

#[test]
fn pods_that_all_lack_a_write_take_no_snapshot_but_serve_exports_and_recover_by_a_rebuild() {
    let stores = Stores::new(3, |document| {
        enable(document, 40, &endpoints());
        // The digests stay equal.
        static_group(document).settings.classes.get_mut("a").unwrap().idempotent = true;
    });
    let mut stores = stores.running();
    stores.write_snapshots(1);
    stores.until_equal();
    for n in 0..3 {
        let key = format!("missed-by-{n}");
        stores.app(n).state.is_full.store(true, SeqCst);
        stores.send((n + 1) % 3, "PUT", &key, &key, "x");
        stores.expected.insert(key, "x".into());
        until("the report", || stores.has_trouble(n, "WriteMissing"));
        stores.app(n).state.is_full.store(false, SeqCst);
    }
    let kept = stores.kept(0);
    stores.write(45);
    for member in &stores.members.all {
        assert_eq!(member.call("POST", "/v1/snapshots", "").status, 503);
    }
    let (status, export) = exports::from_running(&stores.members.all[0], &Default::default());
    assert_eq!(status, 200);
    assert!(exports::ids(&export).contains(&"missed-by-0".to_owned()));
    assert_eq!(stores.kept(0), kept);

    // Only the other two can give it the snapshot.
    stores.replace(2);
    until("the new pod has every write", || stores.app(2).data() == stores.expected);
    assert!(stores.snapshots(2)["restored"].is_number());
    until("it takes the snapshot that is due", || stores.kept(0).last() > kept.last());
    for n in 0..2 {
        stores.restart_app(n);
    }
    stores.until_equal();
    until("the reports end", || (0..3).all(|n| !stores.has_trouble(n, "WriteMissing")));
}
