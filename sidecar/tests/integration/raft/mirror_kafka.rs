//! Ingest, publish and restore against a real Kafka. `DECREE_KAFKA` names the bootstrap servers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use decree_kafka::{
    Admin, Connection, Everywhere, Guarantee, NewRecord, NewTopic, Producer, ProducerSettings, Reader,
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
use decree_sidecar::backend::raft::mirror::proposals::ProposalSource;
use decree_sidecar::backend::raft::mirror::{Error, ingest, publish};
use decree_sidecar::log::failures::BlockedOperations;
use decree_sidecar::log::{self, Log, NewEntry};
use decree_wire::attributes::header;
use decree_wire::control::Control;
use decree_wire::group::{self, Durability, MemberId};
use decree_wire::member::{Found, Surveyed};
use decree_wire::position::{EngineName, Incarnation, Position};
use decree_wire::record::Record;
use decree_wire::settings::{Dedup, Settings};
use tokio::time::Instant;
use uuid::Uuid;

use super::group::{Group, append, command, eventually, member, open_member, read};
use super::mirror::{Decision, Topics, as_read, attend, text, under_faults};
use super::network::Lines;

const LIMIT: Duration = Duration::from_secs(30);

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
        let servers = std::env::var("DECREE_KAFKA").expect("DECREE_KAFKA names the bootstrap servers");
        let connection = Connection::plain(servers.split(','), "decree-mirror-test");
        let settings = ProducerSettings { delivery_limit: LIMIT, ..ProducerSettings::default() };
        let run = format!("mirror-{}", Uuid::new_v4());
        let (producer, guarantee) = (Producer::open(&connection, &settings).unwrap(), guarantee(run.clone()));
        let this = Self { connection, producer, run, guarantee };
        let admin = Admin::open(&this.connection, LIMIT).unwrap();
        let everywhere = Everywhere::open(&this.connection, LIMIT).unwrap();
        for topic in [this.proposals(), this.decisions()] {
            let config = BTreeMap::from([("min.insync.replicas".to_owned(), "2".to_owned())]);
            admin.create_topic(&topic, &NewTopic { partitions: 1, replication: 3, config }).await.unwrap();
            everywhere.known(&topic).await.unwrap();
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
    fn of(&self, genesis: &group::Genesis) -> KafkaDecisions {
        let id = Guarantee::ExactlyOnce(format!("{}.{}", self.run, genesis.incarnation));
        let guarantee = if *genesis == self.genesis() { self.guarantee.clone() } else { id };
        KafkaDecisions::new(self.topic(self.decisions()), guarantee, genesis.clone().into())
    }

    /// Surveys what an ended epoch published, retrying while the brokers are unavailable.
    async fn surveyed(&self, ended: &group::Genesis) -> Surveyed {
        let until = Instant::now() + LIMIT;
        loop {
            match self.of(ended).survey().await {
                Err(Error::Away(_)) if Instant::now() < until => {}
                surveyed => return surveyed.unwrap(),
            }
        }
    }

    async fn fed(&self, from: u64, to: u64) {
        for n in from..to {
            self.propose(Record { value: Some(format!("fed-{n}").into()), headers: vec![] }).await;
        }
    }

    /// Reads all committed records of a topic.
    async fn all(&self, topic: String) -> Vec<decree_kafka::Record> {
        let mut reader = Reader::open(&self.connection, ReaderSettings::new(topic, 0, &self.run)).unwrap();
        let (mut all, until) = (Vec::new(), Instant::now() + LIMIT);
        loop {
            assert!(Instant::now() < until, "the topic could not be read to its end");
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
    fn ports(&self) -> (Arc<dyn ProposalSource>, Arc<dyn Decisions>) {
        let feed = KafkaProposalSource::new(self.topic(self.proposals()), MemberMetrics::default().lost);
        (Arc::new(feed), Arc::new(self.of(&self.genesis())))
    }

    async fn propose(&self, record: Record) -> u64 {
        let record = NewRecord { value: record.value, ..NewRecord::default() };
        let until = Instant::now() + LIMIT;
        loop {
            // Retry until acknowledged, which may write the proposal more than once.
            match self.producer.send(&self.proposals(), &record).await {
                Ok(sent) => return sent.offset.try_into().unwrap(),
                Err(error) => assert!(Instant::now() < until, "{error}"),
            }
        }
    }

    async fn proposed(&self) -> Vec<u64> {
        let all = self.all(self.proposals()).await;
        all.iter().map(|record| record.offset.try_into().unwrap()).collect()
    }

    async fn decided(&self) -> Vec<(Decision, Option<u64>)> {
        self.all(self.decisions()).await.into_iter().filter_map(decision).collect()
    }
}

/// Returns `None` for an end-of-epoch marker.
fn decision(record: decree_kafka::Record) -> Option<(Decision, Option<u64>)> {
    let marked = |name: &str| {
        let header = record.headers.iter().find(|header| header.name == name)?;
        Some(text(header.value.clone().unwrap()))
    };
    if marked(header::ENDED).is_some() {
        return None;
    }
    let position = Position(marked(header::POSITION).unwrap().parse().unwrap());
    let offset = marked(header::PROPOSAL).map(|at| at.split_once('/').unwrap().1.parse().unwrap());
    Some(((position, marked(header::TIME).unwrap(), text(record.value.unwrap_or_default())), offset))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn on_kafka_every_proposal_is_decided_and_published_once_whoever_leads() {
    under_faults(OnKafka::new(Guarantee::ExactlyOnce).await, Durability::Quorum).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn on_kafka_the_same_where_nothing_counts_before_it_is_published() {
    under_faults(OnKafka::new(Guarantee::ExactlyOnce).await, Durability::Published).await;
}

/// Deduplicates decisions by position.
#[derive(Clone, Debug)]
struct Dropped(OnKafka);

#[async_trait]
impl Topics for Dropped {
    fn ports(&self) -> (Arc<dyn ProposalSource>, Arc<dyn Decisions>) {
        self.0.ports()
    }

    async fn propose(&self, record: Record) -> u64 {
        self.0.propose(record).await
    }

    async fn proposed(&self) -> Vec<u64> {
        self.0.proposed().await
    }

    async fn decided(&self) -> Vec<(Decision, Option<u64>)> {
        let mut next = Position(0);
        let mut decided = self.0.decided().await;
        decided.retain(|((position, ..), _)| {
            let news = *position >= next;
            next = next.max(position.next());
            news
        });
        decided
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn on_kafka_at_least_once_leaves_no_gap() {
    under_faults(Dropped(OnKafka::new(|_| Guarantee::AtLeastOnce).await), Durability::Quorum).await;
}

fn settings() -> Settings {
    let engine = EngineName { namespace: "shop".into(), name: "policy".into() };
    Settings {
        engine,
        cluster: "c".into(),
        version: None,
        level: None,
        totals: None,
        events: None,
        dedup: Dedup::default(),
        classes: BTreeMap::new(),
    }
}

/// Looks up the engine's log on the decisions topic, retrying while the brokers are unavailable.
async fn found(topics: &OnKafka) -> Found {
    let (topic, until) = (topics.topic(topics.decisions()), Instant::now() + LIMIT);
    loop {
        match find(&topic, &settings().engine, "c").await {
            Err(Error::Away(_)) if Instant::now() < until => {}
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
async fn on_kafka_nobody_writes_in_a_life_before_once_the_next_one_has_begun() {
    let topics = OnKafka::new(Guarantee::ExactlyOnce).await;
    let old = topics.genesis();
    let mut writer = topics.of(&old).take_over().await.unwrap();
    writer.write(&[entry(0), entry(1)]).await.unwrap();
    let next = old.child(Incarnation("next".into()), MemberId(2), Some((&old.incarnation, 1)), Position(1));
    topics.of(&next).after(vec![topics.run.clone()]).take_over().await.unwrap();
    assert!(writer.write(&[entry(2)]).await.is_err(), "it is of a life that is over");
}

/// Producers address topics by name, so they would not notice that the topic was recreated.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Kafka: cargo verify"]
async fn on_kafka_a_topic_that_is_made_again_gets_all_of_the_log() {
    let topics = OnKafka::new(Guarantee::ExactlyOnce).await;
    let (name, decisions) = (topics.decisions(), topics.of(&topics.genesis()));
    let mut writer = decisions.take_over().await.unwrap();
    writer.write(&[entry(0), entry(1)]).await.unwrap();
    let admin = Admin::open(&topics.connection, LIMIT).unwrap();
    let everywhere = Everywhere::open(&topics.connection, LIMIT).unwrap();
    admin.delete_topic(&name).await.unwrap();
    everywhere.gone(&name).await.unwrap();
    admin.create_topic(&name, &NewTopic { partitions: 1, replication: 3, config: [].into() }).await.unwrap();
    everywhere.known(&name).await.unwrap();
    assert!(writer.write(&[entry(2)]).await.is_err(), "what comes before is not there");
    let mut last = None;
    eventually("it is taken over again", async || match decisions.take_over().await {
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
async fn on_kafka_what_was_published_begins_the_next_life_and_nobody_publishes_in_the_old_one() {
    const FED: u64 = 50;
    let topics = OnKafka::new(Guarantee::ExactlyOnce).await;
    let (ports, old) = (topics.ports(), topics.genesis());
    assert_eq!(found(&topics).await, Found::Nothing);
    let group = Group::lasting(3, Durability::Published, |group, n| attend(group, n, &ports)).await;
    eventually("the log is the engine's", async || {
        group.at(0).append(&NewEntry::Control(Control::Settings(settings()))).await.is_ok()
    })
    .await;
    topics.fed(0, FED).await;
    let mut told = Position(0);
    for n in 0..20 {
        told = told.max(append(group.at(n % 3), format!("direct-{n}")).await);
    }
    let known = async || topics.decided().await;
    let fed = |decided: &[(Decision, Option<u64>)]| decided.iter().filter(|(_, of)| of.is_some()).count();
    eventually("all is published", async || fed(&known().await) == 50).await;

    let surveyed = topics.surveyed(&old).await;
    let before = known().await;
    let (last, whole) = (surveyed.last.unwrap(), surveyed.whole);
    assert_eq!((Position(last.index), whole), (before.last().unwrap().0.0, true));
    assert!(last.index >= told.0);
    eventually("the old life's leader is told", async || {
        matches!(group.at(0).append(&command("late")).await, Err(log::Error::Unreachable(_)))
    })
    .await;
    assert_eq!(topics.surveyed(&old).await, surveyed, "again is no error");
    assert_eq!(known().await, before, "nobody has published anything since");
    group.close().await;

    let found = found(&topics).await;
    let Found::Log { genesis: again, last: given } = found else { panic!("{found:?}") };
    assert_eq!((&again.incarnation, given), (&old.incarnation, Position(last.index)));
    assert_eq!(again.durability, Durability::Published);
    let log = topics.surveyed(&again).await.last.unwrap();
    assert_eq!(again.position(log.index), given);
    let (folder, id) = (tempfile::tempdir().unwrap(), MemberId(77));
    let next = again.child(Incarnation("next".into()), id, Some((&old.incarnation, log.index)), given);
    let (topic, genesis) = (topics.of(&next), next.clone().into());
    for _ in 0..2 {
        // Leftovers from an interrupted restore do not block the next one.
        let aside = (folder.path().join("log"), id.0);
        restore(&topic, aside, &genesis, member(0), |_, _| {}).await.unwrap();
    }
    let log = open_member(folder.path(), &genesis, Lines::default().of("x")).await.unwrap();
    let (feed, decisions) = (ports.0.clone(), Arc::new(topic));
    let attended = tokio::spawn({
        let log = log.clone();
        async move {
            let (feeding, refusals) =
                (ingest::run(log.clone(), feed, BlockedOperations::default()), BlockedOperations::default());
            tokio::join!(feeding, publish::run(log, decisions, refusals));
        }
    });
    topics.fed(FED, FED + 5).await;
    let after = append(&log, "after").await;
    assert!(after.0 > last.index + decree_wire::ancestor::MARGIN);
    eventually("what comes is fed once", async || fed(&known().await) == 55).await;
    let end = log.head().await.unwrap();
    let seen: Vec<Decision> = read(&log, Position(0), end).await.iter().map(as_read).collect();
    let (decided, offsets): (Vec<_>, Vec<_>) = known().await.into_iter().unzip();
    assert_eq!(decided, seen, "no gap, no repeat, and the order of the group, over both lives");
    assert!(seen.starts_with(&before.into_iter().map(|(decision, _)| decision).collect::<Vec<_>>()));
    assert_eq!(offsets.into_iter().flatten().collect::<Vec<_>>(), (0..FED + 5).collect::<Vec<_>>());
    let stranger = group::Genesis { incarnation: Incarnation("stranger".into()), ..old };
    eventually("another group is refused", async || {
        matches!(topics.of(&stranger).take_over().await, Err(Error::Odd(_)))
    })
    .await;
    attended.abort();
    log.close().await;
}
