//! Writes records to a topic.

use std::fmt;
use std::sync::Arc;

use decree_wire::record::Record;
use futures::future::BoxFuture;
use pulsar::{ProducerOptions, TokioExecutor};
use tokio::sync::{Mutex, Semaphore};

use crate::client::{self, TIMEOUT};
use crate::connection::Connection;
use crate::error::Error;
use crate::message::{self, MessageId};

/// Maximum size of the messages that wait for a receipt, in KiB. A smaller message counts as 1 KiB.
const IN_FLIGHT_KBYTES: usize = 24 << 10;

type SharedProducer = Arc<Mutex<pulsar::Producer<TokioExecutor>>>;

/// A producer that connects on first use, and again after an error. Each message is an entry of its own.
pub struct Producer {
    connection: Connection,
    topic: String,
    open: Mutex<Option<SharedProducer>>,
    in_flight: Semaphore,
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").field("topic", &self.topic).finish_non_exhaustive()
    }
}

impl Producer {
    /// Creates a producer without connecting.
    pub fn new(connection: Connection, topic: String) -> Self {
        Self { connection, topic, open: Mutex::default(), in_flight: Semaphore::new(IN_FLIGHT_KBYTES) }
    }

    /// Sends a record, and returns its ID once it is durable. A lost receipt can cause a duplicate.
    ///
    /// # Errors
    /// After [`Error::Unknown`] the record may be stored, now or later. After any other error it is not.
    pub async fn send(&self, record: Record) -> Result<MessageId, Error> {
        let message = message::encode(record)?;
        let kbytes = u32::try_from(message.payload.len() / 1024 + 1).unwrap_or(u32::MAX);
        let _permits = self.in_flight.try_acquire_many(kbytes).map_err(|_| Error::Full)?;
        let open = client::with_timeout(&self.topic, self.connect()).await?;
        let sending = async {
            let receipt = Box::pin(open.lock().await.send_non_blocking(message)).await?;
            receipt.await
        };
        let reason = match tokio::time::timeout(TIMEOUT, sending).await {
            Ok(Ok(receipt)) => match receipt.message_id.as_ref().and_then(MessageId::of) {
                Some(id) => return Ok(id),
                None => "the broker dropped the message as a duplicate".to_owned(),
            },
            Ok(Err(error)) => error.to_string(),
            Err(_) => "no receipt arrived in time".to_owned(),
        };
        // A lock that is taken means that another call is already replacing the producer.
        if let Ok(mut current) = self.open.try_lock() {
            current.take_if(|current| Arc::ptr_eq(current, &open));
        }
        Err(Error::Unknown(format!("topic {}: {reason}", self.topic)))
    }

    /// Boxed and not generic, so that it is compiled here instead of in each crate that awaits it.
    #[inline(never)]
    fn connect(&self) -> BoxFuture<'_, Result<SharedProducer, Error>> {
        Box::pin(async move {
            let mut open = self.open.lock().await;
            if let Some(open) = &*open {
                return Ok(open.clone());
            }
            let client = client::open(&self.connection, &self.topic).await?;
            let options = ProducerOptions { block_queue_if_full: true, ..ProducerOptions::default() };
            let producer =
                Box::pin(client.producer().with_topic(&self.topic).with_options(options).build()).await;
            let producer = producer.map_err(|error| Error::of(&self.topic, &error))?;
            Ok(open.insert(Arc::new(Mutex::new(producer))).clone())
        })
    }
}
