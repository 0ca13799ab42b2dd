//! The interface for managing Kafka topics: lookup, creation, configuration and the log's settings entry.

pub mod client;
pub mod conformance;
pub mod memory;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use decree_kafka::{Connection, Right};
use decree_wire::control::Control;
use decree_wire::entry::Body;
use decree_wire::record::{self, Record};
use decree_wire::settings::Settings;

/// The error text of the default [`Topics::trim`].
const TRIM_UNSUPPORTED: &str = "this Kafka client cannot delete records";

/// Provides Kafka clients by connection. There is one per process.
pub trait Clusters: Send + Sync + fmt::Debug {
    /// The client for `connection`. Must return immediately, even if the brokers are unavailable. Callers
    /// with equal connections should share a client.
    ///
    /// # Errors
    /// Fails if the connection settings are invalid.
    fn at(&self, connection: &Connection) -> Result<Arc<dyn Topics>, Error>;
}

/// Topic operations on one Kafka cluster.
///
/// Every call must finish within about ten seconds and must not block its thread.
#[async_trait]
pub trait Topics: Send + Sync + fmt::Debug {
    /// The number of brokers.
    async fn brokers(&self) -> Result<usize, Error>;

    /// Describes a topic. Returns `None` only if the cluster confirms that it does not exist.
    async fn topic(&self, name: &str) -> Result<Option<Topic>, Error>;

    /// Creates a topic with one partition, and returns once it is readable and writable.
    ///
    /// If the topic exists, this must fail with [`Error::Exists`] and leave it unchanged. Once the topic is
    /// created, it must not return an error for which [`created_nothing`](Error::created_nothing) is true. After
    /// any other error the topic may exist.
    async fn create(&self, name: &str, topic: &NewTopic) -> Result<Topic, Error>;

    /// Sets the given configuration entries. Must leave all others unchanged.
    async fn set_config(&self, name: &str, entries: &Config) -> Result<(), Error>;

    /// Checks that the ACLs grant `rights` on the topic. Must fail with [`Error::Unauthorized`], naming the
    /// operation, if the cluster reports one as denied. Must not do so if the cluster reports nothing about
    /// ACLs.
    async fn may(&self, name: &str, rights: &[Right]) -> Result<(), Error>;

    /// The topic's first retained position. It is 0 if no records were deleted.
    async fn start(&self, name: &str) -> Result<u64, Error>;

    /// Deletes the records before the position `before`. Must fail with [`Error::Replaced`] and delete nothing
    /// if the topic's ID is not `id`. Records that are already deleted are not an error.
    ///
    /// The default implementation fails with [`Error::Invalid`].
    async fn trim(&self, _name: &str, _id: &str, _before: u64) -> Result<(), Error> {
        Err(Error::Invalid(TRIM_UNSUPPORTED.into()))
    }

    /// Deletes a topic. If `id` is given and differs from the topic's, this must fail with
    /// [`Error::Replaced`] and keep the topic. A missing topic is not an error.
    async fn delete(&self, name: &str, id: Option<&str>) -> Result<(), Error>;

    /// Finds the first settings entry at or after `from` (default: the start). Must read only the topic with
    /// ID `id`, and must return [`Scan::Unfinished`] instead of reading without bound.
    async fn scan(&self, name: &str, id: &str, from: Option<u64>) -> Result<Scan, Error>;

    /// Appends a settings entry, and returns once it is ordered and durable. After an error the entry may
    /// still be in the log, so scan before appending again.
    async fn append_settings(&self, name: &str, settings: &Settings) -> Result<(), Error>;

    /// The consumer groups whose names start with `prefix`. Should query the brokers at most every few
    /// minutes, across all callers.
    async fn groups(&self, prefix: &str) -> Result<Vec<String>, Error>;

    /// The subset of `groups` that have a committed offset in `topic`.
    async fn committed(&self, groups: &[String], topic: &str) -> Result<Vec<String>, Error>;

    /// Deletes consumer groups. Must skip, without failing, groups that have members or do not exist.
    async fn delete_groups(&self, groups: &[String]) -> Result<(), Error>;
}

/// A topic's configuration.
pub type Config = BTreeMap<String, String>;

/// A topic as described by the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// The topic ID, which identifies the log's incarnation.
    pub id: String,
    /// The number of partitions.
    pub partitions: i32,
    /// The replication factor of partition 0.
    pub replication: i32,
    /// The effective configuration, including broker defaults.
    pub config: Arc<Config>,
}

/// A single-partition topic to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    /// The replication factor.
    pub replication: i32,
    /// Topic-level configuration.
    pub config: Config,
}

/// The result of scanning for the first settings entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scan {
    /// A settings entry was found.
    Settings {
        /// The entry's position.
        position: u64,
        /// The entry's content.
        settings: Box<Settings>,
    },
    /// The first settings entry has a format that this build cannot parse. Holds the parse error.
    Unreadable(String),
    /// The scan reached the end of the log without finding one.
    None {
        /// The position of the next entry. It is 0 if nothing was ever written.
        next: u64,
    },
    /// The scan ran out of time, and should be resumed later.
    Unfinished {
        /// The position to resume from.
        next: u64,
        /// The last known end of the log.
        end: u64,
    },
}

/// The result of a scan that has reached this record, if it is a settings entry.
pub(crate) fn settings_entry(position: u64, record: &Record) -> Option<Scan> {
    match record::decode(record) {
        Body::Control(Control::Settings(settings)) => {
            Some(Scan::Settings { position, settings: Box::new(settings) })
        }
        Body::Control(Control::Unknown { kind, reason }) if kind == "settings" => {
            Some(Scan::Unreadable(reason))
        }
        Body::Control(_) | Body::Command(_) | Body::Void(_) => None,
    }
}

/// The reason a Kafka operation failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// No broker responded.
    #[error("{0}")]
    Unreachable(String),
    /// The brokers rejected the SASL credentials or client certificate.
    #[error("{0}")]
    Unauthenticated(String),
    /// The brokers' certificate is not trusted.
    #[error("{0}")]
    Untrusted(String),
    /// The ACLs deny the operation.
    #[error("{0}")]
    Unauthorized(String),
    /// The Secrets that the spec references are missing or invalid.
    #[error("{message}")]
    NoCredentials {
        /// The condition reason.
        reason: &'static str,
        /// What is wrong with the Secrets.
        message: String,
    },
    /// The configured certificate or key cannot be used.
    #[error("{0}")]
    Unusable(String),
    /// The topic already exists.
    #[error("topic {0} already exists")]
    Exists(String),
    /// The topic does not exist.
    #[error("topic {0} does not exist")]
    Missing(String),
    /// The topic was deleted and recreated.
    #[error("topic {0} was deleted and recreated")]
    Replaced(String),
    /// The consumer group still has members.
    #[error("consumer group {0} has members")]
    InUse(String),
    /// The cluster rejected the request as invalid. Retrying will not help.
    #[error("{0}")]
    Invalid(String),
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// Whether the same call may succeed later.
    #[must_use]
    pub fn retryable(&self) -> bool {
        match self {
            Self::Unreachable(_)
            | Self::Unauthenticated(_)
            | Self::Untrusted(_)
            | Self::Unauthorized(_)
            | Self::Exists(_)
            | Self::Missing(_)
            | Self::Replaced(_)
            | Self::InUse(_)
            | Self::Failed(_) => true,
            Self::NoCredentials { .. } | Self::Unusable(_) | Self::Invalid(_) => false,
        }
    }

    /// Whether the failure is caused by credentials or TLS trust.
    #[must_use]
    pub fn is_credential_error(&self) -> bool {
        matches!(
            self,
            Self::Unauthenticated(_) | Self::Untrusted(_) | Self::NoCredentials { .. } | Self::Unusable(_)
        )
    }

    /// Whether a failed [`Topics::create`] definitely created no topic.
    #[must_use]
    pub fn created_nothing(&self) -> bool {
        matches!(self, Self::Exists(_) | Self::Unauthorized(_) | Self::Invalid(_))
    }

    /// The reason code for conditions, Events and metrics.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Unreachable(_) => "KafkaUnreachable",
            Self::Unauthenticated(_) => "KafkaUnauthenticated",
            Self::Untrusted(_) => "UntrustedCertificate",
            Self::Unauthorized(_) => "KafkaUnauthorized",
            Self::NoCredentials { reason, .. } => reason,
            Self::Unusable(_) => "CredentialsUnusable",
            Self::Exists(_) | Self::Missing(_) | Self::Replaced(_) => "TopicChanging",
            Self::InUse(_) => "GroupInUse",
            Self::Invalid(_) => "KafkaRefuses",
            Self::Failed(_) => "KafkaError",
        }
    }
}
