//! Ingest, publish and restore against a real Kafka. `DECREE_KAFKA` names the bootstrap servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_kafka::{
    Admin, Connection, Guarantee, NewRecord, NewTopic, Producer, ProducerSettings, PropagationWaiter, Reader,
    ReaderSettings,
};
use decree_sidecar::backend::raft::leader::CommittedEntry;
use decree_sidecar::backend::raft::metrics::MemberMetrics;
use decree_sidecar::backend::raft::mirror::decisions::Decisions;
use decree_sidecar::backend::raft::mirror::kafka::Topic;
use decree_sidecar::backend::raft::mirror::kafka::decisions::KafkaDecisions;
use decree_sidecar::backend::raft::mirror::kafka::epochs::find;
use decree_sidecar::backend::raft::mirror::kafka::proposals::KafkaProposalSource;
use decree_sidecar::backend::raft::mirror::kafka::restore::restore;
use decree_sidecar::backend::raft::mirror::{Error, ingest, publish};
use decree_sidecar::log::failures::BlockedOperations;
use decree_sidecar::log::{self, Log, NewEntry};
use decree_wire::attributes::header;
use decree_wire::control::Control;
use decree_wire::group::{self, Durability, MemberId};
use decree_wire::member::{Found, Surveyed};
use decree_wire::position::{Incarnation, Position};
use decree_wire::record::Record;
use decree_wire::settings::Settings;
use uuid::Uuid;

use super::group::{Group, append, command, member, open_member, read};
use super::mirror::{Decision, Endpoints, Topics, as_read, start_mirror, text, under_faults};
use super::network::Network;
use crate::support::kafka::bootstrap_servers;
use crate::wait::{Deadline, eventually};

const KAFKA_TIMEOUT: Duration = Duration::from_secs(30);

/// The topics of one test.
#[derive(Clone, Debug)]
struct OnKafka {
    connection: Connection,
    producer: Producer,
    run: String,
    guarantee: Guarantee,
}

impl OnKafka {
    async fn new(guarantee: impl Fn(String) -> Guarantee) -> Self {
        let servers = bootstrap_servers();
        let connection = Connection::plain(servers.split(','), "decree-mirror-test");
        let settings = ProducerSettings { delivery_limit: KAFKA_TIMEOUT, ..ProducerSettings::default() };
        let run = format!("mirror-{}", Uuid::new_v4());
        let producer = Producer::open(&connection, &settings).unwrap();
        let guarantee = guarantee(run.clone());
        let this = Self { connection, producer, run, guarantee };
        let admin = Admin::open(&this.connection, KAFKA_TIMEOUT).unwrap();
        let propagation = PropagationWaiter::open(&this.connection, KAFKA_TIMEOUT).unwrap();
        for topic in [this.proposals(), this.decisions()] {
            let config = BTreeMap::from([("min.insync.replicas".to_owned(), "2".to_owned())]);
            admin.create_topic(&topic, &NewTopic { partitions: 1, replication: 3, config }).await.unwrap();
            propagation.wait_created(&topic).await.unwrap();
        }
        this
    }

    fn proposals(&self) -> String {
        format!("{}.proposals", self.run)
    }

    fn decisions(&self) -> String {
        format!("{}.decisions", self.run)
    }

    fn topic(&self, name: String) -> Topic {
        Topic { connection: self.connection.clone(), name, id: None }
    }

    fn genesis(&self) -> group::Genesis {
        group::Genesis {
            incarnation: Incarnation("test".into()),
            base: Position(0),
            first: MemberId(1),
            durability: Durability::Published,
            ancestors: vec![],
        }
    }

    /// The decisions topic, as seen by the epoch that `genesis` starts.
    fn decisions_of(&self, genesis: &group::Genesis) -> KafkaDecisions {
        let id = Guarantee::ExactlyOnce(format!("{}.{}", self.run, genesis.incarnation));
        let guarantee = if *genesis == self.genesis() { self.guarantee.clone() } else { id };
        KafkaDecisions::new(self.topic(self.decisions()), guarantee, genesis.clone().into())
    }

    /// Surveys what an ended epoch published, retrying while the brokers are unavailable.
    async fn survey(&self, ended: &group::Genesis) -> Surveyed {
        let deadline = Deadline::after(KAFKA_TIMEOUT);
        loop {
            match self.decisions_of(ended).survey().await {
                Err(Error::Away(_)) if !deadline.has_passed() => {}
                surveyed => return surveyed.unwrap(),
            }
        }
    }

    async fn propose_range(&self, from: u64, to: u64) {
        for n in from..to {
            self.propose(Record { value: Some(format!("fed-{n}").into()), headers: vec![] }).await;
        }
    }

    /// Reads all committed records of a topic.
    async fn all(&self, topic: String) -> Vec<decree_kafka::Record> {
        let mut reader = Reader::open(&self.connection, ReaderSettings::new(topic, 0, &self.run)).unwrap();
        let mut all = Vec::new();
        let deadline = Deadline::after(KAFKA_TIMEOUT);
        loop {
            deadline.check("the topic is read to its end");
            match reader.next(1000, 1 << 20, Duration::from_secs(1)).await {
                Ok(fetched) => {
                    let end = fetched.caught_up();
                    all.extend(fetched.records);
                    if end {
                        return all;
                    }
                }
                // The reader reconnects automatically.
                Err(decree_kafka::Error::Unreachable { .. }) => {}
                Err(error) => panic!("{error}"),
            }
        }
    }
}

#[async_trait]
impl Topics for OnKafka {
    fn endpoints(&self) -> Endpoints {
        let source = KafkaProposalSource::new(self.topic(self.proposals()), MemberMetrics::default().lost);
        Endpoints { source: Arc::new(source), decisions: Arc::new(self.decisions_of(&self.genesis())) }
    }

    async fn propose(&self, record: Record) -> u64 {
        let record = NewRecord { value: record.value, ..NewRecord::default() };
        let deadline = Deadline::after(KAFKA_TIMEOUT);
        loop {
            // Retry until acknowledged, which may write the proposal more than once.
            match self.producer.send(&self.proposals(), &record).await {
                Ok(sent) => return sent.offset.try_into().unwrap(),
                Err(error) => deadline.check(&error.to_string()),
            }
        }
    }

    async fn proposed(&self) -> Vec<u64> {
        let all = self.all(self.proposals()).await;
        all.iter().map(|record| record.offset.try_into().unwrap()).collect()
    }

    async fn published(&self) -> Vec<(Decision, Option<u64>)> {
        self.all(self.decisions()).await.into_iter().filter_map(decision).collect()
    }
}

/// Returns `None` for an end-of-epoch marker.
fn decision(record: decree_kafka::Record) -> Option<(Decision, Option<u64>)> {
    let header_value = |name: &str| {
        let header = record.headers.iter().find(|header| header.name == name)?;
        Some(text(header.value.clone().unwrap()))
    };
    if header_value(header::ENDED).is_some() {
        return None;
    }
    let position = Position(header_value(header::POSITION).unwrap().parse().unwrap());
    let offset = header_value(header::PROPOSAL).map(|at| at.split_once('/').unwrap().1.parse().unwrap());
    Some(((position, header_value(header::TIME).unwrap(), text(record.value.unwrap_or_default())), offset))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn on_kafka_every_proposal_is_committed_and_published_once_despite_leader_faults() {
    under_faults(OnKafka::new(Guarantee::ExactlyOnce).await, Durability::Quorum).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn on_kafka_published_durability_publishes_every_proposal_once_despite_leader_faults() {
    under_faults(OnKafka::new(Guarantee::ExactlyOnce).await, Durability::Published).await;
}

/// Deduplicates decisions by position.
#[derive(Clone, Debug)]
struct Deduplicated(OnKafka);

#[async_trait]
impl Topics for Deduplicated {
    fn endpoints(&self) -> Endpoints {
        self.0.endpoints()
    }

    async fn propose(&self, record: Record) -> u64 {
        self.0.propose(record).await
    }

    async fn proposed(&self) -> Vec<u64> {
        self.0.proposed().await
    }

    async fn published(&self) -> Vec<(Decision, Option<u64>)> {
        let mut next = Position(0);
        let mut published = self.0.published().await;
        published.retain(|((position, ..), _)| {
            let is_new = *position >= next;
            next = next.max(position.next());
            is_new
        });
        published
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn on_kafka_at_least_once_publishing_leaves_no_gap() {
    under_faults(Deduplicated(OnKafka::new(|_| Guarantee::AtLeastOnce).await), Durability::Quorum).await;
}

fn settings() -> Settings {
    Settings { classes: BTreeMap::new(), ..crate::support::member::settings() }
}

/// Looks up the engine's log on the decisions topic, retrying while the brokers are unavailable.
async fn found(topics: &OnKafka) -> Found {
    let topic = topics.topic(topics.decisions());
    let deadline = Deadline::after(KAFKA_TIMEOUT);
    loop {
        match find(&topic, &settings().engine, "c").await {
            Err(Error::Away(_)) if !deadline.has_passed() => {}
            found => return found.unwrap(),
        }
    }
}

fn entry(position: u64) -> CommittedEntry {
    let record = Record { value: Some("x".into()), headers: vec![] };
    CommittedEntry { position: Position(position), log_time: 0, term: 1, record, proposal: None }
}

/// The old leader is partitioned and does not know that a new epoch has started.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn on_kafka_a_new_epoch_fences_the_writer_of_the_previous_one() {
    let topics = OnKafka::new(Guarantee::ExactlyOnce).await;
    let old = topics.genesis();
    let mut writer = topics.decisions_of(&old).take_over().await.unwrap();
    writer.write(&[entry(0), entry(1)]).await.unwrap();
    let next = old.child(Incarnation("next".into()), MemberId(2), Some((&old.incarnation, 1)), Position(1));
    topics.decisions_of(&next).with_earlier_ids(vec![topics.run.clone()]).take_over().await.unwrap();
    assert!(writer.write(&[entry(2)]).await.is_err(), "the old epoch's writer is fenced");
}

/// Producers address topics by name, so they would not notice that the topic was recreated.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn on_kafka_a_recreated_topic_is_published_from_the_start() {
    let topics = OnKafka::new(Guarantee::ExactlyOnce).await;
    let name = topics.decisions();
    let decisions = topics.decisions_of(&topics.genesis());
    let mut writer = decisions.take_over().await.unwrap();
    writer.write(&[entry(0), entry(1)]).await.unwrap();
    let admin = Admin::open(&topics.connection, KAFKA_TIMEOUT).unwrap();
    let propagation = PropagationWaiter::open(&topics.connection, KAFKA_TIMEOUT).unwrap();
    admin.delete_topic(&name).await.unwrap();
    propagation.wait_deleted(&name).await.unwrap();
    admin.create_topic(&name, &NewTopic { partitions: 1, replication: 3, config: [].into() }).await.unwrap();
    propagation.wait_created(&name).await.unwrap();
    assert!(writer.write(&[entry(2)]).await.is_err(), "the earlier entries are gone");
    let mut last = None;
    eventually("a new writer takes over", async || match decisions.take_over().await {
        Ok(writer) => {
            last = writer.last();
            true
        }
        Err(_) => false,
    })
    .await;
    assert_eq!(last, None, "it is written from the start");
}

/// The old members are still running but are fenced, so only published entries count. The original genesis is
/// also lost.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn on_kafka_a_new_epoch_is_restored_from_the_topic_and_the_old_one_is_fenced() {
    const PROPOSALS: u64 = 50;
    let topics = OnKafka::new(Guarantee::ExactlyOnce).await;
    let endpoints = topics.endpoints();
    let old = topics.genesis();
    assert_eq!(found(&topics).await, Found::Nothing);
    let group =
        Group::with_durability(3, Durability::Published, |group, n| start_mirror(group, n, &endpoints)).await;
    eventually("the settings are committed", async || {
        group.at(0).append(&NewEntry::Control(Control::Settings(settings()))).await.is_ok()
    })
    .await;
    topics.propose_range(0, PROPOSALS).await;
    let mut acknowledged = Position(0);
    for n in 0..20 {
        acknowledged = acknowledged.max(append(group.at(n % 3), format!("direct-{n}")).await);
    }
    let published = async || topics.published().await;
    let ingested = |published: &[(Decision, Option<u64>)]| {
        published.iter().filter(|(_, offset)| offset.is_some()).count()
    };
    eventually("all entries are published", async || ingested(&published().await) == 50).await;

    let surveyed = topics.survey(&old).await;
    let before = published().await;
    let last = surveyed.last.unwrap();
    let is_complete = surveyed.whole;
    assert_eq!((Position(last.index), is_complete), (before.last().unwrap().0.0, true));
    assert!(last.index >= acknowledged.0);
    eventually("the old epoch's leader rejects proposals", async || {
        matches!(group.at(0).append(&command("late")).await, Err(log::Error::Unreachable(_)))
    })
    .await;
    assert_eq!(topics.survey(&old).await, surveyed, "the request is idempotent");
    assert_eq!(published().await, before, "nothing was published after the survey");
    group.close().await;

    let found = found(&topics).await;
    let Found::Log { genesis: rebuilt, last: highest } = found else { panic!("{found:?}") };
    assert_eq!((&rebuilt.incarnation, highest), (&old.incarnation, Position(last.index)));
    assert_eq!(rebuilt.durability, Durability::Published);
    let log = topics.survey(&rebuilt).await.last.unwrap();
    assert_eq!(rebuilt.position(log.index), highest);
    let folder = tempfile::tempdir().unwrap();
    let id = MemberId(77);
    let next = rebuilt.child(Incarnation("next".into()), id, Some((&old.incarnation, log.index)), highest);
    let topic = topics.decisions_of(&next);
    let genesis = next.clone().into();
    for _ in 0..2 {
        // Leftovers from an interrupted restore do not block the next one.
        let staging = (folder.path().join("log"), id.0);
        restore(&topic, staging, &genesis, member(0), |_, _| {}).await.unwrap();
    }
    let log = open_member(folder.path(), &genesis, Network::default().transport("x")).await.unwrap();
    let source = endpoints.source.clone();
    let decisions = Arc::new(topic);
    let mirroring = tokio::spawn({
        let log = log.clone();
        async move {
            let ingesting = ingest::run(log.clone(), source, BlockedOperations::default());
            let blocked = BlockedOperations::default();
            tokio::join!(ingesting, publish::run(log, decisions, blocked));
        }
    });
    topics.propose_range(PROPOSALS, PROPOSALS + 5).await;
    let after = append(&log, "after").await;
    assert!(after.0 > last.index + decree_wire::ancestor::MARGIN);
    eventually("new proposals are ingested once", async || ingested(&published().await) == 55).await;
    let end = log.head().await.unwrap();
    let entries: Vec<Decision> = read(&log, Position(0), end).await.iter().map(as_read).collect();
    let (published, offsets): (Vec<_>, Vec<_>) = published().await.into_iter().unzip();
    assert_eq!(published, entries, "the topic matches the log across both epochs");
    assert!(entries.starts_with(&before.into_iter().map(|(decision, _)| decision).collect::<Vec<_>>()));
    assert_eq!(offsets.into_iter().flatten().collect::<Vec<_>>(), (0..PROPOSALS + 5).collect::<Vec<_>>());
    let foreign = group::Genesis { incarnation: Incarnation("stranger".into()), ..old };
    eventually("another group is refused", async || {
        matches!(topics.decisions_of(&foreign).take_over().await, Err(Error::Odd(_)))
    })
    .await;
    mirroring.abort();
    log.close().await;
}
