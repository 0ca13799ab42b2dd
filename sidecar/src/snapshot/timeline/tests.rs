//! Tests of the snapshots that a position needs, and a class that stores them.

use decree_wire::resync::Resync;
use serde_json::json;

use super::*;
use crate::protocol::note::Request;
use crate::protocol::revisions::StoredRevisions;
use crate::snapshot::manifest::tests::{lineage, manifest};
use crate::snapshot::retention::Retention;

/// The snapshots of class `a`. Each one's time equals its position.
#[derive(Default)]
pub(crate) struct Class {
    revisions: Revisions,
    pub(crate) snapshots: Vec<Manifest>,
}

impl Class {
    pub(crate) fn snapshot(self, position: u64) -> Self {
        self.store(position, None)
    }

    /// Begins a resync and stores its snapshot. Release 0.4.0 did not store it as an origin.
    pub(crate) fn resync(self, position: u64, stores_origin: bool) -> Self {
        let request = Request { resync: Some(Resync::default()), stores_origin, ..Request::default() };
        self.begin(position, position, &request).store(position, stores_origin.then_some(position))
    }

    /// Begins a handover, and stores the snapshots of both revisions.
    fn handover(self, position: u64) -> Self {
        let request = Request { stores_origin: true, ..Request::default() };
        self.begin(position, position, &request).snapshot(position).store(position, Some(position))
    }

    pub(crate) fn first_start(mut self, position: u64) -> Self {
        self.revisions.awaited_origin = Some(Position(position));
        let request = Request { stores_origin: true, ..Request::default() };
        self.begin(position + 1, position, &request).store(position, Some(position + 1)).activate()
    }

    pub(crate) fn activate(mut self) -> Self {
        let revisions = &mut self.revisions;
        let open = revisions.open.take().unwrap();
        revisions.began = Some(open.begin);
        revisions.changed = open.begin.next();
        revisions.active.first = open.last_position().next();
        revisions.active.origin = Some(open.last_position());
        revisions.has_own_origin = open.request.stores_origin;
        revisions.awaited_origin = None;
        self
    }

    pub(crate) fn abort(mut self) -> Self {
        self.revisions.changed = self.revisions.open.take().unwrap().begin.next();
        self
    }

    fn begin(mut self, begin: u64, stop: u64, request: &Request) -> Self {
        let phase = json!({"loading": stop});
        let open =
            json!({"begin": begin, "time": 0, "agent": "", "request": request, "phase": phase, "votes": []});
        self.revisions.open = serde_json::from_value(open).unwrap();
        self.revisions.changed = Position(begin);
        self
    }

    fn store(mut self, position: u64, origin_of: Option<u64>) -> Self {
        let mut stored = Manifest { time: position.cast_signed(), ..manifest("a", position) };
        stored.id.origin_of = origin_of.map(Position);
        let enabled = StoredRevisions::enabled_at(stored.id.log.clone(), Position(0));
        stored.revisions = Some(Box::new(StoredRevisions { revisions: self.revisions.clone(), ..enabled }));
        self.snapshots.push(stored);
        self
    }

    fn timeline(&self) -> Timeline<'_> {
        Timeline::new(&self.snapshots, &lineage())
    }

    /// The positions of the starts, with `0` for the log's start and `*` after a revision's own origin.
    fn starts(&self, position: u64) -> String {
        let Starts { snapshots, origin } = self.timeline().starts(Position(position));
        let names = snapshots.into_iter().map(name);
        origin.is_none().then(|| "0".to_owned()).into_iter().chain(names).collect::<Vec<_>>().join(" ")
    }
}

fn name(manifest: &Manifest) -> String {
    format!("{}{}", manifest.id.position, if manifest.id.origin_of.is_some() { "*" } else { "" })
}

#[test]
fn a_position_needs_the_origin_of_its_activation_or_a_later_snapshot() {
    let class = Class::default().first_start(10).snapshot(20).handover(30).activate().snapshot(40);
    let starts = [9, 10, 29, 30, 31, 40].map(|position| class.starts(position));
    assert_eq!(starts, ["0", "10*", "10* 20", "10* 20 30", "30*", "30* 40"]);
}

#[test]
fn a_resyncs_snapshot_counts_only_after_its_activation() {
    for (stores_origin, origin) in [(false, "20"), (true, "20*")] {
        let open = || Class::default().snapshot(10).resync(20, stores_origin);
        assert_eq!(open().starts(25), "0 10");
        assert_eq!(open().abort().snapshot(30).starts(25), "0 10");
        assert_eq!(open().activate().snapshot(30).starts(25), origin);
    }
}

#[test]
fn an_imported_snapshot_counts_whatever_the_other_engine_was_doing() {
    let mut class = Class::default().first_start(10).resync(20, false);
    class.snapshots.remove(0);
    let imported = &mut class.snapshots[0];
    imported.values.name = imported.id.part_name_by_content("values", &imported.values.sha256);
    assert_eq!(class.starts(25), "0 20");
}

#[test]
fn the_restorable_period_begins_after_the_last_missing_origin() {
    let class = Class::default().first_start(10).snapshot(20).handover(30).activate().snapshot(40);
    let earliest = |has_log_start, missing: &[&str]| match class
        .timeline()
        .earliest(has_log_start, |manifest| !missing.contains(&&*name(manifest)))
    {
        Some(Earliest::LogStart) => "0".to_owned(),
        Some(Earliest::Snapshot(manifest)) => name(manifest),
        None => "never".to_owned(),
    };
    assert_eq!([earliest(true, &["20", "30", "40"]), earliest(false, &[])], ["0", "10*"]);
    assert_eq!([earliest(true, &["10*"]), earliest(true, &["30*"])], ["20", "40"]);
    assert_eq!(earliest(true, &["30*", "40"]), "never");
}

#[test]
fn retention_keeps_the_origins_of_its_period_but_no_aborted_one() {
    let class = Class::default().first_start(10).snapshot(20).resync(30, true).activate();
    let class = class.resync(40, true).abort().resync(50, true).activate().snapshot(60);
    let trusted: Vec<_> = class.snapshots.iter().filter(|manifest| manifest.id.origin_of.is_none()).collect();
    let selected = |period| Retention::from_millis(period).select(&trusted, &class.timeline(), 60);
    assert_eq!(selected(100_000), [10, 20, 30, 50].map(Position));
    assert_eq!(selected(40), [20, 30, 50, 60].map(Position));
}
