//! Publishes heartbeats to the engine's Kafka heartbeat topic.

use async_trait::async_trait;
use bytes::Bytes;
use decree_kafka::{Connection, NewRecord, Producer, ProducerSettings};
use decree_wire::heartbeat::Heartbeat;

use super::convert;
use crate::backend::heartbeat::{Publish, to_record};
use crate::log::Error;
use crate::log::failures::{BlockedOperations, Operation};

/// Publishes heartbeats to a Kafka topic.
#[derive(Debug)]
pub(crate) struct TopicPublisher {
    producer: Producer,
    name: String,
    blocked: BlockedOperations,
    isolated: bool,
}

impl TopicPublisher {
    /// Creates a publisher for the topic `name` that shares `producer` with proposals.
    pub(crate) fn new(producer: Producer, name: String, blocked: BlockedOperations) -> Self {
        Self { producer, name, blocked, isolated: false }
    }

    /// Creates a publisher with its own producer and client ID, which a quota on the agent's ID does not cover.
    pub(crate) fn isolated(
        mut connection: Connection,
        name: String,
        blocked: BlockedOperations,
    ) -> Result<Self, Error> {
        // A pod's name cannot contain an underscore, so this is not another agent's ID.
        connection.client_id.push_str("_heartbeats");
        let producer =
            Producer::open(&connection, &ProducerSettings::default()).map_err(super::error::error)?;
        Ok(Self { producer, name, blocked, isolated: true })
    }
}

#[async_trait]
impl Publish for TopicPublisher {
    async fn publish(&self, heartbeat: &Heartbeat) -> Result<(), String> {
        let record = NewRecord {
            key: Some(Bytes::copy_from_slice(heartbeat.pod.as_bytes())),
            ..convert::to_kafka(to_record(heartbeat)?)
        };
        let sent = self.producer.send(&self.name, &record).await;
        let refused = matches!(sent, Err(decree_kafka::Error::Unauthorized { .. }));
        if refused || sent.is_ok() {
            self.blocked.record(Operation::Heartbeat, sent.as_ref().err().map(ToString::to_string));
        }
        sent.map(drop).map_err(|error| error.to_string())
    }

    fn is_isolated(&self) -> bool {
        self.isolated
    }
}
