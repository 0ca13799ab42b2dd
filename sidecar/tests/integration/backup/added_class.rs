//! A class that is added to an existing log with a filter and a subscription, and that an import starts at the same entry.

use decree_wire::document::{Class, Document};
use decree_wire::group::Durability;
use decree_wire::position::Incarnation;
use serde_json::{from_value, json};

use super::{Export, apply, export, import, request_snapshot, with_snapshots};
use crate::support::member::{Member, Members, static_group};
use crate::wait::until;

/// The body of each scheduled command.
const TICK: &str = "0";

/// Two members that are not started. The log has only the first one's class, `a`.
fn members(adjust: impl Fn(&mut Document)) -> Members {
    let mut members = Members::fixed(2, Durability::Quorum, |document| {
        let fixed = static_group(document);
        fixed.update_settings = true;
        let tick =
            json!({"timetable": {"cron": "* * * * * *"}, "method": "POST", "path": "/tick", "body": TICK});
        fixed.settings.classes.get_mut("a").unwrap().extensions.schedules =
            from_value(json!({"tick": tick})).unwrap();
        adjust(document);
    });
    members.all[1].environment.push(("DECREE_CLASS", "b".into()));
    members
}

fn add_class(member: &Member) {
    member.reconfigure(|document| {
        document.classes.push(Class { name: "b".into(), ..document.classes[0].clone() });
        let classes = &mut static_group(document).settings.classes;
        classes.get_mut("a").unwrap().extensions.subscriptions =
            from_value(json!({"learn": {"class": "b"}})).unwrap();
        classes.entry("b".into()).or_default().extensions =
            from_value(json!({"startsNow": true, "receive": {"rules": [{"pathPrefix": "/tick"}]}})).unwrap();
    });
    member.extend("startNow", json!(["b"]));
}

/// Applies `before`, runs `prepare`, adds the class `b`, and applies `after`. No agent of `b` runs yet.
fn with_added_class(adjust: impl Fn(&mut Document), prepare: impl FnOnce(&Member)) -> Members {
    let mut members = members(adjust);
    let mut second = None;
    let first = &mut members.all[0];
    first.reconfigure_group(|group| second = group.fixed.as_mut().unwrap().members.pop());
    first.start();
    assert_eq!(apply(first, "before").status, 200);
    prepare(first);
    first.terminate();
    first.reconfigure_group(|group| group.fixed.as_mut().unwrap().members.extend(second));
    add_class(first);
    first.start();
    until("the log has the class", || !first.heal() && first.status()["subscriptions"][0].is_object());
    assert_eq!(apply(first, "after").status, 200);
    add_class(&members.all[1]);
    members
}

fn snapshot(member: &Member) {
    member.until_snapshot(request_snapshot(member));
}

/// Waits for a scheduled command and for the `expected` others. Returns the position of the first delivery.
fn until_received(member: &mut Member, expected: &[&str]) -> String {
    until(&format!("{} has {expected:?}", member.pod), || {
        let received = member.application.received();
        let others: Vec<&str> =
            received.iter().map(String::as_str).filter(|body| !body.starts_with(TICK)).collect();
        !member.heal() && others == expected && received.iter().any(|body| body == TICK)
    });
    assert!(member.application.headers("ce-decreeproposer").is_empty());
    member.application.headers("decree-position").remove(0)
}

/// Starts the added class, and rebuilds it after `prepare`.
fn check_start_and_rebuild(members: &mut Members, prepare: impl FnOnce(&Member)) -> String {
    let added = &mut members.all[1];
    added.start();
    let first = until_received(added, &["after taken"]);
    // This class has received neither ID, but the other one has.
    for id in ["before", "after", "after"] {
        assert_eq!(apply(added, id).body, format!("{id} taken"));
    }
    assert_eq!(apply(added, "own").status, 200);
    let expected = ["after taken", "before", "after", "own", "own taken"];
    until_received(added, &expected);
    prepare(added);
    added.restart_application();
    assert_eq!(until_received(added, &expected), first);
    until_received(&mut members.all[0], &["before", "after", "own"]);
    first
}

#[test]
fn without_snapshots_it_starts_empty_and_gets_only_its_events_schedules_and_own_commands() {
    check_start_and_rebuild(&mut with_added_class(|_| {}, |_| {}), |_| {});
}

#[test]
fn on_a_purged_log_it_starts_at_the_same_entry_after_later_snapshots_and_in_an_import() {
    let mut original = with_added_class(with_snapshots, |first| {
        snapshot(first);
        until("the log is purged", || first.status()["group"]["first"].as_u64() > Some(0));
    });
    until("the log has an event", || {
        original.all[0].status()["subscriptions"][0]["events"].as_u64() > Some(0)
    });
    let Export { file, summary } = export(&original.all[0], &json!({}));
    assert_eq!(summary.snapshots.len(), 1, "the added class has none yet");
    // This replaces the last snapshot from before the class.
    snapshot(&original.all[0]);
    let first = check_start_and_rebuild(&mut original, snapshot);
    drop(original);

    let mut copy = members(|document| {
        with_snapshots(document);
        static_group(document).incarnation = Incarnation("copy".into());
    });
    for member in &copy.all {
        add_class(member);
        member.extend("import", json!({"firstPosition": summary.first_position}));
    }
    copy.start();
    let (status, body) = import(&copy.all[0], &file);
    assert_eq!(status, 200, "{body}");
    assert_eq!(until_received(&mut copy.all[1], &["after taken"]), first);
}
