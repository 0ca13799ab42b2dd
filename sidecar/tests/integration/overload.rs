//! The queue before the log, in sidecar processes. Its policy has tests on simulated time.
//!
//! A window grows with a request's wait. Tests that need a queue therefore send more than any window can take.

mod fixture;
mod high_concurrency;

use std::thread::scope;
use std::time::Duration;

use decree_sidecar::proposal::MAX_PENDING;
use decree_sidecar::runtime::fd_limit;
use decree_wire::document::Mode;
use serde_json::json;

use crate::support::client::request;
use crate::support::member::static_group;
use crate::support::model::Model;
use crate::wait::until;
use fixture::{ASYNC, Client, Engine, RESULT, WINDOW, add_subscribed_class, assert_served, enable_keys};

const GIVE_UP: (&str, &str) = ("prefer", "wait=1");
/// More than the largest window of an application that has not responded yet.
const CROWD: usize = 256;

/// Holds up the application with `body`, and sends more requests than can be ordered.
fn congest(engine: &Engine, body: &str) -> Vec<Client> {
    fd_limit::raise();
    let mut clients = engine.fill_window(body);
    clients.extend(engine.send(CROWD, "crowd"));
    engine.until_pending(WINDOW + CROWD);
    until("requests wait", || engine.metric("decree_queue_length") > 0);
    clients
}

#[test]
fn a_command_keeps_its_slot_without_its_client_and_a_queued_request_is_dropped() {
    let engine = Engine::start();
    drop(congest(&engine, "hold"));
    engine.until_pending(0);
    let refused = engine.post("/hot", &[GIVE_UP], "refused");
    assert_eq!((refused.status, refused.header("retry-after")), (429, Some("1")), "{refused:?}");
    assert_eq!(engine.member().trouble("Overloaded"), None, "a pause is not overload");

    engine.apps[0].release();
    assert_served(engine.send(1, "later"));
    let abandoned = engine.metric("decree_queue_abandoned_total");
    assert!(abandoned > 0 && engine.apps[0].count("crowd") <= CROWD - abandoned);
    assert_eq!((engine.apps[0].count("hold"), engine.apps[0].count("refused")), (WINDOW, 0));
}

#[test]
fn overload_is_reported_until_it_is_over() {
    let engine = Engine::start();
    until("the agent warns", || {
        scope(|scope| {
            for _ in 0..60 {
                scope.spawn(|| engine.post("/hot", &[GIVE_UP], "slow"));
            }
        });
        engine.member().trouble("Overloaded").is_some() && engine.metric("decree_overloaded") == 1
    });
    assert!(engine.member().is_ready() && engine.metric("decree_queue_refusals_total") > 0);
    until("the warning clears", || engine.member().trouble("Overloaded").is_none());
    assert_eq!(engine.metric("decree_overloaded"), 0);
}

#[test]
fn a_known_retry_bypasses_the_queue() {
    let engine = Engine::start();
    let _clients = congest(&engine, "hold");
    let retry = engine.post("/hot", &[("ce-id", "1"), GIVE_UP], "hold");
    assert_eq!(retry.json()["type"], "urn:decree:problem:not-applied-in-time");
}

#[test]
fn a_request_is_deduplicated_again_after_its_wait() {
    let engine = Engine::start_with(3, |_| {});
    engine.apps[1].release();
    assert_served([Client::send(&engine.members.all[1], "/hot", Some("twice"), "hold")]);
    let _clients = congest(&engine, "");
    let retry = Client::send(engine.member(), "/hot", Some("twice"), "hold");
    engine.until_pending(WINDOW + CROWD + 1);
    engine.apps[0].release();
    assert_served([retry]);
    assert_eq!((engine.apps[0].count("hold"), engine.metric("decree_entries_duplicate_total")), (1, 0));
}

#[test]
fn queued_writes_wait_through_an_election() {
    let mut engine = Engine::start_with(3, |_| {});
    let clients = congest(&engine, "hold");
    for member in &mut engine.members.all[1..] {
        member.kill();
    }
    engine.apps[0].release();
    until("the ordered commands are applied", || engine.apps[0].count("hold") == WINDOW);
    for member in &mut engine.members.all[1..] {
        member.start();
    }
    assert_served(clients);
    assert!(engine.metric("decree_queue_wait_seconds_count") > 0);
    assert_eq!((engine.apps[0].count("crowd"), engine.metric("decree_overloaded")), (CROWD, 0));
}

#[test]
fn a_slow_pod_does_not_throttle_the_others() {
    let engine = Engine::start_with(3, |_| {});
    engine.apps[1].release();
    let _clients = congest(&engine, "hold");
    assert_served((0..2 * WINDOW).map(|_| Client::send(&engine.members.all[1], "/hot", None, "")));
}

#[test]
fn a_slow_class_does_not_throttle_another() {
    let engine = Engine::start_with(2, add_subscribed_class);
    let slow = &engine.members.all[1];
    engine.apps[0].release();
    fd_limit::raise();
    let waiting =
        Vec::from_iter((0..CROWD).map(|_| Client::send_to(slow.api(), "/v1/commands", None, "hold")));
    until("the slow class has a queue", || slow.status()["proposals"]["queued"].as_u64() > Some(0));
    assert_served(engine.send(CROWD, "quick"));
    assert_eq!(engine.metric("decree_overloaded"), 0);
    engine.apps[1].release();
    assert_served(waiting);
}

#[test]
fn events_overtake_the_queue() {
    let engine = Engine::start_with(2, add_subscribed_class);
    fd_limit::raise();
    let mut clients = engine.fill_window("hold");
    clients.extend(engine.send(MAX_PENDING - WINDOW, "slow"));
    engine.until_pending(MAX_PENDING);
    for app in &engine.apps {
        app.release();
    }
    until("the other class has events", || engine.apps[1].count(RESULT) > WINDOW);
    assert!(engine.metric("decree_queue_length") > 0);
}

#[test]
fn calls_are_recorded_while_the_queue_is_full() {
    let model = Model::start();
    let engine = Engine::start_with(2, |member| {
        member.reconfigure(|document| {
            document.classes[0].mode = Mode::Apply { path: "/".into() };
            let settings = &mut static_group(document).settings;
            settings.classes.get_mut("a").unwrap().extensions.recorded = vec!["model".into()];
        });
        member.extend("upstreams", json!([model.upstream("model", Duration::from_secs(300))]));
    });
    fd_limit::raise();
    // The clients wait on the listener that the calls need.
    let send = |body| Client::send_to(engine.member().api(), "/v1/commands", None, body);
    let mut clients = Vec::from_iter((0..WINDOW).map(|_| send("call")));
    engine.until_pending(WINDOW);
    let crowd = MAX_PENDING - WINDOW;
    clients.extend((0..crowd).map(|_| send("crowd")));
    engine.until_pending(MAX_PENDING);
    engine.apps[0].release();
    assert_served(clients);
    engine.apps[1].release();
    until("the other pod has applied everything", || engine.apps[1].count("crowd") == crowd);
    assert_eq!(model.calls().len(), WINDOW, "it got the recorded responses");
}

#[test]
fn clients_that_disconnect_from_a_streamed_response_are_not_overload() {
    let engine = Engine::start();
    scope(|scope| {
        for client in engine.send(12, "stream") {
            scope.spawn(|| assert_served([client]));
        }
    });
    assert!(engine.metric("decree_queue_wait_seconds_count") > 0);
    assert_eq!(engine.member().trouble("Overloaded"), None);
}

#[test]
fn an_idle_key_and_exempt_requests_have_room_when_one_key_has_all_requests_or_bytes() {
    for (count, size) in [(MAX_PENDING - WINDOW - CROWD, 1), (48, (256 << 10) - 100)] {
        let engine = Engine::start_with(1, |member| member.reconfigure(enable_keys));
        let body = "x".repeat(size);
        let mut clients = congest(&engine, "hold");
        clients.extend(engine.send(count, &body));
        engine.until_pending(clients.len());
        let refused = engine.post("/hot", &[], &body);
        assert!(refused.status == 429 && refused.body.contains("are pending"), "{refused:?}");

        assert_eq!(engine.post("/idle", &[("ce-id", "idle")], &body).status, 200);
        assert_eq!(
            engine.post("/idle", &[("ce-id", "idle")], &body).header("decree-duplicate"),
            Some("true")
        );
        assert_eq!(request(engine.member().api(), "POST", "/v1/commands", &[ASYNC], &body).status, 202);
        engine.apps[0].release();
        assert_served(clients);
    }
}

#[test]
fn schedules_and_barriers_overtake_the_queue() {
    let engine = Engine::start_with(1, |member| {
        member.reconfigure(|document| {
            let schedule = json!({"timetable": {"cron": "* * * * * *"}, "method": "POST", "path": "/tick"});
            static_group(document).settings.classes.get_mut("a").unwrap().extensions =
                serde_json::from_value(json!({"schedules": {"tick": schedule}})).unwrap();
            enable_keys(document);
        });
    });
    fd_limit::raise();
    let _clients = engine.send(MAX_PENDING, "slow");
    until("requests wait", || engine.metric("decree_queue_length") > CROWD);
    let ticks = engine.apps[0].count("");
    until("the schedule fires", || engine.apps[0].count("") > ticks + 1);
    assert_eq!(
        request(engine.member().proxy(), "GET", "/hot", &[("decree-read", "barrier")], "").status,
        200
    );
    assert!(engine.metric("decree_queue_length") > 0);
}

#[test]
fn an_application_can_propose_from_within_a_command_while_requests_wait() {
    let engine = Engine::start();
    let clients = congest(&engine, "propose");
    engine.apps[0].release();
    assert_served(clients);
}

#[test]
fn asynchronous_commands_bypass_the_queue_up_to_an_optional_backlog() {
    let engine = Engine::start();
    let clients = congest(&engine, "hold");
    let member = engine.member();
    for n in 0..2 * WINDOW {
        assert_eq!(member.propose(&format!("async-{n}"), "").status, 202);
    }
    member.extend("overload", json!({"maxAsyncBacklog": WINDOW}));
    let propose = || request(member.api(), "POST", "/v1/commands", &[ASYNC], "");
    until("the bound applies", || propose().body.contains("maxAsyncBacklog"));
    assert_eq!(member.propose("async-0", "").status, 202, "a retry is free");
    engine.apps[0].release();
    assert_served(clients);
    until("the backlog is gone", || propose().status == 202);
}

#[test]
fn enrichment_holds_no_slot_and_a_shed_request_makes_no_call() {
    let model = Model::start();
    let engine = Engine::start_with(1, |member| {
        member.reconfigure(|document| {
            let rules = ["/scored", "/"].map(|prefix| json!({"methods": ["POST"], "pathPrefix": prefix}));
            let mode = json!({"replicate": {"rules": rules, "reads": "Local"}});
            document.classes[0].mode = serde_json::from_value(mode).unwrap();
        });
        member.extend("upstreams", json!([model.upstream("model", Duration::from_secs(300))]));
        let enrich = json!([{"into": "/risk", "upstream": "model", "path": "/hang"}]);
        let rule = json!({"methods": ["POST"], "pathPrefix": "/scored", "enrich": enrich});
        member.extend("proxies", json!({"a": {"rules": [rule]}}));
    });
    let _enriching =
        Vec::from_iter((0..2 * WINDOW).map(|_| Client::send(engine.member(), "/scored", None, "")));
    until("all calls have begun", || model.calls().len() == 2 * WINDOW);
    let _clients = engine.fill_window("hold");
    assert_eq!(engine.metric("decree_queue_wait_seconds_count"), 0);
    assert_eq!(engine.post("/scored", &[GIVE_UP], "").status, 429);
    assert_eq!(model.calls().len(), 2 * WINDOW);
}

#[test]
fn without_the_queue_every_request_is_ordered_at_once() {
    let engine = Engine::start_with(1, |member| member.extend("overload", json!({"queue": false})));
    let _clients = engine.fill_window("hold");
    assert_eq!(engine.post("/hot", &[GIVE_UP], "late").status, 504);
    engine.apps[0].release();
    until("it is applied", || engine.apps[0].count("late") == 1);
}

#[test]
fn below_level_21_a_write_is_ordered_although_its_client_leaves() {
    let engine = Engine::start_at_level(20);
    let _held = engine.fill_window("hold");
    for n in 0..5 * WINDOW {
        let id = format!("left-{n}");
        let _client = Client::send(engine.member(), "/hot", Some(&id), "left");
        until("it is ordered at once", || engine.state(&id) == "ordered");
    }
    engine.until_pending(WINDOW);
    engine.apps[0].release();
    until("all are applied", || engine.apps[0].count("left") == 5 * WINDOW);
    assert_eq!(engine.metric("decree_queue_wait_seconds_count"), 0);
}

#[test]
fn the_queue_is_on_by_default() {
    let engine = Engine::start();
    let _held = engine.fill_window("hold");
    assert_eq!(engine.post("/hot", &[GIVE_UP], "late").status, 429);
}

#[test]
fn the_window_allows_for_batches_only_if_the_replica_can_form_them() {
    for (restart, recorded, status) in
        [("Container", None, 504), ("Container", Some("model"), 429), ("Pod", None, 429)]
    {
        let engine = Engine::start_with(1, |member| {
            member.environment.push(("DECREE_RESTART", restart.into()));
            member.reconfigure(|document| {
                document.classes[0].port = member.application.port();
                document.classes[0].mode = Mode::Apply { path: "/".into() };
                document.classes[0].batch = Some(Default::default());
                let settings = &mut static_group(document).settings;
                let extensions = &mut settings.classes.get_mut("a").unwrap().extensions;
                extensions.omit_invalid_attributes = true;
                extensions.recorded.extend(recorded.map(String::from));
            });
        });
        engine.member().application.set_paused(true);
        let api = engine.member().api();
        let _clients = Vec::from_iter((0..WINDOW).map(|_| Client::send_to(api, "/v1/commands", None, "")));
        engine.until_pending(WINDOW);
        assert_eq!(
            request(api, "POST", "/v1/commands", &[GIVE_UP], "").status,
            status,
            "{restart} {recorded:?}"
        );
    }
}
