//! The features that observe a replica.

use std::sync::Arc;

use super::config::Config;
use super::core::applied::Applied;
use super::journal::Error;
use super::observer::{Observer, Reset};
use super::state::ReplicaState;
use crate::events::Events;

mod events;
mod lag_notes;
mod log_state;
pub(super) mod outcome_file;
pub(super) mod replay_check;
pub(super) mod snapshots;
pub(super) mod state_checks;
mod streams;

use lag_notes::LagNotes;
use log_state::LogStatePublisher;
use outcome_file::OutcomeFile;
use replay_check::ReplayCheck;
use snapshots::SnapshotRounds;
use state_checks::StateChecks;
use streams::StreamReports;

/// Every observer. One whose feature is off does nothing.
#[derive(Debug)]
pub(super) struct Observers {
    lag_notes: LagNotes,
    log_state: LogStatePublisher,
    pub(super) events: Events,
    pub(super) outcome_file: OutcomeFile,
    pub(super) replay_check: ReplayCheck,
    pub(super) snapshots: SnapshotRounds,
    pub(super) state_checks: StateChecks,
    pub(super) streams: StreamReports,
}

impl Observers {
    pub(super) fn new(config: &Config, state: &Arc<ReplicaState>) -> Self {
        Self {
            lag_notes: LagNotes { class: config.class.clone(), state: Arc::clone(state) },
            log_state: LogStatePublisher(Arc::clone(state)),
            events: Events::default(),
            outcome_file: OutcomeFile::default(),
            replay_check: ReplayCheck::new(config, Arc::clone(state)),
            snapshots: SnapshotRounds::new(config.class.clone(), Arc::clone(state)),
            state_checks: StateChecks::new(config.restart, Arc::clone(state)),
            streams: StreamReports::new(Arc::clone(state)),
        }
    }

    fn all(&mut self) -> [&mut dyn Observer; 8] {
        let Self {
            lag_notes,
            log_state,
            events,
            outcome_file,
            replay_check,
            snapshots,
            state_checks,
            streams,
        } = self;
        [lag_notes, log_state, events, outcome_file, replay_check, snapshots, state_checks, streams]
    }

    pub(super) fn delivering(&mut self) {
        self.all().into_iter().for_each(Observer::delivering);
    }

    pub(super) fn applied(&mut self, applied: &Applied) -> Result<(), Error> {
        self.all().into_iter().try_for_each(|observer| observer.applied(applied))
    }

    pub(super) fn reset(&mut self, reset: Reset<'_>) {
        self.all().into_iter().for_each(|observer| observer.reset(reset));
    }
}
