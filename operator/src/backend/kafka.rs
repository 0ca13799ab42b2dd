//! The Kafka backend: topics and their configuration, credentials, consumer groups and quotas.

pub mod concurrency;
mod conditions;
pub mod consumer_groups;
pub mod credentials;
pub(crate) mod quotas;
pub mod replication;
pub mod topic_config;
pub mod topics;
