//! Recorded calls among sidecar processes on loopback. The cluster tests cover Kafka and Pulsar.

mod fixture;
mod interruptions;
mod streams;

use std::sync::atomic::Ordering::SeqCst;

use decree_wire::document::skips::Place;
use decree_wire::position::{Incarnation, Position};
use decree_wire::settings::DigestOf;
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::support::client::request;
use crate::support::exports;
use crate::support::member::static_group;
use crate::wait::{until, until_some};
use fixture::{Class, KEY};

#[test]
fn responses_and_failures_are_recorded_once_and_survive_a_snapshot() {
    let mut class = Class::start(3);
    *class.model.large_body.lock() = fixture::random(2 << 20);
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

    class.assert_rebuilds();
    assert_eq!(class.calls().len(), calls.len());
}

#[test]
fn a_response_of_16_mib_is_recorded_and_survives_a_snapshot() {
    let mut class = Class::with_streams(3);
    let mut body = fixture::random(17 << 20);
    for (length, expected) in [((16 << 20) + 1, "urn:decree:problem:call-limit"), (16 << 20, "200 ")] {
        body.truncate(length);
        class.model.large_body.lock().clone_from(&body);
        let answer = class.ask(0, "/large").body;
        assert!(answer.contains(expected), "{length}: {answer}");
        assert_eq!(answer.ends_with(&format!("{:x}", Sha256::digest(&body))), length == 16 << 20);
    }
    class.assert_rebuilds();
    assert_eq!(class.calls().len(), 2);
}

#[test]
fn an_old_log_records_at_most_4_mib_of_a_response() {
    let mut class = Class::at_oldest_level(1);
    for (length, expected) in
        [(4 << 20, "200 "), ((4 << 20) + 1, r#"502 {"type":"urn:decree:problem:call-limit""#)]
    {
        *class.model.large_body.lock() = "x".repeat(length);
        let answer = class.ask(0, "/large").body;
        assert!(answer.contains(expected), "{length}: {answer}");
    }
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
        for n in &victims {
            class.members.all[*n].kill();
        }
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
fn a_replay_with_another_request_halts_before_an_unfinished_command_until_the_edit_is_undone() {
    let mut class = Class::start(1);
    let position = class.ask(0, "/random").position();
    exports::until_noted(&class.members.all[0], "history", position);
    class.model.is_holding.store(true, SeqCst);
    request(class.members.all[0].api(), "POST", "/v1/commands", &[("prefer", "respond-async")], "/random");
    until("the second call", || class.calls().len() == 2);
    let restart_with = |class: &mut Class, prompt| {
        class.members.kill();
        class.prompt = prompt;
        class.restart_app(0);
        class.members.start();
    };
    restart_with(&mut class, "another version");
    class.model.is_holding.store(false, SeqCst);
    let message = until_some("the halt", || class.members.all[0].trouble("HistoryMismatch"));
    assert!(message.contains(&format!("for the command at position {position} ")), "{message}");
    assert_eq!((class.members.all[0].is_ready(), class.answers(0).len(), class.calls().len()), (false, 1, 2));

    restart_with(&mut class, "");
    class.members.until_ready();
    let answers = class.answers(0);
    assert!(answers.len() == 2 && answers.iter().all(|answer| answer.starts_with("200 ")), "{answers:?}");

    assert_eq!(class.members.all[0].trouble("NotDeterministic"), None);

    // The same holds for the commands of a snapshot.
    class.snapshot();
    restart_with(&mut class, "another version");
    let message = until_some("the halt", || class.members.all[0].trouble("HistoryMismatch"));
    assert!(class.members.all[0].status()["snapshots"]["restored"].is_number());
    class.members.extend("acceptReplay", message.rsplit('=').next().unwrap().parse().unwrap());
    class.members.until_ready();
}

#[test]
fn a_call_that_a_serving_member_also_lacked_does_not_halt_a_replay() {
    let mut class = Class::new(3, 8, false);
    for member in &class.members.all {
        // Otherwise the differing response would halt the replay.
        member.reconfigure(|document| {
            static_group(document).settings.classes.get_mut("a").unwrap().digest = DigestOf::Status;
        });
    }
    class.prompt = "another version";
    class.restart_app(2);
    let mut class = class.running();
    let first = class.ask(0, "/without-prompt").position();
    exports::until_noted(&class.members.all[0], "agreement", first);
    class.until_equal();
    // Without a hook, a differing call is recorded too, unless its command has finished elsewhere.
    class.members.all[2].kill();
    let position = class.ask(0, "/random").position();
    exports::until_noted(&class.members.all[0], "history", position);
    class.members.all[2].start();
    until("the note", || exports::notes(&class.members.all[0], "unrecordedCalls") == [json!([position])]);

    class.restart_app(2);
    until("the replay", || class.answers(2).len() == 2);
    class.ask(2, "/without-prompt");
    assert!(class.members.all[2].is_ready() && class.members.all[2].trouble("NotDeterministic").is_some());
}

#[test]
fn a_replay_of_an_old_log_with_another_request_is_reported_and_does_not_reach_the_upstream() {
    let mut class = Class::at_oldest_level(1);
    let position = class.ask(0, "/random").position();
    exports::until_noted(&class.members.all[0], "history", position);
    class.ask(0, "/without-prompt");
    class.prompt = "another version";
    class.restart_app(0);
    until("the replay", || {
        class.answers(0).first().is_some_and(|answer| answer.contains("call-not-recorded"))
    });
    let named = |message: String| message.contains(&format!("command at position {position} "));
    until("the report", || class.members.all[0].trouble("NotDeterministic").is_some_and(named));
    class.members.until_ready();
    assert_eq!(class.calls().len(), 2);
}

#[test]
fn the_calls_after_a_skipped_command_are_replayed() {
    let mut class = Class::start(1);
    let answers = ["/random", "/random", "/random"].map(|path| class.ask(0, path));
    let position = Position(answers[1].position());
    let skipped = [Place { log: Incarnation("first".into()), position }];
    class.members.all[0].extend("skips", json!({"skipped": skipped}));
    until("the rebuild", || class.until_equal().len() == 2);
    assert_eq!(class.answers(0), [answers[0].body.as_str(), &answers[2].body]);
    assert_eq!(class.calls().len(), 3);
}

#[test]
fn a_class_resumes_after_its_upstream_has_failed_or_timed_out_more_often_than_max_attempts() {
    let mut class = Class::with_max_attempts(3, 1);
    for (round, outage) in ["/failing", "/silent"].into_iter().enumerate() {
        *class.model.outage.lock() = Some(outage);
        let before = class.calls().len();
        class.members.all[0].commit(&format!("outage-{round}"), "/random?reject");
        until("a second attempt", || class.calls().len() >= before + 2);
        let named = |message: String| message.contains("upstream llm");
        until("the report", || class.members.all[0].trouble("UpstreamUnavailable").is_some_and(named));
        *class.model.outage.lock() = None;
        until("the command is applied", || class.until_equal().len() == round + 1);
        assert_eq!(class.members.all[0].trouble("UpstreamUnavailable"), None);
    }
    class.assert_rebuilds();
}

#[test]
fn a_response_that_every_replica_aborts_is_an_outcome_and_its_retry_is_final() {
    let mut class = Class::with_max_attempts(3, 1);
    class.ask(0, "/random");
    class.until_equal();
    let send = |n: usize| {
        request(class.members.all[n].api(), "POST", "/v1/commands", &[("ce-id", "x")], "/failing?abort")
    };
    let first = send(0);
    let retry = send(1);
    assert_eq!((first.status, first.header("decree-aborted")), (200, Some("true")), "{first:?}");
    assert!(first.body.contains("from agent 0") && !first.body.ends_with("0\r\n\r\n"), "{first:?}");
    assert_eq!(retry.status, 410, "{retry:?}");
    class.ask(0, "/random");
    assert_eq!(class.until_equal().len(), 3);
    class.assert_rebuilds();
}

#[test]
fn an_only_replica_accepts_an_aborted_response_after_one_rebuild() {
    let mut class = Class::with_max_attempts(1, 2);
    class.members.all[0].commit("aborted", "/failing?abort");
    until("the delivery is in doubt", || {
        class.members.all[0].status()["replica"]["callsFor"] == "ContainerRestart"
    });
    class.restart_app(0);
    class.ask(0, "/random");
    assert_eq!((class.until_equal().len(), class.calls().len()), (2, 2));
}

#[test]
fn redirects_are_followed_once_after_an_old_log_has_risen() {
    let mut class = Class::at_oldest_level(3);
    assert!(class.ask(0, "/moved?/random").body.starts_with("307 /random "));
    let listed = class.mirror();
    let unlisted = class.mirror();
    class.upgrade(&listed);
    for (path, expected, keys) in [
        ("/moved?/random", "200 ", &[Some(KEY); 2][..]),
        (&format!("/moved?{listed}/random"), "200 ", &[Some(KEY), None]),
        (&format!("/moved?{unlisted}/random"), "502 ", &[Some(KEY)]),
        ("/moved", "502 ", &[Some(KEY); 11]),
        ("/accepted?/jobs/7", "202 /v1/upstreams/llm/jobs/7 ", &[Some(KEY)]),
        (&format!("/accepted?{listed}/7"), "202 /v1/upstreams/_unrecorded/7 ", &[Some(KEY)]),
    ] {
        let before = class.calls().len();
        let answer = class.ask(0, path).body;
        assert!(answer.starts_with(expected), "{path}: {answer}");
        let calls = class.calls();
        let sent = calls[before..].iter().map(|call| call.get("authorization")?.to_str().ok());
        assert_eq!(sent.collect::<Vec<_>>(), keys, "{path}");
    }
    assert!(class.answers(0)[0].starts_with("307 /random "));
    class.assert_rebuilds();
}

#[test]
fn a_routed_call_goes_only_to_the_origin_that_it_names_and_keeps_real_urls() {
    let mut class = Class::start(1);
    let listed = class.mirror();
    let unlisted = class.mirror();
    class.upgrade(&listed);
    let url = class.url.clone();
    for (origin, path, expected, calls) in [
        (&url, "/random", "200 ", 1),
        (&listed, "/random", "502 ", 0),
        (&url.replace("http:", "https:"), "/random", "502 ", 0),
        (&url, "/accepted?jobs/7", "202 jobs/7 ", 1),
        (&url, &format!("/moved?{listed}/accepted?7"), &format!("202 {listed}/7 "), 2),
        (&url, &format!("/moved?{unlisted}/random"), &format!("307 {unlisted}/random "), 1),
    ] {
        let before = class.calls().len();
        let answer = class.ask(0, &format!("{origin} {path}")).body;
        assert!(answer.starts_with(expected), "{origin} {path}: {answer}");
        assert_eq!(class.calls().len() - before, calls, "{origin} {path}");
    }

    // A call outside a command is checked too.
    let before = class.calls().len();
    let [refused, passed] = [&listed, &url].map(|origin| {
        let headers = [("decree-command", "none"), ("decree-origin", origin), ("decree-accept-stream", "1")];
        request(class.members.all[0].api(), "GET", "/v1/upstreams/llm/random", &headers, "")
    });
    assert!(refused.status == 502 && refused.body.contains("matchUrl"), "{refused:?}");
    assert_eq!((passed.status, class.calls().len() - before), (200, 1));
    for headers in class.calls() {
        assert!(headers.keys().all(|name| !name.as_str().starts_with("decree-")), "{headers:?}");
    }
}

#[test]
fn uploads_from_before_and_after_their_boundary_is_ignored_are_replayed_and_restored() {
    let mut class = Class::at_oldest_level(3);
    let earlier = class.ask(0, "/upload/fixed").body;
    class.upgrade(&class.mirror());
    let later = class.ask(0, "/upload/random").body;
    assert_eq!((class.until_equal(), class.calls().len()), (vec![earlier, later], 2));
    class.assert_rebuilds();
}
