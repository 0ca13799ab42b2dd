//! Reads every engine's heartbeats topic and feeds the failure detectors. Engines with the same brokers and
//! credentials share one Kafka client.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use decree_kafka::{Connection, MultiReader, Start, TopicEvent};
use decree_wire::heartbeat::Heartbeat;
use decree_wire::position::EngineName;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::model::credentials::KAFKA_CLIENT_ID;

use super::suspect::{Detector, ExpectedPod, Summary, View};
use crate::backend::raft::client::Agent;

/// Prefetch limit per topic. Heartbeats are small, and only the newest matter.
const QUEUE_KBYTES: u32 = 64;
/// Interval between checks for silent agents and for changes to the set of topics.
const TICK: Duration = Duration::from_millis(500);
/// Delay before retrying after a Kafka client could not be created.
const RETRY_DELAY: Duration = Duration::from_secs(5);
const BATCH: usize = 512;
/// Delay before retrying a topic after an authorization error.
const UNAUTHORIZED_RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long a topic is reported as unreadable after an authorization error.
const READ_ERROR_TTL: Duration = Duration::from_secs(30);
/// The Kafka client is recreated after a topic has been silent this long. librdkafka can permanently lose
/// track of a partition that was briefly leaderless (librdkafka issue 5430).
const SILENCE_TIMEOUT: Duration = Duration::from_secs(180);
/// Like [`SILENCE_TIMEOUT`], for a topic on which this client has received nothing although a sidecar is running.
const FIRST_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(600);

/// The heartbeat settings of one engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeartbeatSettings {
    /// Where heartbeats are read from.
    pub source: Source,
    /// The interval at which agents send heartbeats.
    pub interval: Duration,
    /// Consecutive missed heartbeats after which an agent is suspect.
    pub misses: u32,
    /// The lag above which agents are watched for a sustained lag. `None` turns this off.
    pub max_lag: Option<Duration>,
}

/// Where an engine's heartbeats are read from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A Kafka topic.
    Topic {
        /// The Kafka connection settings.
        connection: Connection,
        /// The heartbeats topic.
        topic: String,
    },
    /// A Pulsar topic.
    Pulsar {
        /// The Pulsar connection settings.
        connection: decree_pulsar::Connection,
        /// The heartbeats topic.
        topic: String,
    },
    /// The leader of the engine's group, or `None` while there is no leader.
    Leader(Option<Agent>),
}

/// The failure detectors of all engines. Clones share state. Topics are read only while [`Heartbeats::run`]
/// is running.
#[derive(Clone, Debug)]
pub struct Heartbeats {
    /// Boxed, because up to half of a hash table's slots are empty.
    engines: Arc<Mutex<HashMap<EngineName, Box<Engine>>>>,
    changed: mpsc::Sender<EngineName>,
}

#[derive(Debug)]
struct Engine {
    settings: HeartbeatSettings,
    detector: Detector,
    /// Separate, because dedicated voters have no class, position or digest.
    voters: Detector,
    /// The summary that was last reported.
    reported: Summary,
    /// The time and text of the latest authorization error for the topic.
    read_error: Option<(Instant, String)>,
}

impl Engine {
    fn view(&self, now: Instant) -> View {
        View { voters: self.voters.view(now).agents, ..self.detector.view(now) }
    }

    /// The topic to read, if the engine has running agents. Other topics are left out, because librdkafka
    /// allocates kilobytes per topic and includes every topic in each fetch.
    fn topic(&self) -> Option<(&Connection, &String)> {
        match &self.settings.source {
            Source::Topic { connection, topic } if self.detector.expects_any() => Some((connection, topic)),
            Source::Topic { .. } | Source::Pulsar { .. } | Source::Leader(_) => None,
        }
    }
}

impl Heartbeats {
    /// Also returns a receiver that yields an engine's name whenever its [`Summary`] changes.
    pub fn new() -> (Self, mpsc::Receiver<EngineName>) {
        let (changed, receiver) = mpsc::channel(1024);
        (Self { engines: Arc::default(), changed }, receiver)
    }

    /// Starts or updates monitoring of an engine. Only heartbeats from `pods` are accepted.
    pub fn monitor(
        &self,
        name: &EngineName,
        settings: HeartbeatSettings,
        pods: Vec<ExpectedPod>,
        now: Instant,
    ) {
        let mut engines = self.engines.lock();
        let engine = engines.entry(name.clone()).or_insert_with(|| {
            Box::new(Engine {
                settings: settings.clone(),
                detector: Detector::new(settings.interval, settings.misses),
                voters: Detector::new(settings.interval, settings.misses),
                reported: Summary::default(),
                read_error: None,
            })
        });
        engine.detector.set_max_lag(settings.max_lag);
        if engine.settings != settings {
            engine.detector.configure(settings.interval, settings.misses);
            engine.voters.configure(settings.interval, settings.misses);
            if engine.settings.source != settings.source {
                engine.detector.interrupt(now);
            }
            engine.settings = settings;
        }
        engine.detector.expect(pods, now);
    }

    /// Replaces the dedicated voters of a monitored engine.
    pub fn expect_voters(&self, name: &EngineName, voters: Vec<ExpectedPod>, now: Instant) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.voters.expect(voters, now);
        }
    }

    /// Stops monitoring an engine.
    pub fn forget(&self, name: &EngineName) {
        self.engines.lock().remove(name);
    }

    /// Returns the engine's current view and marks it as reported. The view is empty for an unmonitored
    /// engine.
    pub fn view(&self, name: &EngineName, now: Instant) -> View {
        let mut engines = self.engines.lock();
        let Some(engine) = engines.get_mut(name) else { return View::default() };
        let view = engine.view(now);
        engine.reported = view.summary();
        view
    }

    /// Like [`Self::view`], but does not mark the view as reported.
    pub fn peek(&self, name: &EngineName, now: Instant) -> View {
        self.engines.lock().get(name).map(|engine| engine.view(now)).unwrap_or_default()
    }

    /// The reason the engine's heartbeats cannot be read, if one is known.
    pub(crate) fn read_error(&self, name: &EngineName, now: Instant) -> Option<String> {
        let engines = self.engines.lock();
        let (since, message) = engines.get(name)?.read_error.as_ref()?;
        (now.saturating_duration_since(*since) < READ_ERROR_TTL).then(|| message.clone())
    }

    /// Reads heartbeats until `stop` is cancelled, with one task per Kafka connection.
    pub async fn run(&self, stop: CancellationToken) {
        let mut clusters = JoinSet::new();
        let mut running = BTreeSet::<Connection>::new();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                Some(ended) = clusters.join_next() => match ended {
                    Ok(servers) => { running.remove(&servers); }
                    Err(error) => {
                        // The failed task's connection is unknown, so restart them all.
                        tracing::error!(%error, "heartbeat reader task failed");
                        clusters.abort_all();
                        running.clear();
                    }
                },
                _ = tick.tick() => {
                    for servers in self.clusters().difference(&running.clone()) {
                        running.insert(servers.clone());
                        clusters.spawn(read_cluster(self.clone(), servers.clone(), stop.clone()));
                    }
                    self.report_changes(Instant::now());
                }
            }
        }
        while clusters.join_next().await.is_some() {}
    }

    /// Reports engines whose summary changed. If the channel is full, they are reported on a later tick.
    fn report_changes(&self, now: Instant) {
        for (name, engine) in self.engines.lock().iter_mut() {
            let summary = engine.view(now).summary();
            if summary != engine.reported && self.changed.try_send(name.clone()).is_ok() {
                engine.reported = summary;
            }
        }
    }

    fn clusters(&self) -> BTreeSet<Connection> {
        let engines = self.engines.lock();
        engines
            .values()
            .filter_map(|engine| engine.topic())
            .map(|(connection, _)| connection.clone())
            .collect()
    }

    /// The group leader of every engine whose group has one.
    pub(super) fn leaders(&self) -> Vec<(EngineName, Agent)> {
        let engines = self.engines.lock();
        let leaders = engines.iter().filter_map(|(name, engine)| match &engine.settings.source {
            Source::Leader(Some(leader)) => Some((name.clone(), leader.clone())),
            Source::Leader(None) | Source::Topic { .. } | Source::Pulsar { .. } => None,
        });
        leaders.collect()
    }

    /// The Pulsar topic of every engine that has one and has running agents.
    pub(super) fn pulsar_topics(&self) -> HashMap<EngineName, (decree_pulsar::Connection, String)> {
        let engines = self.engines.lock();
        let topics = engines.iter().filter_map(|(name, engine)| match &engine.settings.source {
            Source::Pulsar { connection, topic } if engine.detector.expects_any() => {
                Some((name.clone(), (connection.clone(), topic.clone())))
            }
            Source::Pulsar { .. } | Source::Topic { .. } | Source::Leader(_) => None,
        });
        topics.collect()
    }

    /// Tells an engine's detector that heartbeats could not be read until now.
    pub(super) fn interrupt_engine(&self, name: &EngineName, now: Instant) {
        if let Some(engine) = self.engines.lock().get_mut(name) {
            engine.detector.interrupt(now);
        }
    }

    /// The engines that use each topic. Two engines may share a topic by mistake.
    fn topics(&self, cluster: &Connection) -> BTreeMap<String, Vec<EngineName>> {
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for (name, engine) in self.engines.lock().iter() {
            if let Some((connection, topic)) = engine.topic()
                && connection == cluster
            {
                topics.entry(topic.clone()).or_default().push(name.clone());
            }
        }
        topics
    }

    /// Tells the detectors on this connection that the client is being replaced, so the gap does not count
    /// against any agent.
    fn interrupt(&self, cluster: &Connection, now: Instant) {
        for engine in self.engines.lock().values_mut() {
            if engine.topic().is_some_and(|(connection, _)| connection == cluster) {
                engine.detector.interrupt(now);
            }
        }
    }

    pub(super) fn record_read_error(&self, names: &[EngineName], message: &str, now: Instant) {
        let mut engines = self.engines.lock();
        for name in names {
            if let Some(engine) = engines.get_mut(name) {
                engine.read_error = Some((now, message.to_owned()));
            }
        }
    }

    pub(super) fn record_heartbeat(&self, names: &[EngineName], heartbeat: &Heartbeat, now: Instant) {
        let mut engines = self.engines.lock();
        for name in names {
            if let Some(engine) = engines.get_mut(name) {
                engine.read_error = None;
                engine.detector.record_heartbeat(heartbeat.clone(), now);
                if heartbeat.class.is_empty() {
                    engine.voters.record_heartbeat(heartbeat.clone(), now);
                }
            }
        }
    }
}

/// Reads one connection's topics until none is left or one goes silent. The caller restarts it if needed.
async fn read_cluster(heartbeats: Heartbeats, connection: Connection, stop: CancellationToken) -> Connection {
    let reader = match MultiReader::open(&connection, KAFKA_CLIENT_ID, QUEUE_KBYTES) {
        Ok(reader) => reader,
        Err(error) => {
            tracing::warn!(%error, "cannot create the Kafka client for heartbeats");
            stop.run_until_cancelled(tokio::time::sleep(RETRY_DELAY)).await;
            return connection;
        }
    };
    heartbeats.interrupt(&connection, Instant::now());
    let mut reading = BTreeSet::new();
    let mut refused = BTreeSet::new();
    let mut last_seen = BTreeMap::new();
    let mut last_retry = Instant::now();
    while !stop.is_cancelled() {
        let topics = heartbeats.topics(&connection);
        if topics.is_empty() {
            break;
        }
        // librdkafka reports an authorization error only once. Add the topic again to see whether it
        // persists.
        if !refused.is_empty() && last_retry.elapsed() >= UNAUTHORIZED_RETRY_DELAY {
            last_retry = Instant::now();
            reading.retain(|topic| !refused.contains(topic));
            refused.clear();
        }
        last_seen.retain(|topic, _| topics.contains_key(topic));
        let has_timed_out = |(_, (last, limit)): &(&String, &(Instant, Duration))| last.elapsed() >= *limit;
        if let Some((topic, _)) = last_seen.iter().find(has_timed_out) {
            tracing::debug!(topic, "heartbeats topic is silent; recreating the Kafka client");
            break;
        }
        for topic in topics.keys().filter(|topic| !reading.contains(*topic)) {
            last_seen.insert(topic.clone(), (Instant::now(), FIRST_HEARTBEAT_TIMEOUT));
        }
        sync_topics(&reader, &mut reading, &topics).await;
        let batch = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            batch = reader.next(BATCH, TICK) => batch,
        };
        match batch {
            Ok(events) => {
                for event in events {
                    if let TopicEvent::Record { topic, .. } = &event {
                        last_seen.insert(topic.clone(), (Instant::now(), SILENCE_TIMEOUT));
                    }
                    refused.extend(handle_event(&heartbeats, &topics, event));
                }
            }
            Err(error) => {
                tracing::debug!(%error, "cannot read heartbeats");
                stop.run_until_cancelled(tokio::time::sleep(TICK)).await;
            }
        }
    }
    connection
}

async fn sync_topics(
    reader: &MultiReader,
    reading: &mut BTreeSet<String>,
    topics: &BTreeMap<String, Vec<EngineName>>,
) {
    reading.retain(|topic| topics.contains_key(topic) || reader.remove(topic).is_err());
    for topic in topics.keys() {
        if !reading.contains(topic) {
            // Skip old heartbeats: liveness is based on arrival time.
            match reader.add(topic, Start::End).await {
                Ok(()) => _ = reading.insert(topic.clone()),
                Err(error) => tracing::warn!(%error, "cannot subscribe to a heartbeats topic"),
            }
        }
    }
}

/// Handles one reader event. Returns the topic if the event is an authorization error.
fn handle_event(
    heartbeats: &Heartbeats,
    topics: &BTreeMap<String, Vec<EngineName>>,
    event: TopicEvent,
) -> Option<String> {
    match event {
        TopicEvent::Record { topic, record } => {
            let names = topics.get(&topic).map(Vec::as_slice).unwrap_or_default();
            match Heartbeat::read(&record.value.unwrap_or_default()) {
                Ok(heartbeat) => heartbeats.record_heartbeat(names, &heartbeat, Instant::now()),
                Err(error) => tracing::debug!(topic, %error, "ignoring an invalid heartbeat"),
            }
        }
        TopicEvent::Failed { topic, error } => {
            tracing::debug!(topic, %error, "cannot read a heartbeats topic");
            if matches!(error, decree_kafka::Error::Unauthorized { .. }) {
                let names = topics.get(&topic).map(Vec::as_slice).unwrap_or_default();
                heartbeats.record_read_error(names, &error.to_string(), Instant::now());
                return Some(topic);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use decree_kafka::{Admin, NewRecord, NewTopic, Producer, ProducerSettings};

    use super::*;
    use crate::remediation::detector::suspect::Liveness;

    fn name() -> EngineName {
        EngineName { namespace: "test".into(), name: "engine".into() }
    }

    fn expected(uid: &str) -> ExpectedPod {
        ExpectedPod { uid: uid.into(), pod: uid.into(), class: "a".into(), image: None, runs: true }
    }

    #[tokio::test]
    #[ignore = "needs Kafka: DECREE_KAFKA=host:port"]
    async fn heartbeats_are_received_and_an_agent_that_stops_becomes_suspect() {
        let servers = std::env::var("DECREE_KAFKA").unwrap();
        let run = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_nanos();
        let topic = format!("operator-heartbeats-{run}");
        let connection = Connection::plain(servers.split(','), "test");
        let admin = Admin::open(&connection, Duration::from_secs(5)).unwrap();
        let new = NewTopic { partitions: 1, replication: 1, config: BTreeMap::new() };
        admin.create_topic(&topic, &new).await.unwrap();

        let (heartbeats, mut changed) = Heartbeats::new();
        let interval = Duration::from_millis(200);
        let source = Source::Topic { connection: connection.clone(), topic: topic.clone() };
        let settings = HeartbeatSettings { source, interval, misses: 3, max_lag: None };
        heartbeats.monitor(&name(), settings, vec![expected("a"), expected("b")], Instant::now());
        let stop = CancellationToken::new();
        let running = tokio::spawn({
            let heartbeats = heartbeats.clone();
            let stop = stop.clone();
            async move { heartbeats.run(stop).await }
        });
        let producer = Producer::open(&connection, &ProducerSettings::default()).unwrap();
        let send = async |uid: &str| {
            let value = format!(
                r#"{{"level":1,"pod":"{uid}","uid":"{uid}","class":"a","sequence":1,"incarnation":null,"position":null,
                "head":null,"lag":null,"lagMs":null,"digest":null,"version":1,"state":"Running","ready":true}}"#
            );
            let record = NewRecord { value: Some(value.into()), ..NewRecord::default() };
            producer.send(&topic, &record).await.unwrap();
        };
        let deadline = Instant::now() + Duration::from_secs(30);
        let live = |uid: &str| heartbeats.view(&name(), Instant::now()).agents[uid].liveness;
        while live("a") != Liveness::Live || live("b") != Liveness::Live {
            assert!(Instant::now() < deadline, "both agents become live");
            send("a").await;
            send("b").await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        while changed.try_recv().is_ok() {}
        while changed.try_recv().is_err() {
            assert!(Instant::now() < deadline, "the change is reported");
            send("a").await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        // If the test itself stalled, no heartbeats arrived and no agent is suspect for a moment.
        while live("b") != Liveness::Suspect {
            assert!(Instant::now() < deadline, "the stopped agent becomes suspect");
            send("a").await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        stop.cancel();
        running.await.unwrap();
        admin.delete_topic(&topic).await.unwrap();
    }
}
