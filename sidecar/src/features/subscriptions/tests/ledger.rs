//! Which records count, and what they become.

use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::record::decode;
use decree_wire::subscription::Action;
use serde_json::{Value, json};

use super::engine::{NAME, class_settings, settings};
use crate::protocol::cloud_event::{CloudEvent, Headers};
use crate::protocol::erasure;
use crate::protocol::note::{Content, Note};
use crate::protocol::subscriptions::ledger::{Change, Ledger};
use crate::protocol::subscriptions::record::{
    Append, ControlStep, Cursor, Details, Event, Reason, Record, Refused, Sent, Step,
};

fn configure(ledger: &mut Ledger, at: u64, subscription: Value) -> Option<Change> {
    ledger.observe(&Entry {
        position: Position(at),
        log_time: 0,
        body: Body::Control(settings(subscription)),
    })
}

fn observe(ledger: &mut Ledger, at: u64, step: Step) -> Option<Change> {
    observe_for(ledger, NAME, at, step)
}

fn observe_for(ledger: &mut Ledger, name: &str, at: u64, step: Step) -> Option<Change> {
    let record = Record { subscription: name.into(), agent: "pod".into(), step }.entry().record().unwrap();
    ledger.observe(&Entry { position: Position(at), log_time: 0, body: decode(&record) })
}

/// A record with an event of each type.
fn append(from: u64, to: u64, sequence: u64, types: &[&'static str]) -> Step {
    let events = (from..).zip(types).map(|(cause, kind)| {
        let headers = [("ce_id", "1"), ("ce_source", "/rules"), ("ce_type", *kind), ("traceparent", "trace")];
        let headers = Headers::from_iter(headers);
        Event {
            at: Cursor::at(Position(cause)),
            hops: 1,
            content: CloudEvent { headers, data: "yes".into() },
        }
    });
    let [from, to] = [from, to].map(Position).map(Cursor::at);
    Step::Append(Append { from, to, sequence, events: events.collect() })
}

fn sent(count: u64, entry: u64) -> Step {
    Step::Sent(Sent { count, entry: Position(entry), refusal: None })
}

#[test]
fn only_records_that_continue_the_cursor_or_the_progress_count() {
    let mut ledger = Ledger::default();
    configure(&mut ledger, 0, json!({}));
    for (at, step, counts, backlog, unsent_from) in [
        (10, append(5, 9, 2, &["c"]), false, 0, None),
        (11, append(0, 5, 0, &["a", "b"]), true, 2, Some(11)),
        (12, append(0, 5, 0, &["a", "b"]), false, 2, Some(11)),
        (13, append(5, 9, 1, &["c"]), false, 2, Some(11)),
        (14, append(5, 9, 2, &["c", "d"]), true, 4, Some(11)),
        (15, sent(5, 14), false, 4, Some(11)),
        (16, sent(3, 14), true, 1, Some(14)),
        (17, sent(2, 11), false, 1, Some(14)),
        (18, sent(4, 14), true, 0, None),
        (19, append(9, 18, 4, &[]), true, 0, None),
    ] {
        assert_eq!(observe(&mut ledger, at, step).is_some(), counts, "at {at}");
        let active = ledger.get(NAME).unwrap();
        assert_eq!((active.backlog(), active.unsent_from), (backlog, unsent_from.map(Position)), "at {at}");
        assert_eq!(serde_json::from_value::<Ledger>(json!(ledger)).unwrap(), ledger);
    }
    assert!(configure(&mut ledger, 20, json!({"types": ["a"]})).is_none(), "a new filter keeps the progress");
    configure(&mut ledger, 21, json!({"class": "learner"}));
    assert_eq!(ledger.get(NAME).map(|active| (active.events, active.cursor.cause)), Some((0, Position(21))));
}

#[test]
fn an_event_becomes_one_command_unless_its_type_is_reserved() {
    let mut ledger = Ledger::default();
    configure(&mut ledger, 0, json!({"class": "learner", "path": "/learn"}));
    assert!(observe(&mut ledger, 10, append(0, 5, 0, &["a", "b"])).is_none());
    let (class, command) = observe(&mut ledger, 11, append(0, 5, 0, &["a"])).unwrap().delivery.unwrap();
    assert_eq!(class, "learner");
    assert_eq!((command.kind.as_deref(), command.traceparent.as_deref()), (Some("a"), Some("trace")));
    assert_eq!(command.payload, "yes");
    assert_eq!(command.request.unwrap().target, "/learn");
    assert!(observe(&mut ledger, 12, append(0, 5, 0, &["a"])).is_none());

    assert!(observe(&mut ledger, 13, append(5, 9, 1, &["dev.decree.totals"])).unwrap().delivery.is_none());
    let active = ledger.get(NAME).unwrap();
    assert_eq!((active.backlog(), active.refused, active.last_command), (0, 1, Some(Position(11))));
}

fn at_level(level: u32, subscriptions: Value) -> Ledger {
    let mut ledger = Ledger::default();
    let body = Body::Control(class_settings(level, subscriptions, 0));
    ledger.observe(&Entry { position: Position(0), log_time: 0, body });
    ledger
}

fn refuse(number: u64, entry: u64) -> Step {
    let details = Some(Details { excerpt: "why".into(), ..Details::default() });
    let event =
        Refused { number, entry: Position(entry), cause: Position(1), reason: Reason::Status(400), details };
    Step::Control(ControlStep::Refuse { event, is_tentative: false })
}

#[test]
fn an_erasure_removes_the_responses_to_the_refused_events_of_earlier_commands() {
    for (before, is_kept) in [(1, true), (2, false)] {
        let mut ledger = at_level(23, json!({NAME: {}}));
        observe(&mut ledger, 10, append(0, 5, 0, &["a"]));
        observe(&mut ledger, 11, refuse(1, 10)).unwrap();
        let content =
            Content::Erase(erasure::Request { before: Position(before), time: 0, interval_ms: None });
        let record = Note { agent: "pod".into(), class: "a".into(), content }.entry().record().unwrap();
        ledger.observe(&Entry { position: Position(12), log_time: 0, body: decode(&record) }).unwrap();
        assert_eq!(serde_json::to_string(&ledger).unwrap().contains(r#""excerpt":"why""#), is_kept);
        assert_eq!(ledger.get(NAME).unwrap().still_refused(), 1);
    }
}

#[test]
fn an_event_that_would_overtake_another_subscriptions_does_not_count_from_its_level_on() {
    for (level, overtakes) in [(15, true), (16, false)] {
        let mut ledger =
            at_level(level, json!({"open": {"class": "b"}, "close": {"class": "b"}, "hook": {}}));
        assert!(observe_for(&mut ledger, "close", 10, append(0, 5, 0, &[])).is_some());
        assert_eq!(
            observe_for(&mut ledger.clone(), "close", 11, append(5, 9, 0, &["a"])).is_some(),
            overtakes
        );
        assert!(observe_for(&mut ledger, "open", 12, append(0, 9, 0, &["a"])).is_some());
        assert!(observe_for(&mut ledger, "close", 13, append(5, 9, 0, &["a"])).is_some());
    }
}

#[test]
fn a_class_gets_short_headers_from_their_level_on() {
    for (level, is_short) in [(15, false), (16, true)] {
        let mut ledger = at_level(level, json!({NAME: {"class": "b", "path": "/"}}));
        let Step::Append(mut long) = append(0, 5, 0, &["a"]) else { unreachable!() };
        long.events[0].content.headers.push("ce_subject", "%D0".repeat(2000));
        let (_, command) = observe(&mut ledger, 10, Step::Append(long)).unwrap().delivery.unwrap();
        assert_eq!(command.request.unwrap().headers.iter().all(|(_, value)| value.len() < 4096), is_short);
    }
}

#[test]
fn an_event_becomes_a_command_only_within_the_limits_of_a_record() {
    // The command has six other headers.
    for (count, length, is_delivered) in
        [(250, 1, true), (251, 1, false), (1, 23 << 10, true), (1, 24 << 10, false)]
    {
        let mut ledger = at_level(15, json!({NAME: {"class": "b"}}));
        let Step::Append(mut large) = append(0, 5, 0, &["a"]) else { unreachable!() };
        for index in 0..count {
            large.events[0].content.headers.push_attribute(&format!("a{index}"), "x".repeat(length));
        }
        let change = observe(&mut ledger, 10, Step::Append(large)).unwrap();
        assert_eq!(change.delivery.is_some(), is_delivered, "{count} attributes of {length} bytes");
    }
}

#[test]
fn a_log_below_the_level_ignores_controls_and_keeps_its_stored_form() {
    let mut ledger = at_level(15, json!({NAME: {}}));
    observe(&mut ledger, 10, append(0, 5, 0, &["a"]));
    assert!(observe(&mut ledger, 11, refuse(1, 10)).is_none());
    observe(
        &mut ledger,
        12,
        Step::Sent(Sent { count: 1, entry: Position(10), refusal: Some((Position(0), 400)) }),
    );
    let released = json!({NAME: {
        "source": "rules", "class": null, "path": null, "maxBacklog": null, "since": 0,
        "cursor": {"cause": 5, "index": 0}, "appender": "pod", "events": 1, "sent": 1, "unsentFrom": null,
        "refused": 1, "lastRefusal": {"cause": 0, "status": 400, "time": 0}, "lastCommand": null,
    }});
    assert_eq!(json!(ledger), released);
    assert_eq!(serde_json::from_value::<Ledger>(released).unwrap(), ledger);
}

#[test]
fn a_repeated_record_does_not_end_a_later_resend() {
    let mut ledger = at_level(decree_wire::PROTOCOL_LEVEL, json!({NAME: {}}));
    observe(&mut ledger, 10, append(0, 5, 0, &["a"]));
    observe(&mut ledger, 11, refuse(1, 10));
    observe(&mut ledger, 12, Step::Control(ControlStep::Action(Action::Resend(vec![1]))));
    let Step::Append(Append { mut events, .. }) = append(0, 5, 0, &["a"]) else { unreachable!() };
    let copy = Step::Control(ControlStep::Copy { number: 1, entry: Position(10), event: events.pop() });
    assert!(observe(&mut ledger, 13, copy.clone()).is_some());
    assert!(observe(&mut ledger, 14, copy).is_none() && observe(&mut ledger, 15, refuse(1, 10)).is_none());
    assert_eq!((ledger.get(NAME).unwrap().backlog(), ledger.unsent_from()), (1, Some(Position(13))));
}

#[test]
fn a_tentative_refusal_holds_back_the_trim_until_its_event_is_copied() {
    let mut ledger = at_level(decree_wire::PROTOCOL_LEVEL, json!({NAME: {}}));
    observe(&mut ledger, 10, append(0, 5, 0, &["a"]));
    let Step::Control(ControlStep::Refuse { event, .. }) = refuse(1, 10) else { unreachable!() };
    let Step::Append(Append { mut events, .. }) = append(0, 5, 0, &["a"]) else { unreachable!() };
    for (at, step, unsent_from) in [
        (11, ControlStep::Refuse { event, is_tentative: true }, 10),
        (12, ControlStep::Withdraw { number: 1 }, 10),
        (13, ControlStep::Copy { number: 1, entry: Position(10), event: events.pop() }, 13),
    ] {
        observe(&mut ledger, at, Step::Control(step)).unwrap();
        assert_eq!(ledger.unsent_from(), Some(Position(unsent_from)), "at {at}");
    }
}

#[test]
fn the_list_of_refused_events_is_bounded_and_survives_being_stored_apart() {
    let mut ledger = at_level(decree_wire::PROTOCOL_LEVEL, json!({NAME: {}}));
    observe(&mut ledger, 2000, append(0, 1500, 0, &["a"; 1100]));
    for number in 1..=1100 {
        observe(&mut ledger, 2000 + number, refuse(number, 2000)).unwrap();
    }
    let (progress, refused) = ledger.split();
    let listed = &refused[NAME].listed;
    assert_eq!((listed.len(), listed[0].event.number), (1000, 101));
    assert_eq!(listed.iter().filter(|listed| listed.event.details.is_some()).count(), 100);
    assert!(json!(progress).to_string().len() < 600);
    let stored =
        (serde_json::from_value(json!(progress)).unwrap(), serde_json::from_value(json!(refused)).unwrap());
    assert_eq!(Ledger::join(stored.0, stored.1), ledger);
}
