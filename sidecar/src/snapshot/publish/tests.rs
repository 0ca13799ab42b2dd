//! Tests of storing snapshots of commands while older ones are retained, pruned or trimmed.

use std::path::PathBuf;

use decree_wire::position::EngineName;
use tempfile::TempDir;

use super::*;
use crate::log::Log;
use crate::log::memory::MemoryLog;
use crate::log::note::{Content, Note};
use crate::snapshot::capture::{CapturedState, Export, RecordVisitor, Visitor};
use crate::snapshot::command::StoredCommand;
use crate::snapshot::part::PartWriter;
use crate::snapshot::retention::Retention;
use crate::snapshot::vote::Vote;

/// A replica without commands. Its window has a row at each position up to `last`.
#[derive(Debug, Default)]
struct Replica {
    last: u64,
    /// The files that another agent deletes during the build.
    pruned: Vec<PathBuf>,
    fails: bool,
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
        self.pruned.iter().for_each(|path| std::fs::remove_file(path).unwrap());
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
        (settings.class, settings.configured.keep) = ("a".into(), 2);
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
            id: SnapshotId { class: "a".into(), log, position: Position(replica.last) },
            vote: Vote(String::new()),
            skips: Default::default(),
            staging: self.snapshots.staging().unwrap().create().unwrap(),
            state: CapturedState::Commands(Vec::new()),
            export: Box::new(replica),
        };
        self.snapshots.publish(Arc::new(capture), Some(Position(log_start))).await
    }

    fn stored(&self) -> Vec<u64> {
        self.snapshots.catalog().unwrap().of("a").map(|manifest| manifest.id.position.0).collect()
    }
}

fn failing(last: u64) -> Replica {
    Replica { last, fails: true, ..Replica::default() }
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
        assert_eq!(agent.publish(Replica { last: 120, pruned, fails }, 0).await, Ok(Published::Lost));
        assert_eq!(agent.stored(), [110]);
    }
}

#[tokio::test]
async fn a_failed_build_is_a_lost_round_only_after_a_later_snapshot_or_a_trim() {
    let (agent, failure) = (Agent::with_snapshots(&[20]).await, Err(Error::failed("unreadable")));
    assert_eq!(agent.publish(failing(30), 0).await, failure);
    assert_eq!(agent.publish(failing(10), 0).await, Ok(Published::Lost));

    let note = Note { agent: "a".into(), class: "a".into(), content: Content::Behind {} };
    agent.log.append(&note.entry()).await.unwrap();
    agent.log.trim(Position(1)).await.unwrap();
    assert_eq!(agent.publish(failing(30), 0).await, Ok(Published::Lost));
    assert_eq!(agent.publish(failing(30), 1).await, failure, "the next round starts after the trim");
}
