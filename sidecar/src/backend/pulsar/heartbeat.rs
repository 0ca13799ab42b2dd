//! Publishes heartbeats to the engine's Pulsar heartbeats topic.

use async_trait::async_trait;
use decree_pulsar::{Connection, Error, Producer};
use decree_wire::heartbeat::Heartbeat;

use crate::backend::heartbeat::{Publish, to_record};
use crate::log::failures::{BlockedOperations, Operation};

/// Publishes heartbeats to a Pulsar topic. They also reveal whether the brokers accept the agent's credentials.
#[derive(Debug)]
pub(crate) struct HeartbeatPublisher {
    producer: Producer,
    blocked: BlockedOperations,
}

impl HeartbeatPublisher {
    /// Creates a publisher without connecting.
    pub(crate) fn new(connection: Connection, topic: String, blocked: BlockedOperations) -> Self {
        Self { producer: Producer::new(connection, topic), blocked }
    }
}

#[async_trait]
impl Publish for HeartbeatPublisher {
    async fn publish(&self, heartbeat: &Heartbeat) -> Result<(), String> {
        let sent = self.producer.send(to_record(heartbeat)?).await;
        match &sent {
            Ok(_) => self.blocked.record(Operation::Pulsar, None),
            Err(Error::Refused(why)) => {
                let message = format!("The agent cannot use Pulsar: {why}. Check spec.pulsar.token and tls.");
                self.blocked.record(Operation::Pulsar, Some(message));
            }
            Err(_) => {}
        }
        sent.map(drop).map_err(|error| error.to_string())
    }
}
