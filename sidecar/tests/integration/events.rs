//! Sidecar processes emit events to Kafka while they are killed and while the topics are unavailable. `DECREE_KAFKA`
//! names the bootstrap servers.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_kafka::{Admin, Connection, NewTopic, PropagationWaiter, Record};
use decree_wire::document::features::Events;
use decree_wire::document::{Document, Kafka};
use decree_wire::group::Durability;
use decree_wire::settings::EventSettings;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::support::kafka::{bootstrap_servers, read_committed};
use crate::support::member::{Members, static_group};
use crate::wait::{Deadline, until};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Covers the wait before an agent rebuilds its application, and the rebuild.
const EMIT_TIMEOUT: Duration = Duration::from_secs(150);

struct Fixture {
    runtime: Runtime,
    connection: Connection,
    topics: Events,
    members: Members,
}

impl Fixture {
    /// Starts members whose topics do not exist yet.
    fn start(count: usize, configure: impl Fn(&mut Document)) -> Self {
        let servers = bootstrap_servers();
        let connection = Connection::plain(servers.split(','), "decree-events-test");
        let topics = Events { topic: format!("events-{}", uuid::Uuid::new_v4()) };
        let members = Members::fixed(count, Durability::Quorum, |document| {
            let kafka = json!({"bootstrapServers": connection.bootstrap_servers});
            document.kafka = Some(serde_json::from_value::<Kafka>(kafka).unwrap());
            document.features.events = Some(topics.clone());
            let settings = &mut static_group(document).settings;
            settings.events = Some(EventSettings::default());
            configure(document);
        });
        Self { runtime: Runtime::new().unwrap(), connection, topics, members: members.running() }
    }

    fn create_topics(&self) {
        self.runtime.block_on(async {
            let admin = Admin::open(&self.connection, TIMEOUT).unwrap();
            let propagation = PropagationWaiter::open(&self.connection, TIMEOUT).unwrap();
            for topic in [self.topics.topic.clone(), self.topics.cursors_topic()] {
                let new = NewTopic { partitions: 1, replication: 3, config: BTreeMap::new() };
                admin.create_topic(&topic, &new).await.unwrap();
                propagation.wait_created(&topic).await.unwrap();
            }
        });
    }

    fn status(&self, n: usize) -> Value {
        self.members.all[n].status()["events"].take()
    }

    fn write(&self, through: usize, numbers: std::ops::Range<usize>) {
        for n in numbers {
            self.members.all[through].commit(&format!("id-{n}"), &n.to_string());
        }
    }

    /// Waits until every member has applied `count` commands and seen their events committed. Returns how many
    /// applications had to be restarted.
    fn until_emitted(&mut self, count: usize) -> usize {
        let deadline = Deadline::after(EMIT_TIMEOUT).with_interval(Duration::from_millis(500));
        let mut restarts = 0;
        loop {
            restarts += self.members.all.iter_mut().filter_map(|member| member.heal().then_some(())).count();
            let statuses: Vec<Value> = self.members.all.iter().map(|member| member.status()).collect();
            let is_done = |status: &Value| {
                status["ready"] == true
                    && status["events"]["pending"] == 0
                    && status["events"]["cursor"].as_u64() >= Some(count as u64)
            };
            if statuses.iter().all(is_done) && self.committed().len() >= count {
                return restarts;
            }
            deadline.blocking_tick(&format!("the events are emitted: {statuses:#?}"));
        }
    }

    /// The events that a `read_committed` consumer sees.
    fn committed(&self) -> Vec<Record> {
        self.runtime.block_on(read_committed(&self.connection, &self.topics.topic, TIMEOUT))
    }

    fn assert_each_once_in_order(&self, count: usize) {
        let events = self.committed();
        let ids: Vec<String> = events.iter().map(|event| header(event, "ce_id")).collect();
        assert_eq!(ids, (0..count).map(|n| format!("id-{n}")).collect::<Vec<_>>());
        for (n, event) in events.iter().enumerate() {
            assert!(event.value.as_ref().unwrap().ends_with(format!("{n} taken").as_bytes()), "event {n}");
            assert_eq!(header(event, "ce_decreestatus"), "200");
        }
    }
}

fn header(record: &Record, name: &str) -> String {
    let header = record.headers.iter().find(|header| header.name == name).unwrap();
    String::from_utf8(header.value.clone().unwrap().to_vec()).unwrap()
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn each_event_is_emitted_once_while_emitters_are_killed_and_rebuilt() {
    let mut fixture = Fixture::start(3, |_| {});
    fixture.create_topics();
    fixture.write(0, 0..20);
    for round in 1..=2 {
        fixture.until_emitted(round * 40 - 20);
        let emitter = (0..3).find(|n| fixture.status(*n)["emitter"] == true).unwrap();
        let other = (emitter + 1) % 3;
        fixture.write(other, round * 40 - 20..round * 40);
        fixture.members.all[emitter].kill();
        fixture.write(other, round * 40..round * 40 + 20);
        until("another agent emits", || (0..3).any(|n| fixture.status(n)["emitter"] == true));
        fixture.members.all[emitter].restart_application();
        fixture.members.all[emitter].start();
    }
    fixture.until_emitted(100);
    fixture.assert_each_once_in_order(100);
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn outcomes_lost_on_every_agent_are_recovered_by_one_rebuild() {
    let snapshots = json!({"everyCommands": 10, "sources": {"a": {"commands": {"rules": []}}}});
    let mut fixture = Fixture::start(3, |document| {
        document.features.snapshots = Some(serde_json::from_value(snapshots.clone()).unwrap());
    });
    fixture.write(0, 0..30);
    until("all outcomes are pending", || (0..3).all(|n| fixture.status(n)["pending"] == 30));
    until("the stall is reported", || {
        fixture.members.all[0].status()["troubles"].to_string().contains("EventsStalled")
    });
    let kept = |fixture: &Fixture| {
        fixture.members.all[0].status()["snapshots"]["kept"].as_array().map_or(0, Vec::len)
    };
    assert_eq!(kept(&fixture), 0, "a snapshot was stored before its events");

    for member in &mut fixture.members.all {
        member.terminate();
    }
    fixture.members.start();
    fixture.members.until_ready();
    fixture.write(1, 30..35);
    fixture.create_topics();
    assert_eq!(fixture.until_emitted(35), 1, "restarted applications");
    fixture.assert_each_once_in_order(35);
    fixture.write(1, 35..50);
    until("a snapshot is stored", || kept(&fixture) > 0);
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn proposals_get_429_while_too_many_events_wait() {
    let mut fixture = Fixture::start(1, |_| {});
    let member = &fixture.members.all[0];
    let mut accepted = 0;
    loop {
        let response =
            member.propose(&format!("id-{accepted}"), &format!("{}{accepted}", " ".repeat(900_000)));
        if response.status == 429 {
            assert!(
                response.header("retry-after").is_some() && response.body.contains("events"),
                "{response:?}"
            );
            break;
        }
        assert_eq!(response.status, 202, "{response:?}");
        accepted += 1;
        assert!(accepted < 30, "no back-pressure");
        until("the command is applied", || fixture.status(0)["pending"] == accepted);
    }
    fixture.create_topics();
    assert_eq!(fixture.until_emitted(accepted), 0, "restarted applications");
    fixture.write(0, accepted..accepted + 1);
    fixture.until_emitted(accepted + 1);
    fixture.assert_each_once_in_order(accepted + 1);
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn a_replica_in_a_minority_stops_emitting() {
    let mut fixture = Fixture::start(3, |_| {});
    fixture.create_topics();
    fixture.write(0, 0..5);
    fixture.until_emitted(5);
    let emitter = (0..3).find(|n| fixture.status(*n)["emitter"] == true).unwrap();
    fixture.members.all[emitter].application.diverge();
    fixture.write(0, 5..6);
    until("the diverged agent stops emitting", || fixture.status(emitter)["emitter"] == false);
    fixture.write(0, 6..10);
    fixture.until_emitted(10);
    let is_correct = |event: &Record| !event.value.as_ref().unwrap().ends_with(b"differently");
    assert!(fixture.committed()[6..].iter().all(is_correct));
}

#[test]
#[ignore = "needs Kafka: cargo verify"]
fn the_response_to_a_second_delivery_is_emitted_only_if_no_agent_has_the_first() {
    let mut fixture = Fixture::start(3, |document| {
        let settings = &mut static_group(document).settings;
        settings.classes.get_mut("a").unwrap().idempotent = true;
    });
    fixture.create_topics();
    fixture.write(0, 0..1);
    fixture.until_emitted(1);
    let emitter = (0..3).find(|n| fixture.status(*n)["emitter"] == true).unwrap();
    fixture.members.all[emitter].application.lose_next_response();
    fixture.write(0, 1..2);
    fixture.until_emitted(2);
    fixture.assert_each_once_in_order(2);

    for member in &fixture.members.all {
        member.application.lose_next_response();
    }
    fixture.write(0, 2..3);
    assert_eq!(fixture.until_emitted(3), 0, "restarted applications");
    assert_eq!(header(&fixture.committed()[2], "ce_decreeredelivered"), "true");
}
