//! Recorded calls among sidecar processes on loopback. The cluster tests cover Kafka and Pulsar.

mod fixture;

use std::sync::atomic::Ordering::SeqCst;

use decree_wire::document::skips::Place;
use decree_wire::position::{Incarnation, Position};
use serde_json::json;

use crate::support::client::until;
use fixture::{Class, KEY};

#[test]
fn responses_and_failures_are_recorded_once_and_survive_a_snapshot() {
    let mut class = Class::start(3);
    for (path, expected) in [
        ("/random", "200 "),
        ("/large", "200 "),
        ("/oversized", "urn:decree:problem:call-limit"),
        ("/silent", "urn:decree:problem:upstream-timeout"),
        ("/stalled", "urn:decree:problem:upstream-timeout"),
        ("/broken", "urn:decree:problem:upstream-failed"),
        ("/failing", "500 "),
        ("/open", "urn:decree:problem:circuit-open"),
    ] {
        if path == "/open" {
            class.open_breakers();
        }
        let before = class.calls().len();
        let answer = class.ask(0, path).body;
        assert!(answer.contains(expected), "{path}: {answer}");
        assert_eq!(class.calls().len() - before, usize::from(path != "/open"), "{path}");
    }
    let calls = class.calls();
    assert!(calls.iter().all(|headers| headers["authorization"] == KEY), "{calls:?}");

    let answers = class.until_equal();
    class.restart_app(1);
    assert_eq!(class.until_equal(), answers);
    class.snapshot();
    class.replace(2);
    assert_eq!(class.until_equal(), answers);
    assert!(class.members.all[2].status()["snapshots"]["restored"].is_number());
    assert_eq!(class.calls().len(), calls.len());
    assert!(class.members.all.iter().all(|member| member.trouble("NotDeterministic").is_none()));
}

#[test]
fn a_call_is_repeated_with_its_key_after_the_caller_and_the_leader_or_all_agents_are_killed() {
    let mut class = Class::start(5);
    for (round, kills_all) in [(0, false), (1, true)] {
        class.model.is_holding.store(true, SeqCst);
        let before = class.calls().len();
        class.members.all[0].commit(&format!("held-{round}"), "/random");
        until("the call is reported", || class.members.all[0].trouble("WaitingForCall").is_some());
        assert!(class.members.all.iter().all(|member| member.trouble("ApplicationOverdue").is_none()));
        let [call] = &class.calls()[before..] else { panic!("{:?}", class.calls()) };
        let caller = call["x-agent"].to_str().unwrap().parse().unwrap();
        let mut victims =
            if kills_all { (0..5).collect() } else { vec![caller, class.members.until_leader()] };
        victims.dedup();
        victims.iter().for_each(|n| class.members.all[*n].kill());
        for n in victims {
            class.restart_app(n);
            class.members.all[n].start();
        }
        until("another agent makes the call", || class.calls().len() > before + 1);
        class.model.is_holding.store(false, SeqCst);
        until("the command is applied", || class.until_equal().len() == round + 1);
        let [_, repeated] = &class.calls()[before..] else { panic!("{:?}", class.calls()) };
        assert_eq!(repeated["idempotency-key"], call["idempotency-key"]);
    }
}

#[test]
fn a_replay_with_another_request_is_reported_and_does_not_reach_the_upstream() {
    let mut class = Class::start(1);
    let position = class.ask(0, "/random").header("decree-position").unwrap().to_owned();
    // This one shows that the first is finished, although the log may not have either status yet.
    class.ask(0, "/without-prompt");
    class.prompt = "another version";
    class.restart_app(0);
    until("the replay", || {
        class.answers(0).first().is_some_and(|answer| answer.contains("call-not-recorded"))
    });
    let named = |message: String| message.contains(&format!("command at position {position} "));
    until("the report", || class.members.all[0].trouble("NotDeterministic").is_some_and(named));
    assert_eq!(class.calls().len(), 2);
}

#[test]
fn the_calls_after_a_skipped_command_are_replayed() {
    let mut class = Class::start(1);
    let answers = ["/random", "/random", "/random"].map(|path| class.ask(0, path));
    let position = Position(answers[1].header("decree-position").unwrap().parse().unwrap());
    let skipped = [Place { log: Incarnation("first".into()), position }];
    class.members.all[0].extend("skips", json!({"skipped": skipped}));
    until("the rebuild", || class.until_equal().len() == 2);
    assert_eq!(class.answers(0), [answers[0].body.as_str(), &answers[2].body]);
    assert_eq!(class.calls().len(), 3);
}
