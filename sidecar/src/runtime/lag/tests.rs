//! Agents without a Raft member, as on Kafka and Pulsar, that share a log in memory.

use std::sync::Arc;

use clap::{Args, FromArgMatches};
use decree_wire::command::{Command, Request};
use decree_wire::control::Control;
use decree_wire::document::{Class, Document, Mode, Reads};
use decree_wire::position::EngineName;
use decree_wire::settings::Settings;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;
use crate::app::instance::scripted::ScriptedDetector;
use crate::app::scripted::{ScriptedApp, ScriptedResponse};
use crate::config::Config;
use crate::config::watcher::State;
use crate::log::memory::MemoryLog;
use crate::log::{Log, NewEntry};
use crate::protocol::note::Comparison;
use crate::protocol::note::HistoryRecord;
use crate::runtime::bootstrap::{Dependencies, LiveConfig, open};
use crate::telemetry::metrics::Metrics;
use crate::util::buffer::BufferPool;
use crate::util::test_settings;

const CLASS: &str = "a";
const CLUSTER: &str = "c";

fn engine() -> EngineName {
    EngineName { namespace: "shop".into(), name: "orders".into() }
}

fn document() -> Document {
    let class = Class {
        name: CLASS.into(),
        port: 1,
        health_path: None,
        overdue_after_ms: 30_000,
        mode: Mode::Replicate { rules: Vec::new(), reads: Reads::Local },
        deliver_headers: None,
        batch: None,
        state_check: None,
        proxy: Default::default(),
    };
    Document {
        level: decree_wire::PROTOCOL_LEVEL,
        engine: engine(),
        cluster: CLUSTER.into(),
        group: None,
        pulsar: None,
        kafka: None,
        classes: vec![class],
        heartbeat_ms: 1000,
        ..Document::default()
    }
}

async fn new_log() -> MemoryLog {
    let settings =
        Settings { engine: engine(), cluster: CLUSTER.into(), ..test_settings::settings(&[CLASS]) };
    let log = MemoryLog::new();
    log.append(&NewEntry::Control(Control::Settings(settings))).await.unwrap();
    log
}

/// Appends a write, and the record that it succeeded.
async fn acknowledge_write(log: &MemoryLog) {
    let request = Request { method: "POST".into(), target: "/".into(), headers: Vec::new() };
    let command = Command { request: Some(request), ..Command::default() };
    let last = log.append(&NewEntry::Command(command)).await.unwrap();
    let record = HistoryRecord { statuses: vec![(last, 200)], last, ..HistoryRecord::default() };
    let note = Note { agent: "gone".into(), class: CLASS.into(), content: Content::History(record) };
    log.append(&note.entry()).await.unwrap();
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(55);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        sleep(Duration::from_millis(20)).await;
    }
}

struct Pod {
    agent: Agent,
    app: Arc<ScriptedApp>,
    _stop: DropGuard,
    _state: tempfile::TempDir,
}

impl Pod {
    async fn start(name: &str, log: &MemoryLog) -> Self {
        let state = tempfile::tempdir().unwrap();
        let flags = ["sidecar", "--pod", name, "--state", state.path().to_str().unwrap()];
        let flags = Config::augment_args(clap::Command::new("sidecar")).get_matches_from(flags);
        let Config { pod, places } = Config::from_arg_matches(&flags).unwrap();
        let document = Arc::new(document());
        let configs = watch::Sender::new(State { current: Some(document.clone()), ..State::default() });
        let agent = Agent::new(pod, configs.subscribe(), Metrics::default(), BufferPool::default());
        let app = Arc::new(ScriptedApp::default());
        let life = Arc::new(ScriptedDetector::new(1));
        let dependencies = Dependencies { log: Arc::new(log.clone()), app: app.clone(), life };
        let live_config = LiveConfig {
            cluster: watch::Sender::new(CLUSTER.into()),
            expected: watch::Sender::new(Some(log.incarnation().await.unwrap())),
            skips: watch::Sender::default(),
        };
        let (replica, _) =
            open(&agent, &places, &document, &document.classes[0], dependencies, &live_config).unwrap();
        let stop = CancellationToken::new();
        tokio::spawn(Box::pin(replica.run(stop.clone())));
        let checked = agent.clone();
        tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
            let engine = checked.engine().unwrap();
            LagCheck { agent: &checked, engine: &engine, class: CLASS }.run().await;
        }));
        until("the agent is ready", || agent.unready().is_empty()).await;
        Self { agent, app, _stop: stop.drop_guard(), _state: state }
    }

    fn fail_next_write(&self) {
        self.app.then([ScriptedResponse::Answer(500, "locked")]);
    }

    fn reasons(&self) -> Vec<String> {
        self.agent.unready().into_iter().map(|trouble| trouble.reason).collect()
    }
}

#[tokio::test]
async fn an_agent_that_lacks_a_write_is_unready_only_while_another_has_every_write() {
    let log = new_log().await;
    let first = Pod::start("a-0", &log).await;
    let second = Pod::start("a-1", &log).await;
    first.fail_next_write();
    acknowledge_write(&log).await;
    until("the first agent leaves", || first.reasons() == ["WriteMissing"]).await;
    // By now it would also count as lagging.
    let later = Instant::now() + 3 * NOTE_INTERVAL;
    assert_eq!(first.agent.features().peer_lag.lock().trouble(later), None);
    assert!(second.reasons().is_empty());

    second.fail_next_write();
    acknowledge_write(&log).await;
    until("both lack a write, and the first returns", || {
        assert!(second.reasons().is_empty(), "{:?}", second.reasons());
        second.agent.missing_write().is_some() && first.reasons().is_empty()
    })
    .await;
    assert!(!first.agent.can_substitute() && !second.agent.can_substitute());
}

#[tokio::test]
async fn in_a_tie_the_first_agent_serves_and_then_the_next() {
    let log = new_log().await;
    let mut pods = Vec::new();
    for name in ["a-0", "a-1", "a-2"] {
        pods.push(Pod::start(name, &log).await);
    }
    // No agent has this digest, and none appends a vote that would overrule it.
    let position = log.append(&NewEntry::Command(Command::default())).await.unwrap();
    let content =
        Content::Comparison(Comparison { position, vote: "0badbeef".into(), asks: false, check: None });
    log.append(&Note { agent: "gone".into(), class: CLASS.into(), content }.entry()).await.unwrap();
    let withdrawn = |pods: &[Pod]| pods.iter().map(|pod| pod.agent.withdrawn().is_some()).collect::<Vec<_>>();
    until("only the first serves", || {
        assert!(!withdrawn(&pods)[0]);
        withdrawn(&pods) == [false, true, true]
    })
    .await;
    pods.remove(0);
    until("only the second serves", || withdrawn(&pods) == [false, true]).await;
}
