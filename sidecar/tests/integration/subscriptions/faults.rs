//! Failovers, restarts and an outage of the endpoint.

use std::time::Duration;

use decree_pulsar::{Admin, Retention};
use decree_sidecar::backend::pulsar::PulsarLog;
use decree_sidecar::log::{Log, NewEntry};
use decree_wire::control::Control;
use decree_wire::document::Pulsar;
use serde_json::{from_value, json};
use tokio::runtime::Runtime;

use super::fixture::{Engine, report, settings};
use crate::support::cpu;
use crate::support::kafka::{bootstrap_servers, provision};
use crate::support::member::Member;
use crate::support::pulsar::{Broker, start_log};
use crate::support::settings::kafka;

/// Each fault happens while events are being sent. Those that cause the most replays come first, when the log is short.
fn check_ten_thousand_commands(mut engine: Engine) {
    let faults: [fn(&mut Engine); 4] = [
        Engine::restart_pods,
        Engine::restart_sidecars,
        |engine| {
            let sender = engine.until_sender();
            engine.members.all[sender].kill();
            engine.until_sender();
            engine.members.all[sender].start();
        },
        |engine| {
            // The Raft leader, or else the receiving agent.
            let has_group = engine.members.all[0].status()["group"].is_object();
            let victim = if has_group { engine.members.until_leader() } else { 3 };
            engine.members.all[victim].kill();
            engine.until("another member leads", |engine| !has_group || engine.members.leader().is_some());
            engine.members.all[victim].start();
        },
    ];
    for fault in faults {
        engine.until_sender();
        let before = engine.endpoint.count();
        engine.write_during(2500, |engine| {
            engine.until("events arrive", |engine| engine.endpoint.count() > before + 100);
            fault(engine);
        });
        engine.check_events();
    }
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn ten_thousand_commands_on_raft_lose_no_event() {
    let _cpu = cpu::reserve();
    check_ten_thousand_commands(Engine::new(3, None, |_| {}).running());
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn ten_thousand_commands_on_kafka_lose_no_event() {
    let brokers = bootstrap_servers();
    let topic = format!("subscriptions-{}", uuid::Uuid::new_v4());
    let kafka = kafka(&brokers, &topic, &provision(&brokers, &topic, settings(None)));
    let mut engine = Engine::new(3, None, |document| {
        document.group = None;
        document.kafka = Some(kafka.clone());
    });
    engine.members.start();
    check_ten_thousand_commands(engine);
}

#[test]
#[ignore = "needs Pulsar: cargo verify"]
fn ten_thousand_commands_on_pulsar_lose_no_event() {
    let broker = Broker::with_ledger_size(5000);
    let connection = broker.connection();
    let [topic, heartbeats] = ["log", "heartbeats"].map(|name| format!("persistent://public/default/{name}"));
    let topic_id = Runtime::new().unwrap().block_on(async {
        let admin = Admin::new(&broker.admin_url(), &connection).await.unwrap();
        start_log(&admin, &connection, &topic).await;
        admin.provision(&heartbeats, Retention::Unlimited).await.unwrap();
        let log = PulsarLog::new(connection.clone(), topic.clone(), None);
        log.append(&NewEntry::Control(Control::Settings(settings(None)))).await.unwrap();
        Some(log.incarnation().await.unwrap().0)
    });
    let service_url = connection.service_url;
    let token = connection.token.unwrap();
    let pulsar = Pulsar { service_url, topic, topic_id, heartbeats, ca: None, token: Some("token".into()) };
    let mut engine = Engine::new(3, None, |document| {
        document.group = None;
        document.pulsar = Some(pulsar.clone());
    });
    for member in &engine.members.all {
        member.put("token", &token.0);
    }
    engine.members.start();
    check_ten_thousand_commands(engine);
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn a_backlog_survives_snapshots_purges_and_a_restart_of_all_pods() {
    let source = json!({"commands": {"rules": []}});
    let snapshots = json!({"everyCommands": 20, "keep": 1, "sources": {"a": source, "b": source}});
    let mut engine =
        Engine::new(2, None, |document| document.features.snapshots = from_value(snapshots.clone()).unwrap())
            .running();
    let newest = |member: &Member| member.status()["snapshots"]["kept"].as_array()?.last()?.as_u64();
    let write_snapshots = |engine: &mut Engine| {
        for _ in 0..3 {
            let before: Vec<_> = engine.members.all.iter().map(newest).collect();
            engine.write(20);
            engine.until("each class has a new snapshot", |engine| {
                engine.members.all.iter().zip(&before).all(|(member, before)| newest(member) > *before)
            });
        }
    };
    write_snapshots(&mut engine);
    assert_eq!(engine.check_events(), 0, "repeated events");

    engine.endpoint.stop();
    write_snapshots(&mut engine);
    engine.until("the log is purged", |engine| {
        engine.members.all.iter().all(|member| member.status()["group"]["first"].as_u64() > Some(0))
    });
    engine.until("the outage is reported", |engine| {
        engine
            .members
            .all
            .iter()
            .map(report)
            .any(|report| report["backlog"] == 60 && report["problem"].is_string())
    });
    engine.restart_pods();
    engine.endpoint.listen();
    assert_eq!(engine.check_events(), 0, "repeated events");
    assert!(engine.members.all.iter().all(|member| member.status()["snapshots"]["restored"].is_number()));
}

#[test]
fn an_erasure_waits_for_unsent_events_and_loses_none() {
    let source = json!({"http": {"save": "/state", "load": "/state"}});
    let mut engine = Engine::new(1, None, |document| {
        document.features.snapshots = from_value(json!({"sources": {"a": source, "b": source}})).unwrap();
        document.erase_after_ms = Some(86_400_000);
    })
    .running();
    engine.endpoint.stop();
    engine.write(10);
    let position = engine.members.all[0].call("POST", "/v1/erase", "").json()["position"].as_u64();
    assert!(position.is_some());
    let erasure = |member: &Member| member.status()["snapshots"]["erasure"].take();
    engine.until("the cause is reported", |engine| {
        erasure(&engine.members.all[0])["waitsFor"].to_string().contains("a subscription to send the event")
    });
    engine.endpoint.listen();
    engine.until("both classes have erased", |engine| {
        engine.members.all.iter().all(|member| erasure(member)["position"].as_u64() >= position)
    });
    assert_eq!([engine.endpoint.count(), engine.learned().len()], [10, 10]);
}

#[test]
#[ignore = "is slow: cargo verify --full"]
fn stopped_sidecars_repeat_no_event_and_killed_ones_lose_none() {
    let mut engine = Engine::new(2, None, |_| {}).running();
    engine.endpoint.state.lock().delay = Duration::from_millis(50);
    engine.until_sender();
    engine.write(200);
    engine.until_applied();
    engine.until("events arrive", |engine| {
        engine.endpoint.count() > 0 && report(&engine.members.all[0])["events"] == 200
    });
    for member in &engine.members.all {
        member.signal();
    }
    for member in &mut engine.members.all {
        member.terminate();
    }
    engine.endpoint.state.lock().delay = Duration::ZERO;
    engine.members.start();
    assert_eq!((engine.check_events(), engine.rebuilds), (0, 0), "repeated events and rebuilds");

    // Agents append nothing in their first seconds, so the second kill takes these events from every agent's memory.
    engine.restart_sidecars();
    engine.write(5);
    engine.until_applied();
    engine.restart_sidecars();
    engine.check_events();
}
