//! Recorded responses that reach the application while the upstream still sends them.

use std::sync::atomic::Ordering::SeqCst;

use super::fixture::{Class, EVENTS, LARGE_EVENTS, large_event};
use crate::wait::until;

const LAST_CHUNK: &str = "0\r\n\r\n";

/// One HTTP chunk for each event.
fn chunks(events: &[&str]) -> String {
    events.iter().map(|event| format!("{:X}\r\n{event}\r\n", event.len())).collect()
}

fn until_all_received(class: &Class, body: &str) {
    until("every application has that body", || (0..3).all(|n| class.received(n).1 == body));
}

/// Starts a command whose stream pauses after its first event. Returns the agent that makes the call.
pub(super) fn hold_stream(class: &Class, path: &str) -> usize {
    class.model.is_holding.store(true, SeqCst);
    class.members.all[0].commit("held", path);
    until_all_received(class, &chunks(&EVENTS[..1]));
    let [call] = &class.calls()[..] else { panic!("{:?}", class.calls()) };
    call["x-agent"].to_str().unwrap().parse().unwrap()
}

#[test]
fn each_event_is_one_chunk_as_soon_as_it_is_committed_and_in_every_rebuild() {
    let mut class = Class::with_streams(3);
    hold_stream(&class, "/events");
    let head = class.received(0).0;
    assert!(head.contains("decree-stream: events") && !head.contains("content-length"), "{head}");
    class.model.is_holding.store(false, SeqCst);
    until_all_received(&class, &(chunks(&EVENTS) + LAST_CHUNK));

    let story = class.members.all[0].story("held");
    assert_eq!(story["classes"][0]["calls"][0]["response"]["body"]["text"], EVENTS.concat(), "{story}");
    assert!(class.ask(1, "/random").body.starts_with("200 "));
    class.assert_rebuilds();
}

#[test]
fn a_slow_reader_gets_every_committed_byte_before_the_error_and_all_abort_alike() {
    let mut class = Class::with_streams(3);
    class.members.all[0].commit("broken", "/events/broken?abort");
    until_all_received(&class, &chunks(&vec![large_event().as_str(); LARGE_EVENTS]));
    class.ask(0, "/random");
    assert!(class.until_equal()[0].starts_with("502 "));
    assert_eq!(class.calls().len(), 2);
    class.assert_rebuilds();
}

#[test]
fn a_killed_caller_breaks_its_stream_and_the_next_attempt_repeats_the_call() {
    let mut class = Class::with_streams(3);
    let caller = hold_stream(&class, "/events?reject");
    class.members.all[caller].kill();
    until("the next attempt", || class.calls().len() == 2);
    let calls = class.calls();
    assert_ne!(calls[0]["idempotency-key"], calls[1]["idempotency-key"]);
    class.model.is_holding.store(false, SeqCst);
    class.restart_app(caller);
    class.members.all[caller].start();
    until_all_received(&class, &(chunks(&EVENTS) + LAST_CHUNK));
    class.assert_rebuilds();
    assert_eq!((class.until_equal().len(), class.calls().len()), (1, 2));
}

#[test]
fn a_caller_finishes_its_stream_before_it_stops() {
    let mut class = Class::with_streams(3);
    let caller = hold_stream(&class, "/events?reject");
    class.members.all[caller].signal();
    // Without a stream, the drain would end 1.5 seconds after the signal.
    std::thread::sleep(std::time::Duration::from_millis(2500));
    class.model.is_holding.store(false, SeqCst);
    let other = (caller + 1) % 3;
    until("the end of the stream", || class.received(other).1 == chunks(&EVENTS) + LAST_CHUNK);
    until("the caller exits", || class.members.all[caller].has_exited());
    assert_eq!(class.calls().len(), 1);
}
