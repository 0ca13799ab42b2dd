//! Test support: waits until a topic's creation or deletion has propagated to every broker.

use std::time::Duration;

use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::time::Instant;

use crate::admin::Admin;
use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::native;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Queries each broker individually, unlike [`Admin`], which queries the broker currently reported as
/// controller.
#[derive(Debug)]
pub struct PropagationWaiter {
    admin: Admin,
    timeout: Duration,
}

impl PropagationWaiter {
    /// Creates a client whose waits time out after `timeout`.
    pub fn open(connection: &Connection, timeout: Duration) -> Result<Self> {
        Ok(Self { admin: Admin::open(connection, timeout)?, timeout })
    }

    /// Waits until every broker knows the topic and returns its ID. When recreating a topic, wait for
    /// [`wait_deleted`] first.
    ///
    /// [`wait_deleted`]: Self::wait_deleted
    pub async fn wait_created(&self, topic: &str) -> Result<String> {
        self.wait_until(topic, true).await?;
        let attempt = self.admin.attempt(format!("describe topic {topic}"), topic);
        let missing = || attempt.error(Code::UnknownTopicOrPartition, "");
        self.admin.topic(topic).await?.map(|topic| topic.id).ok_or_else(missing)
    }

    /// Waits until no broker knows the topic.
    pub async fn wait_deleted(&self, topic: &str) -> Result<()> {
        self.wait_until(topic, false).await
    }

    async fn wait_until(&self, topic: &str, exists: bool) -> Result<()> {
        let action = format!("query every broker for topic {topic}");
        let attempt = self.admin.attempt(action, topic);
        let ids = self.admin.request(&attempt, || native::brokers(self.admin.client(), self.timeout)).await?;
        let deadline = Instant::now() + self.timeout;
        for broker in ids {
            while self.is_known_to(broker, topic).await? != exists {
                if Instant::now() >= deadline {
                    return Err(attempt.error(Code::OperationTimedOut, ""));
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn is_known_to(&self, broker: i32, topic: &str) -> Result<bool> {
        let attempt = self.admin.attempt(format!("query broker {broker} for topic {topic}"), topic);
        let response = native::topic_config(self.admin.client(), topic, Some(broker), self.timeout).await;
        match self.admin.handle_response(&attempt, response) {
            Ok(_) => Ok(true),
            Err(Error::TopicMissing { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
