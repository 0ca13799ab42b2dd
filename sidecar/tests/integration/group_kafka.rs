//! Three sidecars ingest proposals from Kafka and publish decisions to it while the leader is killed.
//! `DECREE_KAFKA` names the bootstrap servers.

use std::collections::BTreeMap;
use std::time::Duration;

use decree_kafka::{
    Admin, Connection, NewRecord, NewTopic, Producer, ProducerSettings, PropagationWaiter, Record,
};
use decree_wire::attributes::header;
use decree_wire::document::Kafka;
use decree_wire::document::group::{Guarantee, Ingest, Publish};
use decree_wire::group::Durability;
use uuid::Uuid;

use crate::support::kafka::{bootstrap_servers, read_committed};
use crate::support::member::Members;
use crate::wait::until;

const KAFKA_TIMEOUT: Duration = Duration::from_secs(60);
const PROPOSALS: usize = 300;

struct Topics {
    connection: Connection,
    proposals: String,
    decisions: String,
}

impl Topics {
    async fn create() -> Self {
        let servers = bootstrap_servers();
        let connection = Connection::plain(servers.split(','), "decree-mirrored-test");
        let run = Uuid::new_v4();
        let [proposals, decisions] =
            ["proposals", "decisions"].map(|suffix| format!("mirrored-{run}.{suffix}"));
        let admin = Admin::open(&connection, KAFKA_TIMEOUT).unwrap();
        let propagation = PropagationWaiter::open(&connection, KAFKA_TIMEOUT).unwrap();
        for topic in [&proposals, &decisions] {
            let config = BTreeMap::from([("min.insync.replicas".to_owned(), "2".to_owned())]);
            admin.create_topic(topic, &NewTopic { partitions: 1, replication: 3, config }).await.unwrap();
            propagation.wait_created(topic).await.unwrap();
        }
        Self { connection, proposals, decisions }
    }

    fn members(&self) -> Members {
        Members::fixed(3, Durability::Published, |document| {
            document.kafka = Some(Kafka {
                bootstrap_servers: self.connection.bootstrap_servers.clone(),
                ..Kafka::default()
            });
            let group = document.group.as_mut().unwrap();
            group.ingest = Some(Ingest { topic: self.proposals.clone(), topic_id: None });
            let guarantee = Guarantee::ExactlyOnce;
            group.publish = Some(Publish { topic: self.decisions.clone(), topic_id: None, guarantee });
        })
    }

    async fn propose(&self) {
        let settings = ProducerSettings { delivery_limit: KAFKA_TIMEOUT, ..ProducerSettings::default() };
        let producer = Producer::open(&self.connection, &settings).unwrap();
        for n in 0..PROPOSALS {
            let record = NewRecord { value: Some(format!(r#"{{"n":{n}}}"#).into()), ..NewRecord::default() };
            producer.send(&self.proposals, &record).await.unwrap();
            tokio::time::sleep(Duration::from_millis(40)).await;
        }
    }

    async fn published(&self) -> Vec<Record> {
        read_committed(&self.connection, &self.decisions, KAFKA_TIMEOUT).await
    }
}

fn text(record: &Record) -> String {
    String::from_utf8(record.value.clone().unwrap_or_default().to_vec()).unwrap()
}

fn header_value(record: &Record, name: &str) -> Option<String> {
    let header = record.headers.iter().find(|header| header.name == name)?;
    Some(String::from_utf8(header.value.clone().unwrap().to_vec()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn kafka_proposals_are_applied_and_published_once_despite_leader_kills() {
    let topics = Topics::create().await;
    let mut members = topics.members().running();
    members.all[0].commit("direct", "direct");

    let killing = tokio::task::spawn_blocking(move || {
        for _ in 0..2 {
            std::thread::sleep(Duration::from_secs(3));
            let leader = members.until_leader();
            members.all[leader].kill();
            std::thread::sleep(Duration::from_secs(2));
            members.all[leader].start();
            until("the restarted member is ready", || {
                members.all[leader].heal();
                members.all[leader].status()["ready"] == true
            });
        }
        members
    });
    topics.propose().await;
    let mut members = killing.await.unwrap();
    let proposed: Vec<String> = (0..PROPOSALS).map(|n| format!(r#"{{"n":{n}}}"#)).collect();
    let expected = [vec!["direct".to_owned()], proposed.clone()].concat();
    for member in &mut members.all {
        until("all commands are applied", || {
            !member.heal() && member.application.received().len() >= expected.len()
        });
        assert_eq!(member.application.received(), expected, "{}", member.pod);
    }

    let published = topics.published().await;
    let positions: Vec<u64> = published
        .iter()
        .map(|record| header_value(record, header::POSITION).unwrap().parse().unwrap())
        .collect();
    assert!(positions.windows(2).all(|pair| pair[0] < pair[1]), "{positions:?}");
    let ingested: Vec<String> = published
        .iter()
        .filter(|record| header_value(record, header::PROPOSAL).is_some())
        .map(text)
        .collect();
    assert_eq!(ingested, proposed);
    let leader = &members.all[members.until_leader()];
    assert_eq!(leader.status()["group"]["ingested"], PROPOSALS);
    let metrics = leader.metrics();
    assert!(metrics.contains("decree_raft_unpublished"), "{metrics}");
    println!("{} decisions, {} of them proposed on Kafka", published.len(), ingested.len());
}
