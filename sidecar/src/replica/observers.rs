//! The features that observe a replica.

use decree_wire::position::Position;

use super::checks::replay::ReplayCheck;
use super::checks::state::StateChecks;
use super::core::applied::Applied;
use super::core::decision::Decided;
use super::journal::Error;
use super::ports::observer::{Observer, Reset};
use super::status::publisher::Writer;
use super::status::{Findings, LogFacts};
use crate::app::Outcome;
use crate::features::events::Events;

mod events;
mod log_state;
pub(super) mod outcome_file;
pub(super) mod snapshots;
mod streams;

use log_state::LogStatePublisher;
use outcome_file::OutcomeFile;
use snapshots::SnapshotRounds;
use streams::StreamReports;

/// Every observer. One whose feature is off does nothing.
#[derive(Debug)]
pub(super) struct Observers {
    log_state: LogStatePublisher,
    pub(super) events: Events,
    pub(super) outcome_file: OutcomeFile,
    pub(super) replay_check: ReplayCheck,
    pub(super) snapshots: SnapshotRounds,
    pub(super) state_checks: StateChecks,
    pub(super) streams: StreamReports,
}

impl Observers {
    pub(super) fn new(
        replay_check: ReplayCheck,
        facts: Writer<LogFacts>,
        findings: &Writer<Findings>,
    ) -> Self {
        Self {
            log_state: LogStatePublisher(facts),
            events: Events::default(),
            outcome_file: OutcomeFile::default(),
            replay_check,
            snapshots: SnapshotRounds::default(),
            state_checks: StateChecks::new(findings.clone()),
            streams: StreamReports::new(findings.clone()),
        }
    }

    /// The log's state comes last, so that nothing from one digest generation is reported under the next.
    fn all(&mut self) -> impl Iterator<Item = &mut dyn Observer> {
        let Self { log_state, events, outcome_file, replay_check, snapshots, state_checks, streams } = self;
        // A backtest emits nothing, so its events would pile up until they stop the replica.
        let events = outcome_file.backtest.is_none().then_some(events as &mut dyn Observer);
        let others: [&mut dyn Observer; 6] =
            [outcome_file, replay_check, snapshots, state_checks, streams, log_state];
        events.into_iter().chain(others)
    }

    pub(super) fn delivering(&mut self) {
        for observer in self.all() {
            observer.delivering();
        }
    }

    pub(super) fn overlapping(&mut self, last: Position) {
        for observer in self.all() {
            observer.overlapping(last);
        }
    }

    pub(super) fn finished_early(&mut self, entry: &Decided, outcome: &Outcome, is_live: bool) {
        for observer in self.all() {
            observer.finished_early(entry, outcome, is_live);
        }
    }

    pub(super) fn applied(&mut self, applied: &Applied, is_live: bool) -> Result<(), Error> {
        self.all().try_for_each(|observer| observer.applied(applied, is_live))
    }

    pub(super) fn reset(&mut self, reset: Reset<'_>) {
        for observer in self.all() {
            observer.reset(reset);
        }
    }
}
