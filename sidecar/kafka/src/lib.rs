//! The Kafka client library shared by the operator and the sidecar, built on librdkafka.
//!
//! | Type | Purpose |
//! | --- | --- |
//! | [`Admin`] | Manages topics, topic configuration, offsets and consumer groups |
//! | [`Producer`] | Appends records, acknowledged by all in-sync replicas |
//! | [`Mirror`] | Publishes records in order, optionally in transactions |
//! | [`Reader`] | Reads one topic in order and detects truncation or recreation |
//! | [`MultiReader`] | Tails many topics on a best-effort basis |
//! | [`ProducerQuotas`] | Manages producer quotas, without librdkafka, which has no API for them |
//!
//! The crate does not depend on Kubernetes or Decree's entry format, and it uses only partition 0. Every call
//! has a timeout and every queue is bounded. Clients own threads and buffers, so share [`Admin`],
//! [`Producer`] and [`MultiReader`] among callers that use the same brokers and credentials.
//!
//! The allocator helpers [`give_back`], [`prepare_heap`] and [`share_heap`] are here because this is the only
//! crate that allows `unsafe` code.

mod connection;
mod error;
mod record;
mod topic;

mod client;
mod connection_failure;
mod native;
mod protocol;

mod admin;
mod offsets;
mod propagation;
mod quotas;
mod topics;

mod allocator;
mod consumer;
mod multi_reader;
mod producer;
mod publisher;
mod reader;

pub use admin::Admin;
pub use allocator::{give_back, prepare_heap, share_heap};
pub use connection::{ClientCertificate, Connection, Mechanism, ProducerSettings, Sasl, Tls};
pub use error::{Error, Result};
pub use multi_reader::{Heard, MultiReader, Start};
pub use offsets::Watermarks;
pub use producer::{Delivery, Producer};
pub use propagation::Everywhere;
pub use publisher::{Guarantee, Mirror};
pub use quotas::ProducerQuotas;
pub use reader::{Fetched, Reader, ReaderSettings, read_one};
pub use record::{Header, MAX_HEADERS, MAX_VALUE, NewRecord, Record, Sent};
pub use topic::{ConfigEntry, NewTopic, Right, Topic};

/// The only partition of an engine's topics.
pub const PARTITION: i32 = 0;
