//! A member whose store is too damaged to open, with and without the operator.

use decree_wire::member::{Remove, path};

use super::Formation;
use crate::support::damage::damage_journal;
use crate::support::member::{Member, Members};
use crate::support::operator::Response;
use crate::wait::{until, until_some};

const DAMAGED: &str = "LogDamaged";

fn restart_damaged(member: &mut Member) {
    member.kill();
    damage_journal(&member.log());
    member.start();
    let report = until_some("the report", || member.trouble(DAMAGED));
    assert!(report.contains("is damaged at byte"), "{report}");
}

fn until_unreported(members: &Members) {
    for member in &members.all {
        until("the report ends", || member.is_ready() && member.trouble(DAMAGED).is_none());
    }
}

#[test]
fn a_damaged_member_keeps_its_store_until_the_others_have_a_quorum_and_then_rejoins() {
    let mut members = Members::new(3).running();
    members.all[0].commit("first", "first");
    members.until_applied(&["first"]);
    members.all[2].kill();
    // The first member would start an empty group if it had an empty disk.
    let damaged = &mut members.all[0];
    let set_aside = damaged.log().with_extension("damaged");
    restart_damaged(damaged);
    until_some("the other member misses it", || members.all[1].trouble("VotersMissing"));
    let damaged = &mut members.all[0];
    assert!(!damaged.is_ready() && !damaged.has_failed() && !set_aside.exists());
    damaged.terminate();
    damaged.start();

    members.all[2].start();
    members.all[1].commit("second", "second");
    members.until_applied(&["first", "second"]);
    until_unreported(&members);
    assert!(set_aside.join("store/0.jnl").exists());
    until("it votes again", || members.all.iter().all(|member| member.trouble("VotersMissing").is_none()));
    until("the old ID is removed", || {
        members.all[0].status()["group"]["members"].as_array().unwrap().len() == 3
    });
    members.all[2].kill();
    members.all[0].commit("third", "third");
}

#[test]
fn the_operator_replaces_a_damaged_member_but_cannot_start_a_group_on_it() {
    let (mut group, genesis) = Formation::initialized(3);
    group.settings(&[0]);
    group.grow(&[0], 1, &genesis, None);
    group.grow(&[0, 1], 2, &genesis, None);
    group.members.until_ready();
    group.members.all[0].commit("first", "first");
    group.members.until_applied(&["first"]);
    let old_id = group.id(1);

    restart_damaged(&mut group.members.all[1]);
    let blank = group.member(1);
    assert!(blank.id != old_id && blank.genesis.is_none(), "it looks like a lost disk: {blank:?}");
    let Response(status, refusal) = group.initialize(1, &group.genesis(1, "two"));
    assert!(status == 409 && refusal.contains("too damaged"), "{refusal}");
    let report =
        until_some("the leader's report", || group.members.all[group.leader(&[0, 2]).0].trouble(DAMAGED));
    assert!(report.contains("a-1"), "{report}");

    until("it has set its log aside", || group.join(1, &genesis).0 == 200);
    group.grow(&[0, 2], 1, &genesis, Some(old_id));
    group.change(&[0, 1, 2], path::REMOVE, |seen| Remove { seen, id: old_id, stays: false });
    group.members.all[0].commit("second", "second");
    group.members.until_applied(&["first", "second"]);
    until_unreported(&group.members);
}
