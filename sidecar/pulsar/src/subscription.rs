//! A non-durable subscription, which leaves no state on the broker.
//!
//! Such a subscription does not make the broker keep messages, so the log relies on unlimited retention.

use std::fmt;

use decree_wire::record::Record;
use futures::StreamExt;
use futures::future::BoxFuture;
use pulsar::consumer::InitialPosition;
use pulsar::error::{ConnectionError, ConsumerError};
use pulsar::proto::MessageIdData;
use pulsar::{Consumer, ConsumerOptions, SubType, TokioExecutor};

use crate::client;
use crate::connection::Connection;
use crate::error::Error;
use crate::message::{self, MessageId};

/// The number of messages that the broker may send ahead, unless the caller chooses it.
pub(crate) const PREFETCH: u32 = 64;
/// Queue length of a probe. The client handles no request while its queue is full, so a batch must fit.
const PROBE_QUEUE: u32 = 1 << 16;

/// Where a subscription starts.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Start {
    Earliest,
    Latest,
    /// At the first message of this entry.
    At(MessageId),
}

/// What a subscription delivers.
#[derive(Debug)]
pub(crate) enum Delivery {
    Message(Received),
    /// An entry that the client cannot decompress or split into messages. Its ID is unknown.
    Undecodable,
}

impl Delivery {
    pub(crate) fn value_bytes(&self) -> usize {
        match self {
            Self::Message(Received { record: Ok(Record { value: Some(value), .. }), .. }) => value.len(),
            _ => 0,
        }
    }
}

/// A message, which may be part of a batch.
#[derive(Debug)]
pub(crate) struct Received {
    pub(crate) id: MessageId,
    /// Whether it is the first message of its entry.
    pub(crate) is_first: bool,
    /// Whether it is the last message of its entry.
    pub(crate) is_last: bool,
    pub(crate) is_marker: bool,
    /// The producer's clock, in milliseconds since the Unix epoch.
    pub(crate) publish_time: u64,
    pub(crate) record: Result<Record, String>,
}

/// A subscription to one topic. After a reconnect that it does not report, it restarts from where it began.
pub struct Subscription {
    topic: String,
    consumer: Consumer<Vec<u8>, TokioExecutor>,
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("topic", &self.topic).finish_non_exhaustive()
    }
}

impl Subscription {
    /// Subscribes to the messages that are written from now on.
    ///
    /// # Errors
    /// Fails if the topic cannot be reached.
    pub async fn to_new_messages(connection: &Connection, topic: &str) -> Result<Self, Error> {
        Self::open(connection, topic, Start::Latest).await
    }

    /// Waits for the next message that is a record. Cancel safe.
    ///
    /// # Errors
    /// Fails if the connection is lost. The subscription must then be dropped.
    pub async fn next_record(&mut self) -> Result<Record, Error> {
        loop {
            if let Delivery::Message(Received { record: Ok(record), .. }) = self.next().await? {
                return Ok(record);
            }
        }
    }

    pub(crate) async fn open(connection: &Connection, topic: &str, start: Start) -> Result<Self, Error> {
        Self::with_prefetch(connection, topic, start, PREFETCH).await
    }

    pub(crate) async fn with_prefetch(
        connection: &Connection,
        topic: &str,
        start: Start,
        prefetch: u32,
    ) -> Result<Self, Error> {
        client::with_timeout(topic, Self::subscribe(connection, topic, start, prefetch, 1)).await
    }

    /// Subscribes at the start of the topic. Also returns the ID of its last entry, or `None` if it is empty.
    pub(crate) async fn probe(
        connection: &Connection,
        topic: &str,
    ) -> Result<(Self, Option<MessageId>), Error> {
        client::with_timeout(topic, async {
            let mut probe = Self::subscribe(connection, topic, Start::Earliest, 1, PROBE_QUEUE).await?;
            let last = probe.last_id().await?;
            Ok((probe, last))
        })
        .await
    }

    /// Subscribes at the end of the topic, in order to call [`Self::last_id`] repeatedly. Keep taking its messages.
    pub(crate) async fn probe_end(connection: &Connection, topic: &str) -> Result<Self, Error> {
        Self::subscribe(connection, topic, Start::Latest, 1, PROBE_QUEUE).await
    }

    /// Asks the broker for the ID of the topic's last entry. The caller applies the timeout.
    pub(crate) async fn last_id(&mut self) -> Result<Option<MessageId>, Error> {
        let last = Box::pin(self.consumer.get_last_message_id()).await;
        Ok(last.map_err(|error| Error::of(&self.topic, &error))?.first().and_then(MessageId::of))
    }

    /// Boxed and not generic, so that it is compiled here instead of in each crate that awaits it.
    #[inline(never)]
    fn subscribe<'a>(
        connection: &'a Connection,
        topic: &'a str,
        start: Start,
        prefetch: u32,
        queue: u32,
    ) -> BoxFuture<'a, Result<Self, Error>> {
        Box::pin(async move {
            let (initial_position, start_message_id) = match start {
                Start::Earliest => (InitialPosition::Earliest, None),
                Start::Latest => (InitialPosition::Latest, None),
                Start::At(MessageId { ledger, entry }) => {
                    let id = MessageIdData {
                        ledger_id: ledger,
                        entry_id: entry,
                        batch_index: Some(0),
                        ..Default::default()
                    };
                    (InitialPosition::Earliest, Some(id))
                }
            };
            let options = ConsumerOptions {
                durable: Some(false),
                initial_position,
                start_message_id,
                receiver_queue_size: Some(queue),
                ..ConsumerOptions::default()
            };
            let builder = client::open(connection, topic)
                .await?
                .consumer()
                .with_topic(topic)
                .with_subscription(format!("decree-{}", uuid::Uuid::now_v7()))
                .with_subscription_type(SubType::Exclusive)
                .with_batch_size(prefetch)
                .with_options(options);
            let consumer = Box::pin(builder.build()).await.map_err(|error| Error::of(topic, &error))?;
            Ok(Self { topic: topic.to_owned(), consumer })
        })
    }

    /// Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Delivery, Error> {
        let lost = || Error::Unreachable(format!("topic {}: the connection was lost", self.topic));
        let message = match self.consumer.next().await.ok_or_else(lost)? {
            Ok(message) => message,
            Err(
                pulsar::Error::Consumer(ConsumerError::Io(_))
                | pulsar::Error::Connection(ConnectionError::Decoding(_)),
            ) => return Ok(Delivery::Undecodable),
            Err(error) => return Err(Error::of(&self.topic, &error)),
        };
        let id = &message.message_id.id;
        let metadata = &message.payload.metadata;
        let (index, count) = match metadata.num_messages_in_batch {
            Some(count) => (id.batch_index.unwrap_or(0), count),
            None => (0, 1),
        };
        Ok(Delivery::Message(Received {
            id: MessageId::of(id).ok_or_else(lost)?,
            is_first: index == 0,
            is_last: index + 1 >= count,
            is_marker: metadata.properties.iter().any(|property| property.key == message::MARKER),
            publish_time: metadata.publish_time,
            record: message::decode(message.payload),
        }))
    }
}
