//! Reads the settings and snapshot entries for a dedicated voter, which has no replica to do that.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::control::Control;
use decree_wire::entry::{Body, Entry};
use decree_wire::position::Position;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::Snapshots;
use crate::log::follower::Follower;
use crate::log::{self, Log};

/// Pause after reaching the log's end, so that the reader is not woken for every entry.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const READ_WAIT: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Follows the log's control entries. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct ControlReader(Arc<Mutex<Progress>>);

#[derive(Debug, Default)]
struct Progress {
    /// The first position that has not been read.
    next: Position,
    /// The classes with `startAt: Now` in the last settings.
    added_classes: Vec<String>,
}

impl ControlReader {
    /// Tells `snapshots` about every snapshot in the log. Runs until dropped.
    pub(crate) async fn run(&self, log: &dyn Log, snapshots: &Snapshots) {
        loop {
            let Err(error) = self.follow(log, snapshots).await;
            tracing::debug!(%error, "cannot read the log's control entries");
            sleep(RETRY_DELAY).await;
        }
    }

    async fn follow(
        &self,
        log: &dyn Log,
        snapshots: &Snapshots,
    ) -> Result<std::convert::Infallible, log::Error> {
        // A member that has fallen behind continues at the start of the leader's log.
        let earliest = log.earliest().await?;
        let mut follower = Follower::new(self.0.lock().next.max(earliest));
        loop {
            let batch = follower.next(log, READ_WAIT).await?;
            for stored in &batch.entries {
                self.observe(&stored.entry, snapshots);
            }
            self.0.lock().next = batch.next;
            if batch.end.is_none_or(|end| batch.next >= end) {
                sleep(POLL_INTERVAL).await;
            } else {
                tokio::task::yield_now().await;
            }
        }
    }

    fn observe(&self, entry: &Entry, snapshots: &Snapshots) {
        match &entry.body {
            Body::Control(Control::Settings(settings)) => {
                self.0.lock().added_classes = settings.classes_starting_now().cloned().collect();
            }
            Body::Control(Control::Snapshot(snapshot)) => {
                snapshots.observe(entry.position, entry.log_time, snapshot, false);
            }
            _ => {}
        }
    }

    /// The position from which the voter needs the log, if its configuration has these classes.
    ///
    /// Only configured classes limit a purge, and the configuration can arrive long after the entry that adds a class.
    pub(crate) fn needed_from(&self, configured: &[String]) -> Position {
        let progress = self.0.lock();
        let knows_all = progress.added_classes.iter().all(|class| configured.contains(class));
        if knows_all { progress.next } else { Position(0) }
    }
}
