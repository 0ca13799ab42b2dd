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
use crate::protocol::erasure::Erasure;
use crate::protocol::subscriptions::fixtures::event_record;
use crate::protocol::subscriptions::ledger::Ledger;
use crate::protocol::subscriptions::record::{ControlStep, Reason, Record, Refused, Sent, Step};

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

/// Events are at 2, 5 and 8. The endpoint has refused the first and the last, and a snapshot is at 9.
async fn with_refusals(is_last_tentative: bool) -> Engine {
    let mut engine = subscribed("a").await;
    let mut from = Position(0);
    for number in 1..=3 {
        engine.command().await;
        let cause = Position(3 * number - 2);
        let entry = engine.append(&event_record("pay", from, number - 1, cause)).await;
        from = cause.next();
        let event = Refused { number, entry, cause, reason: Reason::Status(422), details: None };
        let step = match number {
            2 => Step::Sent(Sent { count: number, entry, refusal: None }),
            _ => Step::Control(ControlStep::Refuse { event, is_tentative: number == 3 && is_last_tentative }),
        };
        engine.append(&Record { subscription: "pay".into(), agent: "pod".into(), step }.entry()).await;
    }
    engine.snapshot(Position(9)).await;
    engine
}

/// The positions of the export's events, and the numbers of the events that a new engine can resend.
async fn migrate(old: &Engine) -> (Engine, Vec<u64>, Vec<u64>) {
    let file = old.export(None, None).await.unwrap();
    let mut positions = Vec::new();
    inspect(&file[..], |entry| positions.push(entry.position.0)).unwrap();
    positions.retain(|position| [2, 5, 8].contains(position));

    let mut new = subscribed("a").await;
    new.import(&file, None).await.unwrap();
    for position in positions.iter().copied().map(Position) {
        assert_eq!(new.read(position).await.entry, old.read(position).await.entry);
    }
    let ledger = new.stored_values().await.subscriptions;
    let list = list_events(&*new.log, "pay", ledger.get("pay").unwrap(), None).await.unwrap();
    assert_eq!(list.refused.len(), 2);
    let numbers = list.refused.iter().rev().filter(|event| event.can_resend).map(|event| event.number);
    (new, positions, numbers.collect())
}

#[tokio::test]
async fn refused_events_from_before_the_snapshot_survive_two_migrations_without_the_sent_ones() {
    for is_tentative in [true, false] {
        let mut engine = with_refusals(is_tentative).await;
        for _ in 0..2 {
            let (new, positions, numbers) = migrate(&engine).await;
            assert_eq!((positions, numbers), (vec![2, 8], vec![1, 3]), "tentative: {is_tentative}");
            engine = new;
        }
    }
}

#[tokio::test]
async fn an_export_leaves_out_only_the_refused_events_that_are_trimmed() {
    let engine = with_refusals(false).await;
    engine.log.trim(Position(3)).await.unwrap();
    let (_, positions, numbers) = migrate(&engine).await;
    assert_eq!((positions, numbers), (vec![8], vec![3]));
}

#[tokio::test]
async fn an_export_leaves_out_a_refused_event_that_an_unfinished_erasure_covers() {
    let mut engine = with_refusals(false).await;
    engine.erasure = Some(Erasure { position: Position(4), before: Position(4), time: 0, forced: None });
    engine.command().await;
    engine.snapshot(Position(10)).await;
    let (_, positions, numbers) = migrate(&engine).await;
    assert_eq!((positions, numbers), (vec![8], vec![3]));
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
