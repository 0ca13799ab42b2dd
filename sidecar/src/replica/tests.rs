//! Tests of how the replica's parts are connected.

use std::sync::Arc;

use decree_wire::control::Control;
use decree_wire::document::backtest::Backtest;
use decree_wire::entry::Body;
use decree_wire::position::Position;
use decree_wire::settings::Dedup;

use super::core::applied::Applied;
use super::core::tests::{command, decider};
use crate::features::backtest::OutcomeFile;
use crate::features::calls::Calls;
use crate::features::event_wiring;
use crate::features::events::Events;
use crate::features::subscriptions::Subscriptions;
use crate::log::memory::MemoryLog;
use crate::util::buffer::BufferPool;

#[tokio::test]
async fn a_backtest_does_not_follow_the_subscriptions() {
    let mut decider = decider(Dedup::default(), Position(0));
    let mut stored = command(1, 1);
    let first = decider.decide(decider.identify(command(0, 0)), None);
    let mut settings = first.settings.log.clone();
    let class = first.role.class.clone();
    settings
        .classes
        .entry(class)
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
    for is_backtest in [true, false] {
        let subscriptions = Subscriptions::default();
        let mut wiring = event_wiring(&Events::default(), &subscriptions);
        let budget =
            Calls::new(Arc::new(MemoryLog::new()), String::new(), String::new(), BufferPool::default())
                .start_backtest(Default::default());
        let backtest = Backtest { file: folder.path().join("outcomes"), class: Default::default() };
        if is_backtest {
            OutcomeFile::new(backtest, budget, None).attach(&mut wiring);
        }
        for observer in &mut wiring.observers {
            observer.applied(&applied, false).unwrap();
        }
        assert_eq!(subscriptions.state().ledger.is_empty(), is_backtest);
    }
}
