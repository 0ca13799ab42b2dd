//! The Pulsar backend: inspects and provisions an engine's topics, and reads and writes its settings entries.

use std::sync::Arc;
use std::time::Duration;

use decree_pulsar::{Admin, Connection, Index, LogMessage, LogTopic, Producer, Retention, index_topic};
use decree_wire::control::Control;
use decree_wire::record::{self, CONTROL_SOURCE};
use decree_wire::settings::Settings;
use tokio::time::{Instant, timeout_at};

use crate::backend::log::{self, Config, Error, Scan, Topic};
use crate::model::conditions::{Problem, Resolution};

/// How long one scan reads before it reports its progress.
const SCAN_TIMEOUT: Duration = Duration::from_secs(5);
/// The key in [`Topic::config`] that is present if the topic's policies may delete messages.
const LIMITED_RETENTION: &str = "limitedRetention";

/// The operator's access to one Pulsar cluster.
#[derive(Debug)]
pub struct Cluster {
    connection: Connection,
    admin: Admin,
}

impl Cluster {
    /// Creates the clients without connecting.
    ///
    /// # Errors
    /// Fails if the CA bundle is invalid.
    pub async fn new(connection: &Connection, admin_url: &str) -> Result<Self, Error> {
        Ok(Self { connection: connection.clone(), admin: Admin::new(admin_url, connection).await? })
    }

    /// Describes a topic, without an ID. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the admin API cannot be used or the topic is partitioned.
    pub async fn topic(&self, name: &str) -> Result<Option<Topic>, Error> {
        if !self.admin.exists(name).await? {
            return Ok(None);
        }
        let retains_everything = self.admin.retains_everything(name).await?;
        let ack_quorum = self.admin.ack_quorum(name).await?;
        Ok(Some(described(String::new(), retains_everything, ack_quorum)))
    }

    /// Describes a log topic. Returns `None` if it does not exist or is empty.
    ///
    /// # Errors
    /// Fails if the cluster cannot be used or the topic is partitioned.
    pub async fn log(&self, name: &str) -> Result<Option<Topic>, Error> {
        let Some(topic) = self.topic(name).await? else { return Ok(None) };
        match LogTopic::find(&self.connection, name).await {
            Ok(log) => Ok(Some(Topic { id: log.id, ..topic })),
            Err(decree_pulsar::Error::Missing(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Creates a topic unless it exists, and sets its retention.
    ///
    /// # Errors
    /// Fails if the admin API cannot be used or the topic is partitioned.
    pub async fn provision(&self, name: &str, retention: Retention) -> Result<(), Error> {
        Ok(self.admin.provision(name, retention).await?)
    }

    /// Provisions a log topic and starts the log. Returns its ID.
    ///
    /// # Errors
    /// Fails if the cluster cannot be used. The log may have been started.
    pub(crate) async fn start_log(&self, name: &str) -> Result<String, Error> {
        self.provision(name, Retention::Unlimited).await?;
        Ok(LogTopic::start(&self.connection, name).await?.id)
    }

    /// Finds the first settings entry at or after `from` in the log with this ID.
    ///
    /// # Errors
    /// Fails if the log cannot be read or was replaced.
    pub(crate) async fn scan(&self, name: &str, id: &str, from: u64) -> Result<Scan, Error> {
        let log = LogTopic::find(&self.connection, name).await?;
        if log.id != id {
            return Err(Error::Replaced(name.to_owned()));
        }
        let last = log.last;
        let mut index = Index::load(log).await?;
        let mut reader = index.reader(from);
        let deadline = Instant::now() + SCAN_TIMEOUT;
        let start = reader.counted();
        while !reader.has_read(last) && Instant::now() < deadline {
            let Ok(messages) = timeout_at(deadline, reader.next()).await else { break };
            if let Some(found) = messages?.into_iter().find_map(settings_entry) {
                return Ok(found);
            }
        }
        let next = reader.counted().max(from);
        if reader.has_read(last) {
            return Ok(Scan::None { next });
        }
        if reader.counted() == start {
            return Err(Error::Unreachable(format!("topic {name} could not be read in time")));
        }
        // The next scan must not count the same messages again.
        self.provision(&index_topic(name), Retention::Unlimited).await?;
        index.store_progress(&reader).await?;
        Ok(Scan::Unfinished { next, end: next })
    }

    /// Appends a settings entry.
    ///
    /// # Errors
    /// Fails if no receipt arrives. The entry may still be in the log.
    pub async fn append_settings(&self, name: &str, settings: &Settings) -> Result<(), Error> {
        let record = record::encode_control(&Control::Settings(settings.clone().with_new_key()));
        let mut record = record.map_err(|error| Error::Invalid(error.to_string()))?;
        record.headers.extend(record::event_identity(CONTROL_SOURCE, &uuid::Uuid::now_v7().to_string()));
        Producer::new(self.connection.clone(), name.to_owned()).send(record).await?;
        Ok(())
    }
}

/// A Pulsar topic in the form that the planner reads.
pub(crate) fn described(id: String, retains_everything: bool, ack_quorum: i32) -> Topic {
    let config: Config =
        (!retains_everything).then(|| (LIMITED_RETENTION.into(), String::new())).into_iter().collect();
    Topic { id, partitions: 1, replication: ack_quorum, config: Arc::new(config) }
}

/// Whether a topic's policies keep all of its messages forever.
pub(crate) fn retains_everything(topic: &Topic) -> bool {
    !topic.config.contains_key(LIMITED_RETENTION)
}

fn settings_entry(LogMessage { position, record, .. }: LogMessage) -> Option<Scan> {
    log::settings_entry(position, &record.ok()?)
}

impl From<decree_pulsar::Error> for Error {
    fn from(error: decree_pulsar::Error) -> Self {
        use decree_pulsar::Error as Pulsar;
        match error {
            Pulsar::Unreachable(detail) | Pulsar::Unknown(detail) => Self::Unreachable(detail),
            Pulsar::Refused(detail) => Self::Unauthenticated(detail),
            Pulsar::Untrusted(detail) => Self::Untrusted(detail),
            Pulsar::Missing(topic) => Self::Missing(topic),
            Pulsar::Replaced(topic) => Self::Replaced(topic),
            Pulsar::Invalid(detail) | Pulsar::TooLarge(detail) => Self::Invalid(detail),
            Pulsar::Full => Self::Failed(error.to_string()),
        }
    }
}

impl Problem {
    /// The problem for a failed Pulsar request by the operator.
    pub fn pulsar(error: &Error) -> Self {
        let (reason, message) = match error {
            Error::Unreachable(detail) | Error::Failed(detail) => (
                "PulsarUnreachable",
                format!(
                    "The operator cannot reach Pulsar: {detail}. Check that the brokers are running, and that \
                     spec.pulsar.serviceUrl and adminUrl are correct."
                ),
            ),
            Error::Unauthenticated(detail) => (
                "PulsarUnauthorized",
                format!(
                    "Pulsar rejects the operator: {detail}. Check the token in spec.pulsar.adminToken or token, and its \
                     permissions (see docs/how-to/pulsar.md)."
                ),
            ),
            Error::Untrusted(detail) => (
                error.reason(),
                format!(
                    "The operator cannot connect to Pulsar: {detail}. Set spec.pulsar.tls.caSecret to the brokers' CA."
                ),
            ),
            Error::Invalid(detail) => (
                "PulsarTopicInvalid",
                format!(
                    "The operator cannot use a Pulsar topic: {detail}. Its namespace must exist and allow topic \
                     policies, and it must not be partitioned."
                ),
            ),
            error => (error.reason(), error.to_string()),
        };
        Self { reason, message, cure: if error.retryable() { Resolution::Time } else { Resolution::Person } }
    }
}
