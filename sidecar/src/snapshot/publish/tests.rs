//! Tests of storing snapshots of commands while older ones are retained, pruned or trimmed.

use std::io::Write;
use std::path::PathBuf;

use decree_wire::ancestor::Ancestor;
use decree_wire::document::skips::Place;
use decree_wire::position::{EngineName, Incarnation};
use decree_wire::snapshot::{SnapshotEntry, Step};
use tempfile::TempDir;

use super::*;
use crate::log::Log;
use crate::log::memory::MemoryLog;
use crate::protocol::note::{Content, Note};
use crate::protocol::vote::Vote;
use crate::snapshot::capture::{CapturedState, Export, RecordVisitor, Visitor};
use crate::snapshot::catalog::trim_bound;
use crate::snapshot::command::StoredCommand;
use crate::snapshot::manifest::{Lineage, LoggedEvents, archive_part_name};
use crate::snapshot::part::PartWriter;
use crate::snapshot::retention::Retention;
use crate::util::ambient::now_ms;

mod volumes;

/// A replica without commands. Its window has a row at each position up to `last`.
#[derive(Debug, Default)]
struct Replica {
    last: u64,
    /// The files that another agent deletes during the build.
    pruned: Vec<PathBuf>,
    fails: bool,
    events: LoggedEvents,
}

impl Export for Replica {
    fn values(&self, _: &mut PartWriter) -> Result<(), Error> {
        Ok(())
    }

    fn outcomes(&self, _: &mut PartWriter) -> Result<(), Error> {
        Ok(())
    }

    fn has_unemitted_events(&self) -> bool {
        false
    }

    fn logged_events(&self) -> LoggedEvents {
        self.events.clone()
    }

    fn floor(&self) -> Position {
        Position(0)
    }

    fn window(&self, from: Position, visit: RecordVisitor<'_>) -> Result<(), Error> {
        (from.0..=self.last).try_for_each(|position| visit(Position(position), b"row"))
    }

    fn history_start(&self) -> Position {
        Position(0)
    }

    fn commands(&self, _: Option<&[u8]>, _: Visitor<'_, StoredCommand>) -> Result<(), Error> {
        for path in &self.pruned {
            std::fs::remove_file(path).unwrap();
        }
        if self.fails { Err(Error::failed("unreadable")) } else { Ok(()) }
    }
}

struct Agent {
    snapshots: Snapshots,
    log: MemoryLog,
    folder: TempDir,
}

impl Agent {
    /// An agent that keeps two snapshots and retains the first, after it has stored one at each of `positions`.
    async fn with_snapshots(positions: &[u64]) -> Self {
        let agent =
            Self { snapshots: Snapshots::default(), log: MemoryLog::new(), folder: TempDir::new().unwrap() };
        let mut settings = Settings::new(EngineName { namespace: "n".into(), name: "e".into() });
        settings.class = "a".into();
        settings.configured.keep = 2;
        settings.retention = Some(Retention::from_millis(u64::MAX));
        agent.snapshots.locate(agent.folder.path(), None);
        agent.snapshots.attach(Arc::new(agent.log.clone()));
        agent.snapshots.configure(Some(settings));
        for &last in positions {
            assert_eq!(agent.publish(Replica { last, ..Replica::default() }, 0).await, Ok(Published::Stored));
        }
        agent
    }

    async fn publish(&self, replica: Replica, log_start: u64) -> Result<Published, Error> {
        let log = self.log.incarnation().await.unwrap();
        let capture = Capture {
            revisions: None,
            id: SnapshotId::new("a".into(), log, Position(replica.last)),
            vote: Vote(String::new()),
            skips: Default::default(),
            staging: self.snapshots.staging().unwrap().create().unwrap(),
            state: CapturedState::Commands(Vec::new()),
            export: Box::new(replica),
        };
        self.snapshots.publish(Arc::new(capture), Some(Position(log_start))).await
    }

    /// Stores a copied state at position 10, and returns its manifest.
    async fn publish_state(&self, content: &str, origin_of: Option<Position>) -> Manifest {
        let log = self.log.incarnation().await.unwrap();
        let id = SnapshotId { origin_of, ..SnapshotId::new("a".into(), log, Position(10)) };
        let staging = self.snapshots.staging().unwrap().create().unwrap();
        let mut out = PartWriter::create(&staging, id.part_name("state")).unwrap();
        out.write_all(content.as_bytes()).unwrap();
        let capture = Capture {
            revisions: None,
            id: id.clone(),
            vote: Vote(String::new()),
            skips: Default::default(),
            staging,
            state: CapturedState::Copied(AppState::Http {
                part: out.finish().unwrap(),
                content_type: None,
                length: content.len() as u64,
            }),
            export: Box::new(Replica::default()),
        };
        assert_eq!(self.snapshots.publish(Arc::new(capture), None).await, Ok(Published::Stored));
        self.snapshots.catalog().unwrap().of("a").find(|manifest| manifest.id == id).unwrap().clone()
    }

    fn stored(&self) -> Vec<u64> {
        self.snapshots.catalog().unwrap().of("a").map(|manifest| manifest.id.position.0).collect()
    }
}

fn failing(last: u64) -> Replica {
    Replica { last, fails: true, ..Replica::default() }
}

#[tokio::test]
async fn an_origin_shares_the_state_of_its_source_only_if_that_is_unchanged() {
    let agent = Agent::with_snapshots(&[]).await;
    let source = agent.publish_state("old", None).await;
    assert!(!agent.publish_state("migrated", Some(Position(11))).await.shares_a_part_with(&source));
    assert_eq!(agent.publish_state("old", Some(Position(12))).await.state, source.state);
}

#[tokio::test]
async fn a_member_that_copies_an_origin_replaces_a_damaged_shared_state() {
    let agent = Agent::with_snapshots(&[]).await;
    let source = agent.publish_state("old", None).await;
    let origin = agent.publish_state("old", Some(Position(11))).await;
    let peer = agent.snapshots.store().unwrap();
    let folder = TempDir::new().unwrap();
    let engine = agent.snapshots.settings().unwrap().engine;
    let member = Snapshots::temporary(engine, folder.path(), agent.snapshots.staging().unwrap());
    member.attach(Arc::new(agent.log.clone()));
    member.import(&source, &*peer).await.unwrap();
    let state = origin.parts().last().unwrap();
    member.store().unwrap().write(&state.name, "damaged".into()).await.unwrap();

    member.import(&origin, &*peer).await.unwrap();
    assert_eq!(state.verify(&folder.path().join("snapshots").join(&state.name)), Ok(()));
    assert_eq!(member.catalog().unwrap().snapshots, [source, origin]);
}

#[tokio::test]
async fn the_journal_need_not_reach_back_to_a_retained_snapshot() {
    let agent = Agent::with_snapshots(&[10, 20, 30, 40]).await;
    assert_eq!(agent.stored(), [10, 30, 40]);
    assert_eq!(agent.snapshots.history_needed_from(), Some(Position(30)));
}

#[tokio::test]
async fn a_round_is_lost_if_its_base_is_pruned_whether_or_not_the_build_notices() {
    for fails in [true, false] {
        let agent = Agent::with_snapshots(&[100, 110]).await;
        let base = agent.snapshots.catalog().unwrap().snapshots[0].clone();
        let names = base.parts().map(|part| part.name.clone()).chain([base.name()]);
        let pruned = names.map(|name| agent.folder.path().join("snapshots").join(name)).collect();
        assert_eq!(
            agent.publish(Replica { last: 120, pruned, fails, ..Replica::default() }, 0).await,
            Ok(Published::Lost)
        );
        assert_eq!(agent.stored(), [110]);
    }
}

#[tokio::test]
async fn a_listing_from_before_another_agents_prune_has_no_garbage() {
    let agent = Agent::with_snapshots(&[10, 100, 110]).await;
    let Catalog { lineage, files, .. } = Catalog::clone(&agent.snapshots.catalog().unwrap());
    agent.publish(Replica { last: 120, ..Replica::default() }, 0).await.unwrap();
    assert_eq!(agent.stored(), [10, 110, 120]);

    let store = agent.snapshots.store().unwrap();
    let outdated = Catalog::from_listing(&*store, lineage, files, Default::default()).await.unwrap();
    assert_eq!(outdated.garbage("a", 2, &[], false), Vec::<String>::new());
}

#[tokio::test]
async fn a_failed_build_is_a_lost_round_only_after_a_later_snapshot_or_a_trim() {
    let agent = Agent::with_snapshots(&[20]).await;
    let failure = Err(Error::failed("unreadable"));
    assert_eq!(agent.publish(failing(30), 0).await, failure);
    assert_eq!(agent.publish(failing(10), 0).await, Ok(Published::Lost));

    let note = Note { agent: "a".into(), class: "a".into(), content: Content::Behind {} };
    agent.log.append(&note.entry()).await.unwrap();
    agent.log.trim(Position(1)).await.unwrap();
    assert_eq!(agent.publish(failing(30), 0).await, Ok(Published::Lost));
    assert_eq!(agent.publish(failing(30), 1).await, failure, "the next round starts after the trim");
}

#[tokio::test]
async fn history_is_pruned_only_once_the_log_has_reached_the_time_of_the_newer_snapshots() {
    let agent = Agent::with_snapshots(&[10]).await;
    let snapshots = &agent.snapshots;
    let retention = Some(Retention::from_millis(0));
    snapshots.configure(snapshots.settings().map(|settings| Settings { retention, ..settings }));
    let entry = SnapshotEntry { class: "a".into(), agent: "other".into(), step: Step::Purged };
    let first_time = snapshots.catalog().unwrap().snapshots[0].time;
    let oldest = || snapshots.catalog().unwrap().snapshots[0].id.position;

    // The local clock is eight hours ahead of the log.
    snapshots.observe(Position(11), first_time - 8 * 3_600_000, &entry, true);
    for last in [20, 30] {
        agent.publish(Replica { last, ..Replica::default() }, 0).await.unwrap();
    }
    assert_eq!(oldest(), Position(10));
    snapshots.observe(Position(31), now_ms(), &entry, true);
    agent.publish(Replica { last: 40, ..Replica::default() }, 0).await.unwrap();
    assert_eq!(oldest(), Position(30));
}

#[tokio::test]
async fn unsent_events_bound_every_trim_and_do_not_hide_the_oldest_snapshot() {
    let agent = Agent::with_snapshots(&[]).await;
    let unsent_from = Some(Position(4));
    for last in [10, 20] {
        let events = LoggedEvents { unsent_from, ..LoggedEvents::default() };
        agent.publish(Replica { last, events, ..Replica::default() }, 0).await.unwrap();
    }
    let snapshots = &agent.snapshots;
    let classes = ["a".to_owned()];
    let catalog = snapshots.catalog().unwrap();
    assert_eq!([1, 2].map(|copies| trim_bound(&classes, catalog.snapshots.iter(), copies)), [unsent_from; 2]);
    assert_eq!(Retention::from_millis(0).bound(&classes, &catalog.trusted(), i64::MAX), Position(4));

    snapshots.set_log_start(Position(1));
    let reported = || (snapshots.newest().unwrap().trim_before, snapshots.oldest_after_backlog());
    assert_eq!(reported(), (unsent_from, Some(Position(10))));
    snapshots.configure(Some(Settings { stores_log: true, ..snapshots.settings().unwrap() }));
    snapshots.refresh().await.unwrap();
    assert_eq!(reported(), (Some(Position(10)), None));
}

#[tokio::test]
async fn a_recovery_that_loses_a_snapshots_events_falls_back_to_the_one_before() {
    let agent = Agent::with_snapshots(&[10]).await;
    let log = agent.log.incarnation().await.unwrap();
    let events = LoggedEvents {
        pending: None,
        unsent_from: None,
        appended_by: Some(Place { log: log.clone(), position: Position(25) }),
    };
    agent.publish(Replica { last: 20, events, ..Replica::default() }, 0).await.unwrap();
    for (end, usable) in [(Position(24), 10), (Position(25), 20)] {
        let mut archived = Catalog::clone(&agent.snapshots.catalog().unwrap());
        archived.files.insert(archive_part_name(&log, end), 1);
        assert_eq!(archived.garbage("a", 1, &[], false).is_empty(), usable == 10);

        let ancestors = vec![Ancestor { incarnation: log.clone(), base: Position(0), fork: Some(end) }];
        let lineage = Lineage { incarnation: Incarnation("next".into()), ancestors };
        let recovered = Catalog::load(&*agent.snapshots.store().unwrap(), lineage).await.unwrap();
        assert_eq!(recovered.trusted().last().unwrap().id.position, Position(usable));
    }
}
