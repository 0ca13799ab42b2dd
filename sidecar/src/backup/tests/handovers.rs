//! Tests of exports and imports of a class that has changed its revision.

use decree_wire::position::Position;

use super::engine::{BEFORE_STORED, Engine, at};
use crate::backup::export::request::Point;
use crate::backup::format::verify::verify;
use crate::protocol::note::{self, HandoverNote};

impl Engine {
    /// Revision `v1` is active from position 1. Commands are at 2, 3 and 5, and a handover to `v2` begins at 4.
    async fn handing_over(voters: usize) -> Self {
        let mut engine = Self::new("a").await;
        engine.note(HandoverNote::Claim { revision: "v1".into() }).await;
        engine.command().await;
        engine.command().await;
        let request =
            note::Request { revision: Some("v2".into()), generation: 1, voters, ..note::Request::default() };
        engine.note(HandoverNote::Begin { after: Position(1), request }).await;
        engine.command().await;
        engine
    }

    /// Continues [`Self::handing_over`] up to the activation at position 8. Also returns the name of the origin.
    async fn handed_over(stop: u64) -> (Self, String) {
        let mut engine = Self::handing_over(1).await;
        let begin = Position(4);
        let position = Position(stop);
        engine.note(HandoverNote::Stopped { begin, position, vote: String::new() }).await;
        let name = engine.snapshot(position).await;
        engine.note(HandoverNote::Saved { begin }).await;
        engine.note(HandoverNote::Activate { begin, origin: Some(position), address: None }).await;
        (engine, name)
    }

    /// An export's revisions as `RANGES, then ACTIVE`, and the handover that it crosses.
    async fn exported(&self, since: Option<Point>, until: Option<Point>) -> String {
        let file = self.export(since, until).await.unwrap();
        let revisions = verify(&file[..]).unwrap().revisions.remove(self.class).unwrap();
        let mut parts: Vec<_> = revisions
            .applied
            .iter()
            .map(|range| format!("{} {}-{}", range.revision, range.first, range.last))
            .collect();
        parts.extend(revisions.active.map(|revision| format!("then {revision}")));
        parts.extend(revisions.crossed_handover.map(|position| format!("crosses {position}")));
        parts.join(", ")
    }
}

#[tokio::test]
async fn commands_that_waited_for_a_handover_are_restored_from_its_snapshot() {
    let (engine, _) = Engine::handed_over(4).await;
    assert_eq!(engine.exported(None, at(3)).await, "v1 1-3, then v1");
    assert_eq!(engine.exported(None, at(4)).await, "then v1");
    assert_eq!(engine.exported(None, at(5)).await, "v2 5-5, then v2");
    assert_eq!(engine.exported(None, Some(Point::Time(BEFORE_STORED))).await, "v2 5-8, then v2");
    assert_eq!(engine.exported(at(0), at(5)).await, "v1 1-4, v2 5-5, then v2, crosses 4");
}

#[tokio::test]
async fn the_command_at_which_a_class_was_blocked_belongs_to_the_new_revision() {
    let (engine, _) = Engine::handed_over(2).await;
    assert_eq!(engine.exported(None, at(3)).await, "v2 3-3, then v2");
    assert_eq!(engine.exported(at(0), at(3)).await, "v1 1-2, v2 3-3, then v2, crosses 2");
}

#[tokio::test]
async fn waiting_commands_have_no_revision_until_the_handover_ends() {
    let mut engine = Engine::handing_over(1).await;
    assert_eq!(engine.exported(None, None).await, "v1 1-4, then v1");
    engine.note(HandoverNote::Abort { begin: Position(4), why: String::new() }).await;
    assert_eq!(engine.exported(None, at(5)).await, "v1 1-5, then v1");
}

#[tokio::test]
async fn a_restore_may_repeat_the_replay_with_which_a_revision_became_active() {
    let mut engine = Engine::handing_over(0).await;
    engine.snapshot(Position(2)).await;
    engine
        .note(HandoverNote::Activate { begin: Position(4), origin: Some(Position(2)), address: None })
        .await;
    assert_eq!(engine.exported(None, None).await, "v1 3-4, v2 5-6, then v2");
}

#[tokio::test]
async fn a_restore_never_falls_back_across_a_handover_even_after_they_are_turned_off() {
    let (mut engine, origin) = Engine::handed_over(4).await;
    engine.snapshot(Position(2)).await;
    engine.snapshots.store().unwrap().delete(&origin).await.unwrap();
    engine.set_handover(false).await;
    for until in [at(5), None] {
        let error = engine.export(None, until).await.unwrap_err().to_string();
        assert!(error.contains("the snapshot of its handover at position 4"), "{error}");
    }
    assert_eq!(engine.exported(None, at(4)).await, "v1 3-4, then v1");
    assert_eq!(engine.exported(at(2), None).await, "v1 3-4, v2 5-8, crosses 4");
}

#[tokio::test]
async fn an_import_across_a_handover_must_be_accepted() {
    let file = Engine::handed_over(4).await.0.export(at(0), None).await.unwrap();
    for (class, accepted) in [("a", None), ("renamed", None), ("a", Some(3))] {
        let error = Engine::new(class).await.import(&file, accepted).await.unwrap_err().to_string();
        assert!(error.contains("crosses a handover of class a at position 4"), "{error}");
    }
    let mut new = Engine::new("a").await;
    new.import(&file, Some(8)).await.unwrap();
    assert_eq!(new.exported(None, None).await, "v1 1-4, v2 5-8");
}

#[tokio::test]
async fn an_imported_engine_with_a_renamed_class_exports_both_engines_revisions() {
    let (old, _) = Engine::handed_over(4).await;
    for (until, imported) in [(3, "v1 1-3"), (5, "v2 5-5"), (8, "v2 5-8")] {
        let mut new = Engine::new("renamed").await;
        new.import(&old.export(None, at(until)).await.unwrap(), None).await.unwrap();
        let claim = new.note(HandoverNote::Claim { revision: "own".into() }).await;
        assert_eq!(new.exported(None, None).await, format!("{imported}, own {claim}-{claim}, then own"));
    }
}

#[tokio::test]
async fn the_entry_at_a_handover_keeps_its_fingerprint_beside_an_earlier_snapshot_of_another_class() {
    let (mut old, _) = Engine::handed_over(4).await;
    old.class = "b";
    old.settings.classes.insert("b".into(), Default::default());
    old.snapshot(Position(2)).await;
    let mut new = Engine::new("a").await;
    new.import(&old.export(None, at(4)).await.unwrap(), None).await.unwrap();
    assert_eq!(new.read(Position(4)).await.mark, old.read(Position(4)).await.mark);
}
