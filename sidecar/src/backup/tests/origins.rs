//! Tests of exports that need the snapshot of a shared first start, a migration or a resync.

use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::resync::Resync;
use decree_wire::settings::ClassExtensions;

use super::engine::{Engine, at};
use crate::backup::export::request::Point;
use crate::backup::format::frame::FrameReader;
use crate::backup::format::verify::{inspect, read_header, verify};
use crate::log::NewEntry;
use crate::protocol::note::{HandoverNote, Request};
use crate::protocol::subscriptions::fixtures::event_record;
use crate::snapshot::manifest::Manifest;

impl Engine {
    /// Appends settings that add or change `class`.
    async fn configure(&mut self, class: &str, change: impl FnOnce(&mut ClassExtensions)) {
        change(&mut self.settings.classes.entry(class.into()).or_default().extensions);
        self.append(&NewEntry::Control(Control::Settings(self.settings.clone()))).await;
    }

    /// The settings are at position 0, the first start's notes at 1 and 2, and a command at 3. Returns the origin's name.
    async fn share_first_start(&mut self) -> String {
        self.configure("a", |class| class.awaits_origin = true).await;
        let begin = self.begin(Request { stores_origin: true, ..Request::default() }).await;
        let origin = self.store_snapshot(Position(0), Some(begin)).await;
        self.note(HandoverNote::Activate { begin, origin: Some(Position(0)), address: None }).await;
        self.command().await;
        origin
    }

    async fn begin(&mut self, request: Request) -> Position {
        self.note(HandoverNote::Begin { after: self.revisions.changed, request }).await
    }

    /// Appends `Begin`, a command that waits, and `Stopped`.
    async fn pause(&mut self, request: Request) -> Position {
        let begin = self.begin(Request { voters: 1, ..request }).await;
        self.command().await;
        self.note(HandoverNote::Stopped { begin, position: begin, vote: String::new() }).await;
        begin
    }

    /// Pauses for a resync, and stores its snapshot. Release 0.4.0 did not store it as an origin.
    async fn save_resync(&mut self, stores_origin: bool) -> Position {
        let resync =
            Resync { pod: "pod".into(), activation: self.revisions.active.number, ..Resync::default() };
        let begin = self.pause(Request { resync: Some(resync), stores_origin, ..Request::default() }).await;
        self.store_snapshot(begin, stores_origin.then_some(begin)).await;
        begin
    }

    /// Stores the snapshots of both revisions. Returns the origin's name.
    async fn migrate(&mut self, begin: Position) -> String {
        self.snapshot(begin).await;
        self.note(HandoverNote::Saved { begin }).await;
        self.store_snapshot(begin, Some(begin)).await
    }

    async fn activate(&mut self, begin: Position) {
        self.note(HandoverNote::Activate { begin, origin: Some(begin), address: None }).await;
    }

    /// The snapshots of an export, and what it crosses.
    async fn base(&self, since: Option<Point>, until: Option<Point>) -> String {
        let file = self.export(since, until).await.unwrap();
        let header = read_header(&mut FrameReader::open(&file[..]).unwrap()).unwrap().0;
        let crossed = verify(&file[..]).unwrap().revisions.into_values().flat_map(|class| class.crossed);
        let crossed = crossed.map(|crossing| format!("crosses {} {}", crossing.change, crossing.position));
        header.snapshots().iter().map(describe).chain(crossed).collect::<Vec<_>>().join(", ")
    }
}

fn describe(manifest: &Manifest) -> String {
    let kind = match manifest.id.origin_of {
        Some(_) => "origin",
        None if manifest.is_start() => "empty",
        None => "snapshot",
    };
    format!("{} {kind} {}", manifest.id.class, manifest.id.position)
}

fn release() -> Request {
    Request { revision: Some("v2".into()), generation: 1, stores_origin: true, ..Request::default() }
}

const EARLIEST: Option<Point> = Some(Point::Time(i64::MIN));

#[tokio::test]
async fn a_backtest_starts_at_the_shared_first_state_or_else_at_the_oldest_snapshot() {
    let mut engine = Engine::with_empty_log("a");
    let origin = engine.share_first_start().await;
    engine.snapshot(Position(3)).await;
    for (since, until) in [(EARLIEST, None), (at(0), None), (None, at(0)), (None, at(1))] {
        assert_eq!(engine.base(since, until).await, "a origin 0", "{since:?} to {until:?}");
    }
    engine.snapshots.store().unwrap().delete(&origin).await.unwrap();
    assert_eq!(engine.base(EARLIEST, None).await, "a snapshot 3");
    assert_eq!(engine.base(EARLIEST, at(2)).await, "crosses shared first start 0");
    let error = engine.export(None, at(1)).await.unwrap_err().to_string();
    assert!(error.contains("its shared first start at position 0"), "{error}");
}

#[tokio::test]
async fn a_backtest_from_the_shared_first_state_serves_classes_that_were_added_later() {
    let mut engine = Engine::with_empty_log("a");
    engine.share_first_start().await;
    engine.configure("b", |_| {}).await;
    engine.configure("c", |class| class.starts_now = true).await;
    assert_eq!(engine.base(EARLIEST, None).await, "a origin 0, b empty 0, c empty 5");
    assert_eq!(engine.base(EARLIEST, at(3)).await, "a origin 0");
}

#[tokio::test]
async fn an_empty_snapshot_does_not_stand_in_for_a_lost_first_state() {
    let mut engine = Engine::with_empty_log("a");
    engine.settings.classes.insert("b".into(), Default::default());
    let origin = engine.share_first_start().await;
    engine.snapshots.store().unwrap().delete(&origin).await.unwrap();
    engine.class = "b";
    engine.revisions = Default::default();
    let begin = engine.save_resync(true).await;
    engine.activate(begin).await;
    let error = engine.export(None, None).await.unwrap_err().to_string();
    assert!(error.contains("class a needs the snapshot of its shared first start"), "{error}");
}

#[tokio::test]
async fn a_restore_into_a_pause_starts_from_the_origin_unless_the_handover_was_aborted() {
    let mut engine = Engine::new("a").await;
    let aborted = engine.pause(release()).await;
    engine.migrate(aborted).await;
    assert_eq!(engine.base(None, None).await, "a snapshot 1");
    engine.note(HandoverNote::Abort { begin: aborted, why: String::new() }).await;
    let begin = engine.pause(release()).await;
    let origin = engine.migrate(begin).await;
    engine.activate(begin).await;
    for (until, expected) in [(2, "a snapshot 1"), (6, "a snapshot 6"), (7, "a origin 6"), (10, "a origin 6")]
    {
        assert_eq!(engine.base(None, at(until)).await, expected, "until {until}");
    }

    engine.snapshots.store().unwrap().delete(&origin).await.unwrap();
    let error = engine.export(None, at(7)).await.unwrap_err().to_string();
    assert!(error.contains("its handover at position 6"), "{error}");
    assert_eq!(engine.base(at(6), None).await, "a snapshot 6, crosses handover 6");
}

#[tokio::test]
async fn a_restore_into_a_pause_has_the_origins_events_but_no_later_command() {
    let mut engine = Engine::new("a").await;
    engine.configure("a", |class| _ = class.subscriptions.insert("pay".into(), Default::default())).await;
    engine.command().await;
    let begin = engine.pause(release()).await;
    engine.command().await;
    let event = engine.append(&event_record("pay", Position(1), 0, Position(2))).await;
    engine.migrate(begin).await;
    engine.activate(begin).await;

    let waiting = begin.next();
    let file = engine.export(None, at(waiting.0)).await.unwrap();
    let mut records = Vec::new();
    let summary = inspect(&file[..], |entry| {
        records.extend(matches!(entry.body, Body::Command(_)).then_some(entry.position));
    });
    assert_eq!((records, summary.unwrap().last), (vec![waiting, event], event));

    let mut new = Engine::new("a").await;
    new.import(&file, None).await.unwrap();
    let ledger = new.follow(new.stored_values().await.subscriptions, event.0..event.next().0).await;
    assert_eq!(ledger.get("pay").unwrap().backlog(), 1);
}

#[tokio::test]
async fn every_point_after_a_resync_is_restorable_although_another_class_has_no_snapshot() {
    for (stores_origin, expected) in [(false, "a snapshot 2, b empty 0"), (true, "a origin 2, b empty 0")] {
        let two_classes = async || {
            let mut engine = Engine::with_empty_log("a");
            engine.settings.classes.insert("b".into(), Default::default());
            engine.set_handover(false).await;
            engine
        };
        let mut engine = two_classes().await;
        engine.command().await;
        let begin = engine.save_resync(stores_origin).await;
        engine.activate(begin).await;
        assert_eq!(engine.base(None, at(2)).await, "");
        for until in [at(3), at(4), None] {
            assert_eq!(engine.base(None, until).await, expected, "{until:?}");
        }
        assert_eq!(engine.base(at(2), None).await, expected);
        assert_eq!(engine.base(EARLIEST, at(3)).await, "crosses resync 2");

        let mut new = two_classes().await;
        new.import(&engine.export(None, at(3)).await.unwrap(), None).await.unwrap();
        assert_eq!(new.base(None, at(3)).await, "a snapshot 2, b empty 0");
    }
}

#[tokio::test]
async fn no_export_starts_from_the_snapshot_of_an_open_or_aborted_resync() {
    for stores_origin in [false, true] {
        let mut engine = Engine::new("a").await;
        engine.snapshot(Position(0)).await;
        let begin = engine.save_resync(stores_origin).await;
        assert_eq!(engine.base(None, None).await, "a snapshot 0");
        engine.note(HandoverNote::Abort { begin, why: String::new() }).await;
        assert_eq!([engine.base(None, None).await, engine.base(at(2), None).await], ["a snapshot 0"; 2]);
    }
}

#[tokio::test]
async fn a_class_that_was_added_after_a_resync_is_restored_from_the_logs_start() {
    let mut engine = Engine::new("a").await;
    let begin = engine.save_resync(true).await;
    engine.activate(begin).await;
    engine.configure("b", |_| {}).await;
    engine.command().await;
    engine.snapshot(Position(6)).await;
    assert_eq!(engine.base(None, at(5)).await, "a origin 1, b empty 0");
}

#[tokio::test]
async fn a_class_that_was_added_after_the_newest_snapshot_is_restored_from_the_logs_start() {
    let mut engine = Engine::new("a").await;
    engine.command().await;
    engine.snapshot(Position(1)).await;
    engine.command().await;
    engine.configure("b", |_| {}).await;
    assert_eq!(engine.base(None, at(2)).await, "a snapshot 1");
    assert_eq!(engine.base(None, None).await, "");

    let mut engine = Engine::new("a").await;
    let begin = engine.save_resync(true).await;
    engine.activate(begin).await;
    engine.configure("b", |_| {}).await;
    assert_eq!(engine.base(None, None).await, "a origin 1, b empty 0");
}
