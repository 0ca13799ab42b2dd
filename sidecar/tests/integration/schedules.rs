//! Schedules, with sidecar processes on loopback.

use decree_wire::delivery::parse_time;
use decree_wire::document::Document;
use decree_wire::group::Durability;
use serde_json::json;

use crate::support::member::{Member, Members, static_group};
use crate::wait::until;

/// Three running members with a schedule that is due every second.
fn scheduled(configure: impl Fn(&mut Document)) -> Members {
    let members = Members::fixed(3, Durability::Quorum, |document| {
        let schedule = json!({"timetable": {"cron": "* * * * * *"}, "method": "POST", "path": "/expire"});
        let settings = &mut static_group(document).settings;
        settings.classes.get_mut("a").unwrap().extensions =
            serde_json::from_value(json!({"schedules": {"expire": schedule}})).unwrap();
        // IDs expire at once, so they cannot be what prevents a second command.
        settings.dedup.window = 2;
        configure(document);
    });
    members.running()
}

/// The due times that the member's application has received, in seconds.
fn due_times(member: &Member) -> Vec<i64> {
    let headers = member.application.headers("decree-due-time");
    headers.iter().map(|time| parse_time(time).unwrap() / 1000).collect()
}

/// Waits until these members have received three more due times, and checks that they have each one exactly once.
fn check_progress(group: &mut Members, members: &[usize]) {
    let all = group.all.iter().map(due_times).max_by_key(Vec::len).unwrap();
    for n in members {
        let member = &mut group.all[*n];
        until("the schedule fires", || !member.heal() && due_times(member).len() >= all.len() + 3);
        let received = due_times(member);
        assert!(received.starts_with(&all), "{received:?} after {all:?}");
        assert!(received.windows(2).all(|pair| pair[1] == pair[0] + 1), "{received:?}");
    }
}

#[test]
fn a_schedule_fires_once_for_each_due_time_through_a_failover_and_a_restart_of_all() {
    let mut group = scheduled(|_| {});
    check_progress(&mut group, &[0, 1, 2]);

    let leader = group.until_leader();
    group.all[leader].kill();
    check_progress(&mut group, &[(leader + 1) % 3, (leader + 2) % 3]);
    group.all[leader].start();
    check_progress(&mut group, &[0, 1, 2]);

    group.kill();
    group.start();
    check_progress(&mut group, &[0, 1, 2]);
}

#[test]
fn a_schedule_continues_from_a_snapshot_after_all_applications_restart() {
    let mut group = scheduled(|document| {
        let snapshots = json!({"everyCommands": 3, "keep": 1, "sources": {"a": {"commands": {"rules": []}}}});
        document.features.snapshots = Some(serde_json::from_value(snapshots).unwrap());
    });
    // The second snapshot's commands are derived from the values of the first.
    let newest = |member: &Member| member.status()["snapshots"]["kept"].as_array()?.last()?.as_u64();
    for _ in 0..2 {
        let before = group.all.iter().map(newest).max().unwrap();
        until("every member has a new snapshot", || group.all.iter().all(|member| newest(member) > before));
    }
    let before = due_times(&group.all[0]);

    group.kill();
    group.restart_applications();
    group.start();
    until("the state is rebuilt", || !group.all[0].heal() && due_times(&group.all[0]).starts_with(&before));
    check_progress(&mut group, &[0, 1, 2]);
    assert!(group.all.iter().all(|member| member.status()["snapshots"]["restored"].is_number()));
}
