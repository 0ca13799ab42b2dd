//! Tests of how the replica's parts are connected.

use std::sync::Arc;

use decree_wire::control::Control;
use decree_wire::document::backtest::Backtest;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::probe::Restart;
use decree_wire::settings::Dedup;
use tokio::sync::watch;

use super::checks::replay::ReplayCheck;
use super::config::Config;
use super::core::applied::Applied;
use super::core::tests::{command, decider};
use super::journal::Journal;
use super::observers::Observers;
use super::status::publisher::Publisher;
use crate::features::calls::Calls;
use crate::log::memory::MemoryLog;

#[tokio::test]
async fn a_backtest_does_not_follow_the_subscriptions() {
    let mut decider = decider(Dedup::default(), Position(0));
    let mut stored = command(1, 1);
    let first = decider.decide(decider.identify(command(0, 0)), None);
    let mut settings = first.settings.log.clone();
    let class = first.role.class.clone();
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
        is_overtaken: false,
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
        let budget = Calls::new(Arc::new(MemoryLog::new()), String::new(), String::new())
            .start_backtest(Default::default());
        let backtest = Backtest { file: folder.path().join("outcomes"), class: Default::default() };
        observers.outcome_file.backtest = is_backtest.then_some((backtest, budget));
        observers.applied(&applied, false).unwrap();
        assert_eq!(observers.events.subscriptions().state().ledger.is_empty(), is_backtest);
    }
}
