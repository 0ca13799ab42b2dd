//! The features that observe a replica.

use decree_wire::position::Position;

use super::core::applied::Applied;
use super::core::decision::Decided;
use super::journal::Error;
use super::observer::{Observer, Reset};
use super::publisher::Writer;
use super::status::{Findings, LogFacts};
use crate::app::Outcome;
use crate::events::Events;

mod events;
mod log_state;
pub(super) mod outcome_file;
pub(super) mod replay_check;
pub(super) mod snapshots;
pub(super) mod state_checks;
mod streams;

use log_state::LogStatePublisher;
use outcome_file::OutcomeFile;
use replay_check::ReplayCheck;
use snapshots::SnapshotRounds;
use state_checks::StateChecks;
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
        self.all().for_each(Observer::delivering);
    }

    pub(super) fn overlapping(&mut self, last: Position) {
        self.all().for_each(|observer| observer.overlapping(last));
    }

    pub(super) fn finished_early(&mut self, entry: &Decided, outcome: &Outcome, is_live: bool) {
        self.all().for_each(|observer| observer.finished_early(entry, outcome, is_live));
    }

    pub(super) fn applied(&mut self, applied: &Applied, is_live: bool) -> Result<(), Error> {
        self.all().try_for_each(|observer| observer.applied(applied, is_live))
    }

    pub(super) fn reset(&mut self, reset: Reset<'_>) {
        self.all().for_each(|observer| observer.reset(reset));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use decree_wire::control::Control;
    use decree_wire::document::backtest::Backtest;
    use decree_wire::entry::Body;
    use decree_wire::probe::Restart;
    use decree_wire::settings::Dedup;
    use tokio::sync::watch;

    use super::*;
    use crate::calls::Calls;
    use crate::log::memory::MemoryLog;
    use crate::replica::config::Config;
    use crate::replica::core::tests::{command, decider};
    use crate::replica::journal::Journal;
    use crate::replica::publisher::Publisher;

    #[tokio::test]
    async fn a_backtest_does_not_follow_the_subscriptions() {
        let (mut decider, mut stored) = (decider(Dedup::default(), Position(0)), command(1, 1));
        let first = decider.decide(decider.identify(command(0, 0)), None);
        let (mut settings, class) = (first.settings.log.clone(), first.role.class.clone());
        settings.level = Some(decree_wire::PROTOCOL_LEVEL);
        settings
            .classes
            .entry(class.clone())
            .or_default()
            .extensions
            .subscriptions
            .insert("pay".into(), Default::default());
        stored.entry.body = Body::Control(Control::Settings(settings));
        let entry = Arc::new(decider.decide(decider.identify(stored), None));
        let applied = Applied {
            entry,
            note: None,
            result: None,
            chain: Default::default(),
            response: None,
            is_redelivery: false,
        };

        let folder = tempfile::tempdir().unwrap();
        let config = Config {
            engine: first.role.engine.clone(),
            cluster: watch::channel(String::new()).1,
            class,
            version: 1,
            replicates: false,
            restart: Restart::Pod,
            pod: "pod".into(),
            state: folder.path().into(),
            expected: watch::channel(None).1,
            skips: watch::channel(Default::default()).1,
        };
        let journal = Arc::new(Journal::open_directory(&config.state, "boot", "pod", None).unwrap().0);
        for is_backtest in [true, false] {
            let (_, writers) = Publisher::new();
            let check = ReplayCheck::new(&config, Arc::default(), journal.clone(), writers.findings.clone());
            let mut observers = Observers::new(check, writers.log_observer, &writers.findings);
            let budget =
                Calls::new(Arc::new(MemoryLog::new()), Default::default()).start_backtest(Default::default());
            let backtest = Backtest { file: folder.path().join("outcomes"), class: Default::default() };
            observers.outcome_file.backtest = is_backtest.then_some((backtest, budget));
            observers.applied(&applied, false).unwrap();
            assert_eq!(observers.events.subscriptions().state().ledger.is_empty(), is_backtest);
        }
    }
}
