//! Commands whose calls meet a sidecar that stops, a time limit, or an error event.

use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use decree_wire::document::streams::StreamLimits;
use decree_wire::pod::env;

use super::fixture::Class;
use super::streams::hold_stream;
use crate::wait::until;

/// Without running commands, a sidecar would have closed its listeners by then.
const SHUTDOWN_TIME: Duration = Duration::from_secs(4);

#[test]
fn a_stopping_sidecar_finishes_the_command_that_waits_for_another_agents_call() {
    let mut class = Class::with_streams(3);
    let waiting = (hold_stream(&class, "/events") + 1) % 3;
    class.members.all[waiting].signal();
    std::thread::sleep(SHUTDOWN_TIME);
    class.model.is_holding.store(false, SeqCst);
    until("the sidecar exits", || class.members.all[waiting].has_exited());
    class.members.all[waiting].start();
    class.members.until_ready();
    assert!(class.until_equal()[0].starts_with("200 "));
    assert_eq!(class.calls().len(), 1);
}

#[test]
fn the_reaction_to_a_call_that_a_stopping_sidecar_cuts_is_no_outcome_and_no_failed_attempt() {
    let mut class = Class::new(3, 1, true);
    for member in &mut class.members.all {
        member.environment.push((env::GRACE, "5".into()));
    }
    let mut class = class.running();
    let waiting = (hold_stream(&class, "/events") + 1) % 3;
    class.members.all[waiting].terminate();
    class.members.all[waiting].start();
    until("the demand for a restart", || {
        class.members.all[waiting].status()["replica"]["callsFor"] == "ContainerRestart"
    });
    class.model.is_holding.store(false, SeqCst);
    let answers = class.until_equal();
    assert!(answers.len() == 1 && answers[0].starts_with("200 "), "{answers:?}");
    assert_eq!(class.calls().len(), 1);
}

#[test]
fn a_response_that_outlasts_its_time_limit_has_the_same_effect_in_every_rebuild() {
    let class = Class::new(3, 1, true);
    for member in &class.members.all {
        let limits = StreamLimits { idle_timeout_ms: 3000, timeout_ms: 3000 };
        member.reconfigure(|document| _ = document.streams.insert("a".into(), limits));
    }
    let mut class = class.running();
    hold_stream(&class, "/events?stream");
    until("the handlers end", || (0..3).all(|n| class.answers(n).len() == 1));
    assert!(class.answers(0)[0].starts_with("502 "));
    class.assert_rebuilds();
}

#[test]
fn a_stream_that_ends_with_an_error_event_is_called_again_and_costs_no_attempt() {
    let mut class = Class::new(3, 1, true).running();
    *class.model.outage.lock() = Some("/events/error");
    class.members.all[0].commit("overloaded", "/events?reject");
    until("the second call", || class.calls().len() >= 2);
    *class.model.outage.lock() = None;
    until("the command is applied", || (0..3).all(|n| class.answers(n).len() == 1));
    assert!(class.answers(0)[0].starts_with("200 "));
    let story = class.members.all[0].story("overloaded");
    assert_eq!(story["classes"][0]["calls"].as_array().unwrap().len(), class.calls().len(), "{story}");
    class.assert_rebuilds();
}

#[test]
fn the_sidecars_own_response_to_a_call_has_the_same_date_in_a_replay() {
    let mut class = Class::with_streams(3);
    *class.model.outage.lock() = Some("/broken");
    class.ask(0, "/events");
    class.until_equal();
    let head = class.received(1).0;
    assert!(head.starts_with("HTTP/1.1 502") && head.contains("date: "), "{head}");
    std::thread::sleep(Duration::from_secs(1));
    class.assert_rebuilds();
    assert_eq!(class.received(1).0, head);
}
