//! A read barrier on the Raft backend appends no entry, and passes even if the log ends with a new leader's
//! blank entry.

use std::sync::Arc;
use std::time::Duration;

use decree_sidecar::app::instance::scripted::ScriptedDetector;
use decree_sidecar::app::scripted::ScriptedApp;
use decree_sidecar::log::{Log, NewEntry};
use decree_sidecar::proposal::barrier::Barriers;
use decree_sidecar::replica::{Config, Replica, Wiring};
use decree_wire::control::Control;
use decree_wire::position::EngineName;
use decree_wire::settings::{Dedup, Settings};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::group::{Group, append, command, shared};
use crate::support::member::settings;
use crate::support::replica::replica_config;
use crate::wait::{WAIT_TIMEOUT, eventually};

#[tokio::test(flavor = "multi_thread")]
async fn a_barrier_appends_no_entry_and_waits_for_appends_on_any_member() {
    let group = Group::without_elections(3, 0).await;
    let engine = EngineName { namespace: "n".into(), name: "e".into() };
    let dedup = Dedup { window: 500, outcomes: 100, outcome_bytes: 1 << 20 };
    let settings = Settings { engine: engine.clone(), dedup, classes: [].into(), ..settings() };
    group.at(0).append(&NewEntry::Control(Control::Settings(settings))).await.unwrap();

    let folder = tempfile::tempdir().unwrap();
    let log: Arc<dyn Log> = shared(group.at(2));
    let config = Config {
        engine,
        class: "x".into(),
        expected: watch::channel(Some(log.incarnation().await.unwrap())).1,
        ..replica_config(&folder.path().join("state"))
    };
    let app = Arc::new(ScriptedApp::default());
    let detector = Arc::new(ScriptedDetector::new(1));
    let (replica, handle) =
        Replica::open(config, log.clone(), app.clone(), detector, Wiring::default()).unwrap();
    let (barriers, barrier) = Barriers::new("a".into(), log.clone(), handle);
    let stop = CancellationToken::new();
    let running = tokio::spawn(replica.run(stop.clone()));
    let passing = tokio::spawn(barriers.run(stop.clone()));

    for n in 0..20 {
        let position = append(group.at(n % 2), n).await;
        barrier.wait(WAIT_TIMEOUT).await.unwrap();
        assert!(app.positions().contains(&position.0), "{position} was not applied");
    }
    let head = log.head().await.unwrap();
    for _ in 0..20 {
        barrier.wait(WAIT_TIMEOUT).await.unwrap();
    }
    assert_eq!(log.head().await.unwrap(), head, "a barrier appends no entry");

    // A new leader appends a blank entry. It is the last in the log, and the replica has nothing to apply for
    // it.
    let leader = group.at(group.leader().await);
    eventually("another member is the leader", async || {
        leader.transfer_leadership(Duration::from_secs(10)).await
    })
    .await;
    barrier.wait(WAIT_TIMEOUT).await.unwrap();
    let position = log.append(&command("last")).await.unwrap();
    barrier.wait(WAIT_TIMEOUT).await.unwrap();
    assert!(app.positions().contains(&position.0));

    stop.cancel();
    running.await.unwrap().unwrap();
    passing.await.unwrap();
    group.close().await;
}
