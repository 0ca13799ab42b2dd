//! Identifies the log in a topic, and starts a new one.

use decree_wire::record::{CONTROL_SOURCE, Record, json_event};

use crate::client;
use crate::connection::Connection;
use crate::error::Error;
use crate::message::{self, MessageId};
use crate::producer::Producer;
use crate::subscription::{Delivery, Subscription};

const MARKER_TYPE: &str = "dev.decree.marker";

/// A topic that holds a log, as it was when it was looked up.
#[derive(Clone, Debug)]
pub struct LogTopic {
    pub(crate) connection: Connection,
    pub(crate) name: String,
    /// The log's ID: the ledger, entry and publish time of the first message.
    pub id: String,
    pub(crate) first: MessageId,
    /// The last entry.
    pub last: MessageId,
}

impl LogTopic {
    /// Looks up the log. The brokers may create a missing topic as a side effect, which leaves it empty.
    ///
    /// # Errors
    /// Fails with [`Error::Missing`] if the topic does not exist or is empty.
    pub async fn find(connection: &Connection, name: &str) -> Result<Self, Error> {
        let (mut probe, last) = Subscription::probe(connection, name).await?;
        let last = last.ok_or_else(|| Error::Missing(name.to_owned()))?;
        let Delivery::Message(first) = client::with_timeout(name, probe.next()).await? else {
            return Err(Error::Invalid(format!("the first message of topic {name} cannot be decoded")));
        };
        let id = format!("{}-{}-{}", first.id.ledger, first.id.entry, first.publish_time);
        Ok(Self { connection: connection.clone(), name: name.to_owned(), id, first: first.id, last })
    }

    /// Starts a log by writing a marker, which has no position. It does no harm in a topic that has messages.
    ///
    /// # Errors
    /// Fails if the topic cannot be written or read.
    pub async fn start(connection: &Connection, name: &str) -> Result<Self, Error> {
        let mut headers = json_event(MARKER_TYPE, CONTROL_SOURCE, &uuid::Uuid::now_v7().to_string());
        headers.push((message::MARKER.to_owned(), Some("1".into())));
        Producer::new(connection.clone(), name.to_owned())
            .send(Record { value: Some("{}".into()), headers })
            .await?;
        Self::find(connection, name).await
    }

    /// Looks up the same log again.
    ///
    /// # Errors
    /// Fails with [`Error::Replaced`] if the topic now holds another log.
    pub async fn refresh(&self) -> Result<Self, Error> {
        let found = Self::find(&self.connection, &self.name).await?;
        if found.id == self.id { Ok(found) } else { Err(Error::Replaced(self.name.clone())) }
    }
}
