//! The protocol level and the settings of a static group's log: where they start, and what changes them.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use decree_wire::PROTOCOL_LEVEL;
use decree_wire::group::Durability;
use decree_wire::settings::BASE_LEVEL;

use super::{StopOnDrop, propose};
use crate::support::member::{Member, Members, static_group};
use crate::support::old_log;
use crate::wait::{until, until_some};

const REASON: &str = "ProtocolLevelPending";

/// The level and the class's `maxAttempts` in each settings entry.
fn logged(members: &Members) -> Vec<(u32, u32)> {
    let all = members.logged_settings();
    all.iter().map(|settings| (settings.level(), settings.classes["a"].max_attempts)).collect()
}

/// Restarts the only member with `maxAttempts: 3`.
fn restart_with_change(members: &mut Members, level: Option<u32>, update_settings: bool) {
    members.kill();
    members.all[0].reconfigure(|document| {
        let fixed = static_group(document);
        fixed.update_settings = update_settings;
        fixed.settings.level = level;
        fixed.settings.classes.get_mut("a").unwrap().max_attempts = 3;
    });
    members.start();
}

#[test]
fn a_new_log_has_the_newest_level_and_a_file_below_it_changes_the_settings_on_request() {
    let without_level = Members::fixed(1, Durability::Quorum, |document| {
        document.level = 1;
        static_group(document).settings.level = None;
    });
    let mut members = without_level.running();
    assert_eq!(logged(&members), [(PROTOCOL_LEVEL, 8)]);

    restart_with_change(&mut members, Some(21), false);
    until("the warning", || members.all[0].output().contains("set group.fixed.updateSettings"));
    assert_eq!(logged(&members), [(PROTOCOL_LEVEL, 8)]);

    restart_with_change(&mut members, Some(21), true);
    until("the new settings", || logged(&members) == [(PROTOCOL_LEVEL, 8), (PROTOCOL_LEVEL, 3)]);
    assert!(!members.all[0].output().contains("protocol level"));
}

#[test]
fn an_old_log_keeps_its_level_and_its_settings_until_the_file_names_a_higher_level() {
    let members = Members::new(1);
    old_log::start_at(&members, 21);
    let mut members = members.running();
    let advice = until_some("the report", || members.all[0].trouble(REASON));
    assert!(advice.contains("at protocol level 21") && advice.contains("settings.level to 22"), "{advice}");
    members.all[0].commit("first", "first");
    members.until_applied(&["first"]);
    assert_eq!(members.all[0].output().matches(&advice).count(), 1);

    restart_with_change(&mut members, Some(21), true);
    until("the warning", || members.all[0].output().contains("cannot change below protocol level 22"));
    assert_eq!(logged(&members), [(21, 8)]);

    restart_with_change(&mut members, Some(PROTOCOL_LEVEL), false);
    until("the raise", || logged(&members) == [(21, 8), (PROTOCOL_LEVEL, 3)]);
    members.all[0].commit_after_kill("second", "second");
    members.until_applied(&["first", "second"]);
    assert_eq!(members.all[0].trouble(REASON), None);
}

#[test]
fn a_raise_under_load_loses_no_command_and_a_new_member_replays_both_levels() {
    let members = Members::new(3);
    old_log::start_at(&members, BASE_LEVEL);
    let mut members = members.running();
    let endpoints: Vec<_> = members.all.iter().map(Member::api).collect();
    let stop = AtomicBool::new(false);
    let next = AtomicUsize::new(0);
    let until_more_commands = || {
        let before = next.load(Ordering::SeqCst);
        until("commands are committed", || next.load(Ordering::SeqCst) > before + 40);
    };
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for _ in 0..4 {
            scope.spawn(|| {
                while !stop.load(Ordering::SeqCst) {
                    propose(&endpoints, next.fetch_add(1, Ordering::SeqCst));
                }
            });
        }
        until_more_commands();
        old_log::name_newest_level(&members);
        for member in &mut members.all {
            member.reconfigure(|document| {
                let class = static_group(document).settings.classes.get_mut("a").unwrap();
                class.extensions.ignore_field_order = true;
            });
            member.kill();
            member.start();
            until("the restarted member is ready", || !member.heal() && member.is_ready());
            until_more_commands();
        }
        until("the raise", || logged(&members).last() == Some(&(PROTOCOL_LEVEL, 8)));
        until_more_commands();
    });
    assert_eq!(logged(&members), [(BASE_LEVEL, 8), (PROTOCOL_LEVEL, 8)]);

    let count = next.into_inner();
    let first = &mut members.all[0];
    until("all commands are applied", || !first.heal() && first.application.received().len() >= count);
    let order = first.application.received();
    let mut numbers: Vec<usize> = order.iter().map(|body| body.parse().unwrap()).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..count));

    let replaced = &mut members.all[2];
    replaced.kill();
    replaced.lose_disk();
    replaced.restart_application();
    replaced.start();
    members.until_applied(&order.iter().map(String::as_str).collect::<Vec<_>>());
    let digest = |member: &Member| member.status()["replica"]["digest"].take();
    until("the digests are equal", || {
        let expected = digest(&members.all[0]);
        !expected.is_null() && members.all.iter().all(|member| digest(member) == expected)
    });
    assert!(members.all.iter().all(|member| member.trouble(REASON).is_none()));
}
