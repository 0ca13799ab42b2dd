//! Tests of exports and imports of an engine with unsent events.

use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::position::Position;

use super::engine::{BEFORE_STORED, Engine, at};
use crate::backup::export::request::Point;
use crate::backup::format::verify::{inspect, verify};
use crate::backup::seed::seed_from_requests;
use crate::inspect::list_events;
use crate::log::NewEntry;
use crate::protocol::subscriptions::fixtures::event_record;
use crate::protocol::subscriptions::ledger::Ledger;
use crate::protocol::subscriptions::record::{ControlStep, Reason, Record, Refused, Step};

async fn subscribed(class: &'static str) -> Engine {
    let mut engine = Engine::with_empty_log(class);
    let class = engine.settings.classes.entry(class.into()).or_default();
    class.extensions.subscriptions.insert("pay".into(), Default::default());
    let entry = NewEntry::Control(Control::Settings(engine.settings.clone()));
    engine.append(&entry).await;
    engine
}

/// Commands are at 1 and 3, their unsent events at 2 and 4, and a snapshot at 3.
async fn with_backlog() -> Engine {
    let mut engine = subscribed("a").await;
    for (sequence, from) in [(0, Position(0)), (1, Position(2))] {
        engine.command().await;
        engine.append(&event_record("pay", from, sequence, from.next())).await;
    }
    engine.snapshot(Position(3)).await;
    engine
}

#[tokio::test]
async fn a_backlog_from_before_the_snapshot_survives_two_migrations_and_a_renamed_class() {
    let mut old = with_backlog().await;
    let record = old.read(Position(2)).await.entry;
    old.log.trim(Position(2)).await.unwrap();
    for class in ["a", "renamed"] {
        let file = old.export(None, None).await.unwrap();
        let mut positions = Vec::new();
        let summary = inspect(&file[..], |entry| positions.push(entry.position.0)).unwrap();
        assert!(positions.starts_with(&[2, 4]), "{positions:?}");
        assert_eq!(summary.commands, 0);

        let mut new = subscribed(class).await;
        new.import(&file, None).await.unwrap();
        let mut ledger = new.follow(new.stored_values().await.subscriptions, 4..5).await;
        ledger.observe(&new.read(summary.first_position).await.entry);
        let pay = ledger.get("pay").unwrap();
        assert_eq!((pay.backlog(), pay.unsent_from, pay.cursor.cause), (2, Some(Position(2)), Position(4)));
        assert_eq!(new.read(Position(2)).await.entry, record);
        old = new;
    }
}

/// An event is at 2, its refusal at 3, and a snapshot at 3.
async fn with_refusal(is_tentative: bool) -> Engine {
    let mut engine = subscribed("a").await;
    engine.command().await;
    let cause = Position(1);
    let entry = engine.append(&event_record("pay", Position(0), 0, cause)).await;
    let event = Refused { number: 1, entry, cause, reason: Reason::Status(422), details: None };
    let step = Step::Control(ControlStep::Refuse { event, is_tentative });
    engine.append(&Record { subscription: "pay".into(), agent: "pod".into(), step }.entry()).await;
    engine.snapshot(Position(3)).await;
    engine
}

#[tokio::test]
async fn an_export_keeps_a_tentatively_refused_event_and_counts_one_that_it_omits() {
    for (is_tentative, omitted) in [(true, None), (false, Some(1))] {
        let file = with_refusal(is_tentative).await.export(None, None).await.unwrap();
        assert_eq!(verify(&file[..]).unwrap().omitted_refusals.map(usize::from), omitted);

        let mut new = subscribed("a").await;
        new.import(&file, None).await.unwrap();
        let ledger = new.stored_values().await.subscriptions;
        let list = list_events(&*new.log, "pay", ledger.get("pay").unwrap(), None).await.unwrap();
        assert_eq!(list.refused[0].can_resend, is_tentative);
        assert_eq!(new.log.read(Position(2)).await.is_ok(), is_tentative);
    }
}

#[tokio::test]
async fn a_refused_event_that_is_exported_or_already_trimmed_does_not_count_as_omitted() {
    let engine = with_refusal(false).await;
    let whole = engine.export(at(1), None).await.unwrap();
    engine.log.trim(Position(3)).await.unwrap();
    for file in [whole, engine.export(None, None).await.unwrap()] {
        assert_eq!(verify(&file[..]).unwrap().omitted_refusals, None);
    }
}

#[tokio::test]
async fn a_restore_replays_the_commands_whose_events_lie_after_its_end() {
    let engine = with_backlog().await;
    for (until, expected) in [(at(3), (0, 2)), (at(4), (1, 0)), (Some(Point::Time(BEFORE_STORED)), (1, 0))] {
        let summary = verify(&engine.export(None, until).await.unwrap()[..]).unwrap();
        assert_eq!((summary.snapshots.len(), summary.commands), expected, "{until:?}");
    }
    engine.log.trim(Position(2)).await.unwrap();
    let error = engine.export(None, at(3)).await.unwrap_err().to_string();
    assert!(error.contains("can be exported is position 4"), "{error}");
}

#[tokio::test]
async fn subscriptions_start_after_the_requests_of_a_seed() {
    let mut engine = subscribed("a").await;
    let mut file = Vec::new();
    seed_from_requests(1, std::iter::once(Ok(Command::default())), &mut file).unwrap();
    engine.import(&file, None).await.unwrap();
    let first = verify(&file[..]).unwrap().first_position;
    let seeded = engine.follow(Ledger::default(), 0..2).await;
    assert_eq!(engine.follow(seeded, first.0..first.next().0).await.get("pay").unwrap().cursor.cause, first);
}
