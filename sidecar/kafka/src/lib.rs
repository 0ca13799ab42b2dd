//! The Kafka client library shared by the operator and the sidecar, built on librdkafka.
//!
//! | Type | Purpose |
//! | --- | --- |
//! | [`Admin`] | Manages topics, topic configuration, offsets and consumer groups |
//! | [`Producer`] | Appends records, acknowledged by all in-sync replicas |
//! | [`Mirror`] | Publishes records in order, optionally in transactions |
//! | [`Reader`] | Reads one topic in order and detects truncation or recreation |
//! | [`MultiReader`] | Tails many topics on a best-effort basis |
//! | [`HeadReader`] | Gets a topic's end from a leader that the other replicas confirm, without librdkafka |
//! | [`ProducerQuotas`] | Manages producer quotas, without librdkafka, which has no API for them |
//!
//! The crate does not depend on Kubernetes or Decree's entry format, and it uses only partition 0. Every call
//! has a timeout and every queue is bounded. Clients own threads and buffers, so share [`Admin`],
//! [`Producer`] and [`MultiReader`] among callers that use the same brokers and credentials.
//!
//! The allocator helpers [`trim_heap_periodically`], [`prepare_heap`] and [`share_heap`], and the sidecar's
//! memory-mapped files, are here because this is the only crate that allows `unsafe` code.
//!
//! Without the default feature `client`, the crate has only those helpers and the connection settings. It then
//! needs neither librdkafka nor OpenSSL.

mod allocator;
mod connection;
mod native;

pub use allocator::{prepare_heap, release_large_blocks, share_heap, trim_heap_periodically};
pub use connection::{
    ClientCertificate, Connection, Mechanism, OAuth, ProducerSettings, Sasl, Tls, sts_endpoint,
};
#[doc(hidden)]
pub use native::{MappedFile, Mapping};

#[cfg(feature = "client")]
mod admin;
#[cfg(feature = "client")]
mod client;
#[cfg(feature = "client")]
mod connection_failure;
#[cfg(feature = "client")]
mod consumer;
#[cfg(feature = "client")]
mod damage;
#[cfg(feature = "client")]
mod error;
#[cfg(feature = "client")]
mod head;
#[cfg(feature = "client")]
mod known_brokers;
#[cfg(feature = "client")]
mod multi_reader;
#[cfg(feature = "client")]
mod oauth;
#[cfg(feature = "client")]
mod offsets;
#[cfg(feature = "client")]
mod producer;
#[cfg(feature = "client")]
mod propagation;
#[cfg(feature = "client")]
mod protocol;
#[cfg(feature = "client")]
mod publisher;
#[cfg(feature = "client")]
mod quotas;
#[cfg(feature = "client")]
mod reader;
#[cfg(feature = "client")]
mod record;
#[cfg(feature = "client")]
mod tls;
#[cfg(feature = "client")]
mod topic;
#[cfg(feature = "client")]
mod topics;

#[cfg(feature = "client")]
pub use self::{
    admin::Admin,
    error::{Error, Result},
    head::HeadReader,
    multi_reader::{MultiReader, Start, TopicEvent},
    offsets::Watermarks,
    producer::{Delivery, Producer},
    propagation::PropagationWaiter,
    publisher::{Guarantee, Mirror},
    quotas::ProducerQuotas,
    reader::{Fetched, Reader, ReaderSettings, read_one},
    record::{Header, MAX_HEADERS, MAX_VALUE, NewRecord, Record, Sent},
    topic::{ConfigEntry, NO_TOPIC_ID, NewTopic, Right, Topic},
};

/// The only partition of an engine's topics.
#[cfg(feature = "client")]
const PARTITION: i32 = 0;
