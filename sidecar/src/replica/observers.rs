//! Everything that only follows the replica: its own observers, and those of the features.

use super::checks::Checks;
use super::ports::observer::Observer;
use super::ports::snapshots::SnapshotAccess;
use super::status::publisher::Writer;
use super::status::{Findings, KeylessCommands, LogFacts};
use crate::snapshot::observe::Task;

mod keyless;
mod log_state;
mod snapshots;
mod streams;

use keyless::KeylessCounter;
use log_state::LogStatePublisher;
use snapshots::SnapshotRounds;
use streams::StreamReports;

#[derive(Debug)]
pub(super) struct Observers {
    features: Vec<Box<dyn Observer>>,
    rounds: SnapshotRounds,
    streams: StreamReports,
    keyless: KeylessCounter,
    log_state: LogStatePublisher,
}

impl Observers {
    pub(super) fn new(
        features: Vec<Box<dyn Observer>>,
        access: Option<&SnapshotAccess>,
        facts: Writer<LogFacts>,
        keyless: Writer<KeylessCommands>,
        findings: Writer<Findings>,
    ) -> Self {
        Self {
            features,
            rounds: SnapshotRounds::new(access.map(|access| access.snapshots.clone())),
            streams: StreamReports::new(access.and_then(|access| access.streams.clone()), findings),
            keyless: KeylessCounter(keyless),
            log_state: LogStatePublisher(facts),
        }
    }

    /// The observers and the checks, in the order in which they must be notified.
    ///
    /// The features come first, so that a reset discards wrong outcomes before the checks forget that they were wrong.
    /// The log's state comes last, so that nothing from one digest generation is reported under the next.
    pub(super) fn with<'a>(
        &'a mut self,
        checks: &'a mut Checks,
    ) -> impl Iterator<Item = &'a mut (dyn Observer + 'static)> {
        let built_in: [&mut (dyn Observer + 'static); 9] = [
            &mut checks.replay,
            &mut checks.peers,
            &mut self.rounds,
            &mut checks.state,
            &mut checks.pacing,
            &mut checks.limiter,
            &mut self.streams,
            &mut self.keyless,
            &mut self.log_state,
        ];
        self.features.iter_mut().map(Box::as_mut).chain(built_in)
    }

    /// What the snapshot round that the last entry started requires of this replica.
    pub(super) fn take_snapshot_task(&mut self) -> Option<Task> {
        self.rounds.task.take()
    }
}
