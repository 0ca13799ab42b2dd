//! The interface for managing Kafka topics: lookup, creation, configuration and the log's settings entry.

pub mod client;
pub mod conformance;
#[cfg(test)]
pub(crate) mod memory;

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use decree_kafka::{Connection, Right};
use decree_wire::settings::Settings;

pub use crate::backend::log::{Config, Error, Scan, Topic};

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

/// A single-partition topic to create.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTopic {
    /// The replication factor.
    pub replication: i32,
    /// Topic-level configuration.
    pub config: Config,
}
