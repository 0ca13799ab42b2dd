//! Tests which triggers a replica accepts, and what it delivers for them.

use std::collections::HashMap;

use decree_wire::attributes::TYPE_SCHEDULE;
use decree_wire::command::{Command, Fingerprint};
use decree_wire::control::Control;
use decree_wire::delivery::replicate_headers;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use decree_wire::settings::Dedup;
use serde_json::{Value, json};

use crate::log::{EntryFingerprint, StoredEntry};
use crate::replica::core::decision::{Decided, Decider};
use crate::replica::core::identity::IdentityKey;
use crate::replica::core::step::Action;
use crate::replica::core::tests::{decider, decider_at};

/// A replica of a class that the settings do not list, with a deduplication window of four positions.
struct Replica {
    decider: Decider,
    next: Position,
    window: HashMap<IdentityKey, (Position, Fingerprint)>,
}

impl Replica {
    fn new() -> Self {
        Self { decider: decider(Dedup::default(), Position(0)), next: Position(0), window: HashMap::new() }
    }

    /// A replica whose schedule took effect at log time 500.
    fn scheduled() -> Self {
        let mut replica = Self::new();
        replica.configure(500, &expire("* * * * * *", "/expire"));
        replica
    }

    fn decide(&mut self, log_time: i64, body: Body) -> Decided {
        let entry = Entry { position: self.next, log_time, body };
        let mark = EntryFingerprint { hash: [0; 32], leader_epoch: None };
        let input = self.decider.identify(StoredEntry { entry, mark });
        let earlier = input.key().and_then(|key| self.window.get(key).copied());
        let decided = self.decider.decide(input, earlier);
        self.window.extend(decided.window_row().map(|(key, fingerprint)| (key, (self.next, fingerprint))));
        self.next = self.next.next();
        decided
    }

    fn configure(&mut self, log_time: i64, schedules: &Value) {
        let settings = json!({
            "engine": {"namespace": "shop", "name": "policy"}, "cluster": "c", "level": decree_wire::PROTOCOL_LEVEL,
            "dedup": {"window": 4, "outcomes": 4, "outcomeBytes": 1024},
            "classes": {"other": {"digest": "None", "maxAttempts": 1, "extensions": {"schedules": schedules}}},
        });
        self.decide(log_time, Body::Control(Control::Settings(serde_json::from_value(settings).unwrap())));
    }

    fn fires(&mut self, log_time: i64, previous: i64, due: i64) -> bool {
        self.decide(log_time, trigger(previous, due)).is_delivered()
    }
}

fn expire(cron: &str, path: &str) -> Value {
    json!({"expire": {"timetable": {"cron": cron}, "method": "POST", "path": path, "body": "{}"}})
}

fn trigger(previous: i64, due: i64) -> Body {
    let payload = json!({"schedule": "expire", "previous": previous, "due": due}).to_string().into();
    let id = Some("same".into());
    let kind = Some(TYPE_SCHEDULE.into());
    Body::Command(Command { id, kind, payload, ..Command::default() })
}

#[test]
fn the_application_receives_the_request_with_the_name_and_the_due_time() {
    let decided = Replica::scheduled().decide(1200, trigger(500, 1000));
    let delivery = decided.delivery().unwrap();
    let request = delivery.command.request.as_ref().unwrap();
    assert_eq!((&*request.method, &*request.target), ("POST", "/expire"));
    assert_eq!(delivery.command.payload, "{}");
    let headers = replicate_headers(delivery.command, delivery.identity, delivery.place);
    for (name, expected) in [
        ("decree-schedule", "expire"),
        ("decree-due-time", "1970-01-01T00:00:01.000Z"),
        ("ce-id", "expire@1970-01-01T00:00:01.000Z"),
        ("ce-source", "/decree/shop/policy/schedules"),
        ("content-type", "application/json"),
    ] {
        assert_eq!(headers[name], expected);
    }
}

#[test]
fn a_due_time_fires_once_even_beyond_the_deduplication_window() {
    let mut replica = Replica::scheduled();
    assert!(replica.fires(1000, 500, 1000));
    for _ in 0..10 {
        assert_eq!(replica.decide(5000, trigger(500, 1000)).action, Action::Pass);
    }
    assert!(!replica.fires(5000, 1000, 1000));
    assert!(!replica.fires(5000, 500, 3000), "a lagging proposer would skip a due time");
    assert!(replica.fires(5000, 1000, 2000));
}

#[test]
fn a_trigger_ahead_of_log_time_does_not_block_the_schedule() {
    let mut replica = Replica::scheduled();
    assert!(!replica.fires(600, 500, i64::MAX) && !replica.fires(999, 500, 1000));
    assert!(replica.fires(1000, 500, 1000));
}

#[test]
fn a_clients_command_with_the_same_id_neither_blocks_the_schedule_nor_is_forgotten() {
    let mut replica = Replica::scheduled();
    let id = "expire@1970-01-01T00:00:01.000Z";
    let source = "/decree/shop/policy/schedules";
    let taken =
        Body::Command(Command { id: Some(id.into()), source: Some(source.into()), ..Command::default() });
    assert!(replica.decide(600, taken.clone()).is_delivered());
    assert!(replica.fires(1000, 500, 1000));
    assert_eq!(replica.decide(1000, taken).action, Action::Duplicate(Position(1)));
}

#[test]
fn only_a_new_or_changed_timetable_starts_over() {
    let mut replica = Replica::scheduled();
    replica.configure(1500, &expire("* * * * * *", "/other"));
    let decided = replica.decide(1600, trigger(500, 1000));
    assert_eq!(decided.command().unwrap().request.as_ref().unwrap().target, "/other");

    replica.configure(4500, &expire("*/2 * * * * *", "/other"));
    assert!(!replica.fires(6000, 1000, 2000) && !replica.fires(6000, 4500, 4000));
    assert!(replica.fires(6000, 4500, 6000));

    replica.configure(6500, &json!({}));
    assert!(!replica.fires(8000, 6000, 8000));
    replica.configure(8500, &expire("*/2 * * * * *", "/other"));
    assert!(!replica.fires(9000, 6000, 8000) && replica.fires(10_000, 8500, 10_000));
}

#[test]
fn a_trigger_is_void_below_its_level_or_if_it_is_malformed() {
    let as_released = Action::Void("ce_type \"dev.decree.schedule\" is reserved".into());
    let mut old = Replica { decider: decider_at(8), ..Replica::new() };
    assert_eq!(old.decide(1000, trigger(0, 1000)).action, as_released);

    let mut replica = Replica::scheduled();
    let malformed = Command { kind: Some(TYPE_SCHEDULE.into()), payload: "[".into(), ..Command::default() };
    assert!(matches!(replica.decide(600, Body::Command(malformed)).action, Action::Void(_)));
    replica.configure(700, &expire("* * * * * *", "no path"));
    assert!(matches!(replica.decide(1000, trigger(500, 1000)).action, Action::Void(_)));
}
