//! Dedicated voters in a group without a bucket. They keep the snapshots and the log for learners that have applications.

use std::collections::BTreeSet;
use std::fs;

use decree_wire::document::Document;
use decree_wire::document::skips::Place;
use decree_wire::document::snapshots::Snapshots;
use decree_wire::group::Genesis;
use decree_wire::member::{HandOver, path};
use decree_wire::position::Position;
use serde_json::json;

use crate::group_formation::Formation;
use crate::support::client::request;
use crate::support::member::{Member, Members};
use crate::wait::until;

const VOTERS: [usize; 3] = [0, 1, 2];
/// The learner that proposes the commands.
const WRITER: usize = 3;

fn enable_snapshots(document: &mut Document) {
    document.features.snapshots = Some(Snapshots { every_commands: 10, ..Snapshots::default() });
}

/// Forms a group of the first `voters` members, which are dedicated voters. The others run, but are not added.
fn form(mut members: Members, voters: usize) -> (Formation, Genesis) {
    for member in &mut members.all[..voters] {
        member.is_dedicated_voter = true;
        member.application.stop();
    }
    let group = Formation::start(members);
    let genesis = group.genesis(0, "one");
    assert_eq!(group.initialize(0, &genesis).0, 200);
    group.settings(&[0]);
    for n in 1..voters {
        group.grow(&VOTERS[..n], n, &genesis, None);
    }
    (group, genesis)
}

/// Commits one more command, and adds its body to `written`.
fn write(group: &Formation, written: &mut Vec<String>) {
    let body = written.len().to_string();
    group.members.all[WRITER].commit(&format!("id-{body}"), &body);
    written.push(body);
}

/// The names of the manifests on the member's volume. They sort by position.
fn manifests(member: &Member) -> BTreeSet<String> {
    let files = fs::read_dir(member.state().join("snapshots/a")).into_iter().flatten().flatten();
    let names = files.map(|file| file.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.ends_with(".manifest")).collect()
}

fn has_purged(member: &Member) -> bool {
    member.status()["group"]["first"].as_u64() > Some(0)
}

#[test]
fn a_new_learner_gets_every_write_from_restarted_voters_after_all_learners_are_lost() {
    let members = Members::unformed(6);
    for member in &members.all {
        member.reconfigure(enable_snapshots);
    }
    let (mut group, genesis) = form(members, VOTERS.len());
    let learners = [WRITER, 4];
    let newcomer = 5;
    for n in learners {
        group.add_learner(&VOTERS, n, &genesis);
        until("the learner is ready", || group.members.all[n].is_ready());
    }
    let mut written = Vec::new();
    until("every voter has purged its log", || {
        write(&group, &mut written);
        group.members.all[..VOTERS.len()].iter().all(has_purged)
    });
    for voter in &group.members.all[..VOTERS.len()] {
        until("the voter has the newest snapshot", || {
            manifests(voter).last() == manifests(&group.members.all[WRITER]).last()
        });
        until("the voter reports no trouble", || voter.status()["troubles"] == json!([]));
    }
    write(&group, &mut written);

    group.members.kill();
    for n in learners {
        group.members.all[n].lose_disk();
    }
    for n in VOTERS {
        group.members.all[n].start();
    }
    group.members.all[newcomer].start_as_new_pod();
    group.member(newcomer);
    group.add_learner(&VOTERS, newcomer, &genesis);
    let learner = &group.members.all[newcomer];
    until("the new learner has every write", || {
        learner.is_ready() && learner.application.received() == written
    });
    assert!(learner.status()["snapshots"]["restored"].is_number());
}

#[test]
fn no_member_purges_behind_snapshots_that_only_a_minority_of_the_voters_holds() {
    let members = Members::unformed(4);
    // The other two voters copy nothing while their configuration lacks the snapshots.
    for n in [0, WRITER] {
        members.all[n].reconfigure(enable_snapshots);
    }
    let (group, genesis) = form(members, VOTERS.len());
    let all = &group.members.all;
    group.add_learner(&VOTERS, WRITER, &genesis);
    until("the learner is ready", || all[WRITER].is_ready());
    let mut written = Vec::new();
    let mut write_under_first_voter = || {
        // Only the leader copies from learners.
        let (leader, _) = group.leader(&VOTERS);
        if leader != 0 {
            group.operator.post(group.at(leader), path::HAND_OVER, &HandOver { to: group.id(0) });
        }
        write(&group, &mut written);
    };
    let mut copied = BTreeSet::new();
    until("one voter has copied more snapshots than it keeps", || {
        write_under_first_voter();
        copied.extend(manifests(&all[0]));
        copied.len() > Snapshots::default().keep as usize
    });
    for member in all {
        assert_eq!(member.status()["group"]["first"], 0, "{}", member.pod);
    }

    all[1].reconfigure(enable_snapshots);
    until("the members with snapshots have purged their logs", || {
        write_under_first_voter();
        [0, 1, WRITER].into_iter().all(|n| has_purged(&all[n]))
    });
    assert!(manifests(&all[2]).is_empty());
}

#[test]
fn a_voter_is_ready_without_an_application_and_has_no_api_or_proxy() {
    let (group, _) = form(Members::unformed(1), 1);
    let voter = &group.members.all[0];
    until("the voter is ready", || voter.is_ready());
    until("the voter reports no trouble", || voter.status()["troubles"] == json!([]));
    until("the voter can lead", || group.member(0).cannot_lead.is_none());
    for address in [voter.api(), voter.proxy()] {
        assert_eq!(request(address, "GET", "/", &[], "").status, 0, "{address}");
    }
}

#[test]
fn a_voter_reports_a_skip_after_a_restart_with_a_configuration_that_lacks_it() {
    let (mut group, genesis) = form(Members::unformed(1), 1);
    let skipped = vec![Place { log: genesis.incarnation, position: Position(7) }];
    group.members.all[0].reconfigure(|document| document.skips.skipped.clone_from(&skipped));
    until("the voter reports the skip", || group.member(0).skips.skipped == skipped);

    group.members.kill();
    group.members.all[0].reconfigure(|document| document.skips.skipped.clear());
    group.members.start();
    assert_eq!(group.member(0).skips.skipped, skipped);
}
