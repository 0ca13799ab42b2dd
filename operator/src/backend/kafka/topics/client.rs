//! Manages topics on a real Kafka cluster. Engines with the same brokers and credentials share one admin
//! client.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use decree_crds::labels;
use decree_kafka::{
    Admin, Connection, Header, NewRecord, Producer, ProducerSettings, Reader, ReaderSettings, Right,
};
use decree_wire::control::Control;
use decree_wire::record::{self, Record};
use decree_wire::settings::Settings;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::model::credentials::KAFKA_CLIENT_ID;

use super::{Clusters, Config, Error, NewTopic, Scan, Topic, Topics};

/// Timeout for one broker request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an "unreachable" error is cached. Calls fail fast meanwhile, so that many engines on a broken
/// cluster do not occupy every worker.
pub(crate) const UNREACHABLE_FOR: Duration = Duration::from_secs(2);
/// Timeout for a new topic to become visible and have a leader.
const VISIBLE_WITHIN: Duration = Duration::from_secs(10);
/// Time limit for one scan for a settings entry.
const SCAN_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the list of consumer groups is cached. Every engine on the cluster needs it.
const GROUP_CACHE_TTL: Duration = Duration::from_secs(240);
/// A scan's prefetch size and batch size.
const SCAN_KBYTES: u32 = 1024;
const SCAN_RECORDS: usize = 500;

/// The clients of all Kafka clusters in use, by connection.
#[derive(Debug, Default)]
pub(crate) struct KafkaClusters {
    open: Mutex<HashMap<Connection, Weak<KafkaTopics>>>,
}

impl Clusters for KafkaClusters {
    fn at(&self, connection: &Connection) -> Result<Arc<dyn Topics>, Error> {
        let mut key = connection.clone();
        key.bootstrap_servers.sort_unstable();
        let mut open = self.open.lock();
        if let Some(topics) = open.get(&key).and_then(Weak::upgrade) {
            return Ok(topics);
        }
        open.retain(|_, topics| topics.strong_count() > 0);
        let topics = Arc::new(KafkaTopics::open(connection.clone())?);
        open.insert(key, Arc::downgrade(&topics));
        Ok(topics)
    }
}

/// Topic operations on one Kafka cluster.
#[derive(Debug)]
pub(crate) struct KafkaTopics {
    connection: Connection,
    admin: Admin,
    unreachable: Mutex<Option<(Instant, Error)>>,
    /// The cached list of Decree's consumer groups, and when it was fetched.
    groups: tokio::sync::Mutex<Option<(Instant, Vec<String>)>>,
}

impl KafkaTopics {
    /// Creates the admin client, which connects in the background.
    ///
    /// # Errors
    /// Fails if the connection settings are invalid.
    pub(crate) fn open(connection: Connection) -> Result<Self, Error> {
        let admin = Admin::open(&connection, REQUEST_TIMEOUT)?;
        Ok(Self { connection, admin, unreachable: Mutex::default(), groups: tokio::sync::Mutex::default() })
    }

    /// Runs `call`, or fails fast if the cluster was recently unreachable.
    async fn request<T>(&self, call: impl Future<Output = decree_kafka::Result<T>>) -> Result<T, Error> {
        let recent = self.unreachable.lock().clone();
        if let Some((since, error)) = recent
            && since.elapsed() < UNREACHABLE_FOR
        {
            return Err(error);
        }
        let result = call.await.map_err(Error::from);
        let mut unreachable = self.unreachable.lock();
        *unreachable = match &result {
            Err(error @ Error::Unreachable(_)) => Some((Instant::now(), error.clone())),
            _ => None,
        };
        result
    }

    /// The topic, and whether it has a leader.
    ///
    /// Brokers learn of a new topic at different times, and a broker cut off from the controllers never does.
    /// A topic therefore counts as absent only if the controller confirms it.
    async fn describe(&self, name: &str) -> Result<Option<(Topic, bool)>, Error> {
        let Some(found) = self.request(self.admin.topic(name)).await? else {
            return self.confirm_absent(name).await.map(|()| None);
        };
        // A different broker may serve this request. `Missing` then means that metadata is still propagating.
        let config = self.request(self.admin.topic_config(name)).await?;
        let config: Config =
            config.into_iter().filter_map(|(key, entry)| entry.value.map(|value| (key, value))).collect();
        let config = config.into();
        let decree_kafka::Topic { id, partitions, replication, has_leader } = found;
        Ok(Some((Topic { id, partitions, replication, config }, has_leader)))
    }

    async fn confirm_absent(&self, name: &str) -> Result<(), Error> {
        match self.request(self.admin.is_topic_taken(name)).await {
            Ok(true) => Err(Error::Missing(name.to_owned())),
            // This check needs the Create ACL. Without it, the caller checks again before trusting the result.
            Ok(false) | Err(Error::Unauthorized(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn verify_id(&self, name: &str, id: &str) -> Result<(), Error> {
        let topic = self.request(self.admin.topic(name)).await?.ok_or_else(|| Error::Missing(name.into()))?;
        if topic.id == id { Ok(()) } else { Err(Error::Replaced(name.to_owned())) }
    }

    async fn wait_until_visible(&self, name: &str) -> Result<Topic, Error> {
        let deadline = Instant::now() + VISIBLE_WITHIN;
        loop {
            match self.describe(name).await {
                Ok(Some((topic, true))) => return Ok(topic),
                Ok(Some((_, false)) | None) | Err(Error::Missing(_)) => {} // Metadata is still propagating.
                Err(error) => return Err(error),
            }
            if Instant::now() >= deadline {
                return Err(Error::Failed(format!(
                    "topic {name} was created but has no leader after {VISIBLE_WITHIN:?}"
                )));
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    async fn read(&self, name: &str, id: &str, from: u64, end: u64) -> Result<Scan, Error> {
        let from_offset = i64::try_from(from).unwrap_or(i64::MAX);
        let mut settings = ReaderSettings::new(name, from_offset, KAFKA_CLIENT_ID).with_topic_id(id);
        settings.queue_kbytes = SCAN_KBYTES;
        let mut reader = Reader::open(&self.connection, settings)?;
        let deadline = Instant::now() + SCAN_TIMEOUT;
        loop {
            let remaining = deadline.saturating_duration_since(Instant::now());
            let fetched =
                self.request(reader.next(SCAN_RECORDS, SCAN_KBYTES as usize * 1024, remaining)).await?;
            let caught_up = fetched.caught_up();
            let next = u64::try_from(fetched.next).unwrap_or(from);
            if let Some(found) = fetched.records.into_iter().find_map(first_settings) {
                return Ok(found);
            }
            if caught_up {
                return Ok(Scan::None { next });
            }
            if Instant::now() >= deadline {
                return Ok(Scan::Unfinished { next, end: end.max(next) });
            }
        }
    }
}

fn first_settings(read: decree_kafka::Record) -> Option<Scan> {
    let position = u64::try_from(read.offset).unwrap_or(0);
    let headers = read.headers.into_iter().map(|header| (header.name, header.value)).collect();
    crate::backend::log::settings_entry(position, &Record { value: read.value, headers })
}

#[async_trait]
impl Topics for KafkaTopics {
    async fn brokers(&self) -> Result<usize, Error> {
        self.request(self.admin.brokers()).await
    }

    async fn topic(&self, name: &str) -> Result<Option<Topic>, Error> {
        Ok(self.describe(name).await?.map(|(topic, _)| topic))
    }

    async fn create(&self, name: &str, topic: &NewTopic) -> Result<Topic, Error> {
        let NewTopic { replication, config } = topic.clone();
        let new = decree_kafka::NewTopic { partitions: 1, replication, config };
        self.request(self.admin.create_topic(name, &new)).await?;
        // The topic exists now, so a later authorization error must not imply that nothing was created.
        self.wait_until_visible(name).await.map_err(|error| match error.created_nothing() {
            true => Error::Failed(format!("topic {name} was created but cannot be described: {error}")),
            false => error,
        })
    }

    async fn set_config(&self, name: &str, entries: &BTreeMap<String, String>) -> Result<(), Error> {
        self.request(self.admin.set_topic_config(name, entries)).await
    }

    async fn may(&self, name: &str, rights: &[Right]) -> Result<(), Error> {
        self.request(self.admin.check_acls(name, rights)).await
    }

    async fn start(&self, name: &str) -> Result<u64, Error> {
        let marks = self.request(self.admin.watermarks(name)).await?;
        Ok(u64::try_from(marks.low).unwrap_or(0))
    }

    async fn trim(&self, name: &str, id: &str, before: u64) -> Result<(), Error> {
        let before =
            i64::try_from(before).map_err(|_| Error::Invalid(format!("{before} is not a Kafka offset")))?;
        // The request carries no topic ID, so verify it first.
        self.verify_id(name, id).await?;
        self.request(self.admin.trim(name, before)).await.map(drop)
    }

    async fn delete(&self, name: &str, id: Option<&str>) -> Result<(), Error> {
        match self.request(self.admin.topic(name)).await? {
            // One broker's metadata may be stale. Confirm with the controller.
            None => self.confirm_absent(name).await,
            Some(topic) if id.is_some_and(|id| topic.id != id) => Err(Error::Replaced(name.to_owned())),
            Some(_) => match self.request(self.admin.delete_topic(name)).await {
                Err(Error::Missing(_)) => Ok(()),
                result => result,
            },
        }
    }

    async fn scan(&self, name: &str, id: &str, from: Option<u64>) -> Result<Scan, Error> {
        let marks = self.request(self.admin.watermarks(name)).await?;
        let offset = |offset: i64| u64::try_from(offset).unwrap_or(0);
        let low = offset(marks.low);
        let high = offset(marks.high);
        let from = from.unwrap_or(low).max(low);
        // Watermarks carry no topic ID, so verify it before reporting that there is nothing to read.
        if from >= high {
            self.verify_id(name, id).await?;
            return Ok(Scan::None { next: high });
        }
        self.read(name, id, from, high).await
    }

    async fn append_settings(&self, name: &str, settings: &Settings) -> Result<(), Error> {
        let failed =
            |detail: String| Error::Failed(format!("cannot append a settings entry to {name}: {detail}"));
        let Record { value, mut headers } =
            record::encode_control(&Control::Settings(settings.clone().with_new_key()))
                .map_err(|error| failed(error.to_string()))?;
        headers.extend(record::event_identity(record::CONTROL_SOURCE, &uuid::Uuid::now_v7().to_string()));
        let headers = headers.into_iter().map(|(name, value)| Header { name, value }).collect();
        // Use a temporary producer: this happens once per log epoch, and a producer costs threads.
        let producer = Producer::open(
            &self.connection,
            &ProducerSettings { delivery_limit: REQUEST_TIMEOUT, queue_records: 10, queue_kbytes: 1024 },
        )?;
        self.request(producer.send(name, &NewRecord { value, headers, ..NewRecord::default() })).await?;
        Ok(())
    }

    async fn groups(&self, prefix: &str) -> Result<Vec<String>, Error> {
        // Hold the lock during the request, so that concurrent callers reuse its result.
        let mut cached = self.groups.lock().await;
        if cached.as_ref().is_none_or(|(since, _)| since.elapsed() >= GROUP_CACHE_TTL) {
            let mut listed = self.request(self.admin.groups()).await?;
            listed.retain(|group| group.starts_with(labels::CONSUMER_GROUPS));
            *cached = Some((Instant::now(), listed));
        }
        let listed = cached.iter().flat_map(|(_, listed)| listed);
        Ok(listed.filter(|group| group.starts_with(prefix)).cloned().collect())
    }

    async fn committed(&self, groups: &[String], topic: &str) -> Result<Vec<String>, Error> {
        let mut committed = Vec::new();
        for group in groups {
            if self.request(self.admin.committed(group, topic)).await?.is_some() {
                committed.push(group.clone());
            }
        }
        Ok(committed)
    }

    async fn delete_groups(&self, groups: &[String]) -> Result<(), Error> {
        for group in groups {
            match self.request(self.admin.delete_group(group)).await {
                Ok(()) => {
                    let mut cached = self.groups.lock().await;
                    if let Some((_, listed)) = cached.as_mut() {
                        listed.retain(|kept| kept != group);
                    }
                }
                Err(Error::InUse(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

impl From<decree_kafka::Error> for Error {
    fn from(error: decree_kafka::Error) -> Self {
        use decree_kafka::Error as Kafka;
        let text = error.to_string();
        match error {
            // To the user, a timeout and a refused connection both mean that Kafka is unavailable.
            Kafka::Unreachable { .. } | Kafka::Timeout { .. } => Self::Unreachable(text),
            Kafka::Unauthenticated { .. } => Self::Unauthenticated(text),
            Kafka::Untrusted { .. } => Self::Untrusted(text),
            Kafka::Unauthorized { .. } => Self::Unauthorized(text),
            Kafka::Unusable { .. } => Self::Unusable(text),
            Kafka::TopicMissing { topic, .. } => Self::Missing(topic),
            Kafka::TopicExists { topic, .. } => Self::Exists(topic),
            Kafka::TopicReplaced { topic, .. } => Self::Replaced(topic),
            Kafka::GroupInUse { group } => Self::InUse(group),
            Kafka::Invalid { .. } | Kafka::TooLarge { .. } => Self::Invalid(text),
            Kafka::OutOfRange { .. }
            | Kafka::Truncated { .. }
            | Kafka::QueueFull { .. }
            | Kafka::NotDelivered { .. }
            | Kafka::DeliveryUnknown { .. }
            | Kafka::Fenced { .. }
            | Kafka::Failed { .. } => Self::Failed(text),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::backend::kafka::topics::conformance;

    #[tokio::test]
    async fn an_unreachable_cluster_returns_an_error_that_is_cached_briefly() {
        let clusters = KafkaClusters::default();
        let topics = clusters.at(&Connection::plain(["127.0.0.1:1"], KAFKA_CLIENT_ID)).unwrap();
        let error = topics.brokers().await.unwrap_err();
        assert_eq!(error.reason(), "KafkaUnreachable");
        assert!(error.to_string().contains("127.0.0.1:1"), "{error}");
        tokio::time::pause();
        assert_eq!(topics.topic("t").now_or_never().expect("no request is sent").unwrap_err(), error);
    }

    #[tokio::test]
    #[ignore = "needs Kafka: DECREE_KAFKA=host:port"]
    async fn the_kafka_client_passes_the_conformance_suite() {
        let servers = std::env::var("DECREE_KAFKA").unwrap();
        let topics = KafkaTopics::open(Connection::plain(servers.split(','), KAFKA_CLIENT_ID)).unwrap();
        let run = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_nanos();
        conformance::all(&topics, &format!("operator-suite-{run}")).await;
        for name in conformance::names(&format!("operator-suite-{run}")) {
            topics.delete(&name, None).await.unwrap(); // The suite already deleted one of them.
        }
    }
}
