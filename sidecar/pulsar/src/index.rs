//! The index topic, which maps some positions of a log to message IDs.
//!
//! It only saves time. Without it, a reader counts from the start of the log.

use std::collections::BTreeMap;

use decree_wire::record::{CONTROL_SOURCE, Record, json_event};
use serde::{Deserialize, Serialize};

use crate::client;
use crate::error::Error;
use crate::message::MessageId;
use crate::producer::Producer;
use crate::reader::{Cursor, LogReader};
use crate::subscription::{Delivery, Received, Start, Subscription};
use crate::topic::LogTopic;

const EVENT_TYPE: &str = "dev.decree.index.v1";

/// The name of a log topic's index topic.
pub fn index_topic(log: &str) -> String {
    format!("{log}.index")
}

/// The value of a message in the index topic.
#[derive(Debug, Serialize, Deserialize)]
struct IndexRecord {
    /// The ID of the log that the cursor belongs to.
    log: String,
    #[serde(flatten)]
    cursor: Cursor,
}

/// The known cursors of one log.
#[derive(Clone, Debug)]
pub struct Index {
    topic: LogTopic,
    cursors: BTreeMap<u64, MessageId>,
    /// The last message of the index topic that was read.
    read: Option<MessageId>,
}

impl Index {
    /// Reads a log's index.
    ///
    /// # Errors
    /// Fails if the index topic exists but cannot be read.
    pub async fn load(topic: LogTopic) -> Result<Self, Error> {
        let mut index = Self { topic, cursors: BTreeMap::new(), read: None };
        index.update().await?;
        Ok(index)
    }

    /// Returns a reader whose first message has position `from`.
    pub fn reader(&self, from: u64) -> LogReader {
        LogReader::new(self.topic.clone(), self.cursor(from), from)
    }

    /// Stores how far a reader of this log has counted, so that later readers can start there.
    ///
    /// # Errors
    /// Fails if the index topic cannot be written.
    pub async fn store_progress(&mut self, reader: &LogReader) -> Result<(), Error> {
        self.store(reader.counter().cursor()).await
    }

    /// The last cursor at or before a position.
    pub(crate) fn cursor(&self, position: u64) -> Cursor {
        let found = self.cursors.range(..=position).next_back();
        found.map_or(Cursor { id: self.topic.first, position: 0 }, |(&position, &id)| Cursor { id, position })
    }

    pub(crate) async fn store(&mut self, cursor: Cursor) -> Result<(), Error> {
        let value = serde_json::to_vec(&IndexRecord { log: self.topic.id.clone(), cursor });
        let value = value.map_err(|error| Error::Invalid(error.to_string()))?;
        let headers = json_event(EVENT_TYPE, CONTROL_SOURCE, &uuid::Uuid::now_v7().to_string());
        let producer = Producer::new(self.topic.connection.clone(), index_topic(&self.topic.name));
        producer.send(Record { value: Some(value.into()), headers }).await?;
        self.cursors.insert(cursor.position, cursor.id);
        Ok(())
    }

    /// Reads the cursors that were stored since the last call.
    pub(crate) async fn update(&mut self) -> Result<(), Error> {
        let connection = &self.topic.connection;
        let name = index_topic(&self.topic.name);
        let last = match Subscription::probe(connection, &name).await {
            Ok((_, last)) => last,
            Err(Error::Missing(_)) => None,
            Err(error) => return Err(error),
        };
        if self.read >= last {
            return Ok(());
        }
        let start = self.read.map_or(Start::Earliest, Start::At);
        let mut subscription = Subscription::open(connection, &name, start).await?;
        while self.read < last {
            let Delivery::Message(Received { id, record, .. }) =
                client::with_timeout(&name, subscription.next()).await?
            else {
                break;
            };
            self.read = Some(id);
            let stored =
                record.ok().and_then(|record| serde_json::from_slice::<IndexRecord>(&record.value?).ok());
            if let Some(IndexRecord { cursor, .. }) = stored.filter(|stored| stored.log == self.topic.id) {
                self.cursors.insert(cursor.position, cursor.id);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_1_index_record_round_trips() {
        let stored = r#"{"log":"7-0-1767323045678","ledger":12,"entry":34,"position":5000}"#;
        let record: IndexRecord = serde_json::from_str(stored).unwrap();
        assert_eq!(record.cursor, Cursor { id: MessageId { ledger: 12, entry: 34 }, position: 5000 });
        assert_eq!(serde_json::to_string(&record).unwrap(), stored);
    }
}
