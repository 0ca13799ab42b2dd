//! The Kafka backend: topics and their configuration, credentials and consumer groups.

pub mod concurrency;
mod conditions;
pub mod consumer_groups;
pub mod credentials;
pub mod replication;
pub mod topic_config;
pub mod topics;
