//! A member whose state directory is restored from a backup, with and without the operator.

use std::fs;
use std::process::Command;

use decree_wire::member::{HandOver, Places, Remove, path};

use super::Formation;
use crate::support::member::{self, Members};
use crate::wait::{until, until_some};

const STALE: &str = "StaleDisk";

/// Only the leader that has had a member's acknowledgment can reveal the loss, so a busy machine must not depose it.
fn without_elections(members: &Members) {
    for member in &members.all {
        member.reconfigure_group(|group| group.election_timeout_ms = 120_000);
    }
}

fn back_up(member: &mut member::Member) {
    member.kill();
    let copied = Command::new("cp")
        .arg("-a")
        .arg(member.state())
        .arg(member.state().with_extension("backup"))
        .status();
    assert!(copied.unwrap().success());
    member.start();
}

/// The application keeps running, with commands that the restored journal has no record of.
fn restore(members: &mut Members, n: usize) {
    let id = members.all[n].status()["group"]["member"].take();
    until("the leader has the member's acknowledgment", || {
        let group = members.all[members.until_leader()].status()["group"].take();
        let mut followers = group["members"].as_array().into_iter().flatten();
        followers.any(|follower| follower["id"] == id && follower["matched"] == group["committed"])
    });
    let member = &mut members.all[n];
    member.kill();
    fs::remove_dir_all(member.state()).unwrap();
    fs::rename(member.state().with_extension("backup"), member.state()).unwrap();
    member.start();
}

fn until_unreported(members: &Members) {
    members.until_ready();
    for member in &members.all {
        until("the report ends", || member.trouble(STALE).is_none());
    }
}

#[test]
fn a_restored_member_keeps_its_store_until_the_others_have_a_quorum_and_then_rejoins() {
    let members = Members::new(3);
    without_elections(&members);
    let mut members = members.running();
    members.all[0].commit("first", "first");
    members.until_applied(&["first"]);
    back_up(&mut members.all[1]);
    // Only the leader and the member that forgets it get the second command.
    members.all[2].kill();
    members.all[0].commit("second", "second");
    let restored = &mut members.all[1];
    until("it is applied", || !restored.heal() && restored.application.received() == ["first", "second"]);
    let old_id = restored.status()["group"]["member"].take();
    restore(&mut members, 1);
    for member in &members.all[..2] {
        let report = until_some("the report", || member.trouble(STALE));
        assert!(report.contains("a-1") && report.contains("older disk"), "{report}");
    }

    let restored = &mut members.all[1];
    let set_aside = restored.log().with_extension("stale");
    until("the store is marked", || restored.log().join("stale").exists());
    restored.kill();
    restored.start();
    until_some("the report after a restart", || restored.trouble(STALE));
    assert!(!restored.is_ready() && restored.trouble("LogUnreachable").is_none());
    assert!(restored.status()["group"]["member"] == old_id && !set_aside.exists());

    members.all[2].start();
    members.all[1].restart_after_exit();
    members.all[0].commit("third", "third");
    members.until_applied(&["first", "second", "third"]);
    until("the old ID is removed", || {
        !members.all[0].status()["group"].to_string().contains(&old_id.to_string())
    });
    until_unreported(&members);
    assert!(set_aside.exists());
    members.all[2].kill();
    members.all[0].commit("fourth", "fourth");
}

#[test]
fn the_operator_replaces_a_restored_member_whose_backup_is_older_than_the_leader() {
    let mut group = Formation::new(3);
    group.members.kill();
    without_elections(&group.members);
    group.members.start();
    let genesis = group.genesis(0, "one");
    assert_eq!(group.initialize(0, &genesis).0, 200);
    group.settings(&[0]);
    let old_id = group.id(1);
    let leader = group.id(2);
    group.grow(&[0], 1, &genesis, None);
    back_up(&mut group.members.all[1]);
    group.grow(&[0, 1], 2, &genesis, None);
    until("the newest member leads", || {
        group.operator.post(group.at(0), path::HAND_OVER, &HandOver { to: leader });
        group.members.leader() == Some(2)
    });
    group.members.all[0].commit("first", "first");
    group.members.until_applied(&["first"]);

    restore(&mut group.members, 1);
    until_some("the report", || group.members.all[1].trouble(STALE));
    until("the operator counts it as unreachable", || {
        group.member(2).leads.unwrap().others[&old_id].seen_ms > Some(3000)
    });
    assert_eq!(group.member(1).term, group.member(2).term, "the operator sends the leader of that term");
    let places =
        Places { incarnation: genesis.incarnation.clone(), places: [(leader, group.place(2))].into() };
    assert_eq!(group.operator.post(group.at(1), path::PLACES, &places).0, 200);
    group.members.all[1].restart_after_exit();

    let blank = group.member(1);
    assert!(blank.id != old_id && blank.genesis.is_none(), "it looks like a lost disk: {blank:?}");
    group.grow(&[0, 2], 1, &genesis, Some(old_id));
    group.change(&[0, 1, 2], path::REMOVE, |seen| Remove { seen, id: old_id, stays: false });
    group.members.all[0].commit("second", "second");
    group.members.until_applied(&["first", "second"]);
    until_unreported(&group.members);
}
