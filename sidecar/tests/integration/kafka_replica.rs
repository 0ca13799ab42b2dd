//! Tests the replica with real dependencies: Kafka, an HTTP application and kernel-based instance detection.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use decree_kafka::{Admin, Connection, NewTopic, PropagationWaiter};
use decree_sidecar::app::http::HttpApp;
use decree_sidecar::app::instance::system::KernelDetector;
use decree_sidecar::backend::kafka::{KafkaLog, Settings as LogSettings};
use decree_sidecar::log::failures::BlockedOperations;
use decree_sidecar::log::{Log, NewEntry};
use decree_sidecar::replica::{Config, Progress, Resolution};
use decree_wire::command::Command;
use decree_wire::control::Control;
use decree_wire::heartbeat::State;
use decree_wire::position::{Incarnation, Position};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use uuid::Uuid;

use crate::support::agent::Agent;
use crate::support::kafka::{bootstrap_servers, overwrite_in_segment};
use crate::support::replica::{app_settings, replica_config};
use crate::support::settings::log_settings;
use crate::wait::Deadline;

const LIMIT: Duration = Duration::from_secs(60);

/// The payloads that the application received, in order.
type Applied = Arc<Mutex<Vec<String>>>;

/// Starts an application that responds with the number of commands it has received.
fn application(port: u16, applied: Applied) -> (u16, AbortHandle) {
    let listener = crate::support::ports::listen_async(port);
    let port = listener.local_addr().unwrap().port();
    let apply = move |body: String| async move {
        let mut applied = applied.lock();
        applied.push(body);
        applied.len().to_string()
    };
    let server = axum::serve(listener, Router::new().route("/apply", post(apply)));
    (port, tokio::spawn(async move { server.await.unwrap() }).abort_handle())
}

async fn create_topic(admin: &Admin, propagation: &PropagationWaiter, topic: &str) -> Incarnation {
    let config = [("retention.ms", "-1"), ("message.timestamp.type", "LogAppendTime")];
    let config = BTreeMap::from(config.map(|(key, value)| (key.to_owned(), value.to_owned())));
    admin.create_topic(topic, &NewTopic { partitions: 1, replication: 1, config }).await.unwrap();
    Incarnation(propagation.wait_created(topic).await.unwrap())
}

fn start_agent(
    log: &Arc<KafkaLog>,
    port: u16,
    state: &Path,
    expected: &watch::Sender<Option<Incarnation>>,
) -> Agent {
    let config = Config { expected: expected.subscribe(), ..replica_config(state) };
    let app = Arc::new(HttpApp::new(app_settings(port)));
    Agent::start(config, log.clone(), app, Arc::new(KernelDetector::new(port)))
}

async fn append(log: &KafkaLog, n: usize) -> Position {
    let payload = Bytes::from(n.to_string());
    let command = Command { id: Some(n.to_string()), payload, ..Command::default() };
    log.append(&NewEntry::Command(command)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Kafka: cargo verify"]
async fn the_replica_follows_kafka_through_restarts_and_halts_on_a_recreated_topic() {
    let servers = bootstrap_servers();
    let connection = Connection::plain(servers.split(','), "decree-kafka-replica-test");
    let admin = Admin::open(&connection, LIMIT).unwrap();
    let propagation = PropagationWaiter::open(&connection, LIMIT).unwrap();
    let topic = format!("sidecar-replica-{}", Uuid::new_v4());
    let expected = watch::Sender::new(Some(create_topic(&admin, &propagation, &topic).await));
    let blocked = BlockedOperations::default();
    let log = LogSettings { connection, topic: topic.clone(), group: topic.clone(), refusals: blocked };
    let log = Arc::new(KafkaLog::new(log).unwrap());
    log.append(&NewEntry::Control(Control::Settings(log_settings()))).await.unwrap();
    let applied = Applied::default();
    let folder = tempfile::tempdir().unwrap();
    let (port, listening) = application(0, applied.clone());

    let agent = start_agent(&log, port, folder.path(), &expected);
    let mut last = Position(0);
    for n in 0..20 {
        last = append(&log, n).await;
    }
    let Resolution::Applied { outcome } = agent.handle.resolved(last).await.unwrap() else { panic!() };
    assert_eq!((outcome.status, outcome.body.as_ref()), (200, &b"20"[..]));
    agent.until(|p| p.caught_up() && p.state == State::Running).await;
    agent.stop().await;

    let agent = start_agent(&log, port, folder.path(), &expected);
    for n in 20..25 {
        last = append(&log, n).await;
    }
    agent.until(|p| p.position == Some(last)).await;
    let all: Vec<_> = (0..25).map(|n| n.to_string()).collect();
    assert_eq!(*applied.lock(), all, "each once, and in order");
    assert_eq!(agent.handle.application_known(), Ok(()));

    applied.lock().clear();
    listening.abort();
    application(port, applied.clone());
    agent.until(|p| p.tally.rebuilds == 1 && p.state == State::Running && p.position == Some(last)).await;
    assert_eq!(*applied.lock(), all, "rebuilt from the log");
    admin.delete_topic(&topic).await.unwrap();
    propagation.wait_deleted(&topic).await.unwrap();
    let trouble = |p: &Progress, reason: &str| p.trouble.as_ref().is_some_and(|t| t.reason == reason);
    let missing = agent.until(|p| trouble(p, "LogMissing")).await;
    assert_eq!((missing.state, missing.reached), (State::Running, true), "the failure affects all agents");
    let refused = log.append(&NewEntry::Command(Command::default())).await.unwrap_err();
    assert_eq!(refused.reason(), "LogMissing");
    let recreated = create_topic(&admin, &propagation, &topic).await;
    let deadline = Deadline::start();
    // The producer reports the topic as missing until it refreshes its metadata.
    while let Err(error) = log.append(&NewEntry::Command(Command::default())).await {
        assert_eq!(error.reason(), "LogMissing");
        deadline.tick("the producer finds the recreated topic").await;
    }
    let halted = agent.until(|p| p.state == State::Halted).await;
    assert!(trouble(&halted, "LogReplaced") && halted.shared && halted.reached, "{halted:?}");
    expected.send_replace(Some(recreated));
    agent.until(|p| !p.shared).await; // an administrator has abandoned the old log
    assert_eq!(*applied.lock(), all, "nothing of the new log was applied");
    agent.stop().await;
    admin.delete_topic(&topic).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Kafka: cargo verify"]
async fn the_replica_waits_before_a_damaged_command_until_the_segment_is_repaired() {
    let connection = Connection::plain(bootstrap_servers().split(','), "decree-kafka-replica-test");
    let admin = Admin::open(&connection, LIMIT).unwrap();
    let propagation = PropagationWaiter::open(&connection, LIMIT).unwrap();
    let topic = format!("sidecar-damage-{}", Uuid::new_v4());
    let expected = watch::Sender::new(Some(create_topic(&admin, &propagation, &topic).await));
    let refusals = BlockedOperations::default();
    let log = LogSettings { connection, topic: topic.clone(), group: topic.clone(), refusals };
    let log = Arc::new(KafkaLog::new(log).unwrap());
    log.append(&NewEntry::Control(Control::Settings(log_settings()))).await.unwrap();
    let first = append(&log, 1).await;
    append(&log, 222_222_222).await;
    let last = append(&log, 3).await;
    overwrite_in_segment(&topic, b"222222222", b"922222222");
    let applied = Applied::default();
    let folder = tempfile::tempdir().unwrap();
    let (port, _) = application(0, applied.clone());

    let agent = start_agent(&log, port, folder.path(), &expected);
    let message = format!("{topic} at offset 2: the broker has a damaged record batch");
    let reports_damage = |progress: &Progress| {
        progress.trouble.as_ref().is_some_and(|trouble| trouble.message.contains(&message))
    };
    let waiting = agent.until(|progress| progress.position == Some(first) && reports_damage(progress)).await;
    assert!(!waiting.caught_up());
    assert_eq!(waiting.trouble.unwrap().reason, "LogUnreachable");
    assert_eq!(*applied.lock(), ["1"]);

    overwrite_in_segment(&topic, b"922222222", b"222222222");
    agent.until(|progress| progress.position == Some(last) && progress.trouble.is_none()).await;
    assert_eq!(*applied.lock(), ["1", "222222222", "3"]);
    agent.stop().await;
    admin.delete_topic(&topic).await.unwrap();
}
