//! The interface through which the rest of the sidecar queries a replica.

use std::sync::Arc;
use std::time::Duration;

use decree_wire::heartbeat::{SkipFacts, State};
use decree_wire::level::LogCapability;
use decree_wire::position::Position;
use tokio::sync::watch;
use tokio::time::Instant;

use super::ports::backpressure::Queues;
use super::state::ReplicaState;
use super::status::KeylessCommands;
use super::status::progress::{ApplicationHealth, Progress};

mod application;
mod handlers;
mod history_view;
pub(crate) mod history_writer;
pub(crate) mod journal_reader;
mod log_view;
mod pace;
mod results;

use history_view::HistoryView;
use log_view::LogView;
use pace::Pace;

/// The time within which an outcome is usually recorded.
const RECORD_LATENCY: Duration = Duration::from_millis(100);

/// A handle for querying a replica. Cheap to clone.
///
/// The journal stays open while any handle exists, so no other replica can open the same directory.
#[derive(Clone, Debug)]
pub struct Handle {
    state: Arc<ReplicaState>,
    queues: Queues,
}

impl Handle {
    pub(super) fn new(state: Arc<ReplicaState>, queues: Queues) -> Self {
        Self { state, queues }
    }

    pub(super) fn state(&self) -> &ReplicaState {
        &self.state
    }

    pub(crate) fn log(&self) -> LogView<'_> {
        LogView { state: &self.state }
    }

    pub(crate) fn history(&self) -> HistoryView<'_> {
        HistoryView { state: &self.state }
    }

    pub(crate) fn pace(&self) -> Pace<'_> {
        Pace { state: &self.state }
    }

    /// Subscribes to the replica's progress.
    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.state.status.subscribe()
    }

    /// Reads the progress without subscribing to it.
    pub(crate) fn with_progress<T>(&self, read: impl FnOnce(&Progress) -> T) -> T {
        read(&self.state.status.progress())
    }

    /// The replica's position, if it is fit to provide a snapshot.
    pub(crate) fn snapshot_position(&self) -> Option<Position> {
        let supported = self.log().has(LogCapability::SnapshotEntries);
        let has_altered_state = self.state.status.read().findings.has_altered_state;
        let is_intact = !has_altered_state && !self.history().lacks_write();
        let progress = self.state.status.progress();
        let is_healthy =
            is_intact && progress.application == ApplicationHealth::Healthy && progress.suspicion.is_none();
        if supported && is_healthy && progress.state == State::Running { progress.position } else { None }
    }

    /// The command that is held until its skip is decided.
    pub(crate) fn held_command(&self) -> Option<Position> {
        let skips = self.state.skips.borrow();
        skips.withheld.as_ref().filter(|held| !held.released).map(|held| held.place.position)
    }

    /// What the log says about the command that is held, or else blocks the replica.
    pub(crate) fn skip_facts(&self) -> SkipFacts {
        self.state.status.read().checks.skip
    }

    /// The commands that have had no key since the sidecar started.
    pub(crate) fn keyless_commands(&self) -> KeylessCommands {
        self.state.status.read().keyless.clone()
    }

    /// Whether the commands in delivery hold back commands with other keys.
    pub(crate) fn do_other_keys_wait(&self) -> bool {
        let delivery = &self.state.status.read().delivery;
        delivery.lanes.is_empty() || delivery.is_overlap_blocked
    }

    /// Whether a delivery is in flight or has just finished, in which case its waiters are about to be
    /// notified.
    pub fn is_delivering(&self) -> bool {
        self.state.status.read().delivery.worked_since(Instant::now() - RECORD_LATENCY)
    }
}
