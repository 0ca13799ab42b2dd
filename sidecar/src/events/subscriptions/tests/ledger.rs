//! Which records count, and what they become.

use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::record::decode;
use serde_json::{Value, json};

use super::engine::{NAME, settings};
use crate::events::cloud_event::{CloudEvent, Header};
use crate::events::subscriptions::ledger::{Change, Ledger};
use crate::events::subscriptions::record::{Append, Cursor, Event, Record, Sent, Step};

fn configure(ledger: &mut Ledger, at: u64, subscription: Value) -> Option<Change> {
    ledger.observe(&Entry {
        position: Position(at),
        log_time: 0,
        body: Body::Control(settings(subscription)),
    })
}

fn observe(ledger: &mut Ledger, at: u64, step: Step) -> Option<Change> {
    let record = Record { subscription: NAME.into(), agent: "pod".into(), step }.entry().record().unwrap();
    ledger.observe(&Entry { position: Position(at), log_time: 0, body: decode(&record) })
}

/// A record with an event of each type.
fn append(from: u64, to: u64, sequence: u64, types: &[&'static str]) -> Step {
    let events = (from..).zip(types).map(|(cause, kind)| {
        let headers = [("ce_id", "1"), ("ce_source", "/rules"), ("ce_type", *kind), ("traceparent", "trace")];
        let headers = headers.map(|(name, value)| Header::new(name, value)).into();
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
