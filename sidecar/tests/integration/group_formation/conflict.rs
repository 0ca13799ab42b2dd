//! Most members are restored from a backup, and elect a leader before the member with the later commands starts.

use std::fs;

use decree_sidecar::backup::Request;

use crate::support::client::request;
use crate::support::member::Members;
use crate::support::{damage, exports};
use crate::wait::{until, until_some};

const CONFLICT: &str = "LogConflict";

#[test]
fn the_member_with_the_only_copy_stops_serving_and_exports_every_acknowledged_command() {
    let mut members = Members::new(3).running();
    members.all[0].commit("first", "first");
    members.until_applied(&["first"]);
    for member in &mut members.all[1..] {
        member.kill();
        damage::copy(&member.state(), &member.state().with_extension("backup"));
        member.start();
    }
    for member in &mut members.all {
        until("the member is ready", || !member.heal() && member.is_ready());
    }
    members.until_ready();
    let kept = ["first", "second", "third", "fourth", "fifth"];
    for id in &kept[1..] {
        members.all[0].commit(id, id);
    }
    members.until_applied(&kept);
    let old_term = members.all[0].status()["group"]["term"].as_u64();
    members.kill();
    members.restart_applications();
    for member in &mut members.all[1..] {
        fs::remove_dir_all(member.state()).unwrap();
        fs::rename(member.state().with_extension("backup"), member.state()).unwrap();
        member.start();
    }
    // On a busy machine, there may have been an election since the backup.
    while members.all[members.until_leader()].status()["group"]["term"].as_u64() <= old_term {
        let leader = members.until_leader();
        members.all[leader].kill();
        members.all[leader].start();
    }
    members.all[1].commit_after_kill("other", "other");

    for _ in 0..2 {
        members.all[0].kill();
        members.all[0].start();
        let member = &members.all[0];
        assert!(until_some("its report", || member.trouble(CONFLICT)).contains("only copy"));
        until("the store is marked", || member.log().join("conflict").exists());
        assert!(!member.is_ready() && member.trouble("LogUnreachable").is_none());
        let read = request(member.proxy(), "GET", "/", &[], "");
        assert!(read.status == 503 && read.body.contains("leader lacks"), "{read:?}");
        assert_eq!(member.propose("refused", "refused").status, 503);
        let (status, export) = exports::from_running(member, &Request::default());
        assert_eq!((status, exports::ids(&export)), (200, kept.map(String::from).to_vec()));
    }
    let report = until_some("the leader's report", || members.all[members.until_leader()].trouble(CONFLICT));
    assert!(report.contains("a-0"), "{report}");

    members.all[0].kill();
    members.all[0].lose_disk();
    members.all[0].restart_application();
    members.all[0].start();
    members.until_applied(&["first", "other"]);
    for member in &members.all {
        until("the report ends", || member.is_ready() && member.trouble(CONFLICT).is_none());
    }
}
