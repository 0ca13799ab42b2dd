//! Publishes records to one topic in order, either at least once or in transactions that fence earlier
//! producers.
//!
//! librdkafka's transaction calls block, so each runs on its own thread. After any error, discard the
//! producer. Its successor must read the topic to learn which records were written.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rdkafka::error::KafkaError;
use rdkafka::producer::Producer as _;
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::sync::oneshot;

use crate::client;
use crate::connection::Connection;
use crate::error::{Attempt, Result};
use crate::producer::{self, Client};
use crate::record::{NewRecord, Sent};

/// The delivery guarantee of a [`Mirror`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Guarantee {
    /// `read_committed` consumers see each record once. Only the newest producer with this transactional ID
    /// can write.
    ExactlyOnce(String),
    /// The next producer may repeat a record.
    AtLeastOnce,
}

/// An ordered producer for partition 0 of one topic.
pub struct Mirror {
    client: Option<Arc<Client>>,
    attempt: Attempt,
    transactions: bool,
}

impl Mirror {
    /// Creates the producer, which connects in the background. Each call times out after about `timeout`.
    pub fn open(
        connection: &Connection,
        topic: &str,
        guarantee: &Guarantee,
        timeout: Duration,
    ) -> Result<Self> {
        let (id, needs) = match guarantee {
            Guarantee::ExactlyOnce(id) => (Some(id.as_str()), format!("WRITE on transactional id {id}")),
            Guarantee::AtLeastOnce => (None, format!("WRITE on topic {topic}")),
        };
        let config = client::mirror(connection, id, timeout)?;
        let client = producer::create(connection, &config)
            .map_err(|error| client::creation_error(connection, &error))?;
        let attempt = Attempt {
            action: format!("publish to topic {topic}"),
            brokers: connection.brokers(),
            topic: topic.to_owned(),
            timeout,
            needs,
        };
        Ok(Self { client: Some(client), attempt, transactions: id.is_some() })
    }

    /// Fences the previous producer with this transactional ID. On return, its open transaction is aborted
    /// and it can no longer write.
    pub async fn take_over(&self) -> Result<()> {
        if !self.transactions {
            return Ok(());
        }
        let timeout = self.attempt.timeout;
        self.call("initialize transactions", move |client| client.init_transactions(timeout)).await
    }

    /// Writes the records in order, waits until all are persisted, and returns the first one's offset. With
    /// transactions, this begins one and leaves it open.
    pub async fn write(&self, records: &[NewRecord]) -> Result<Option<Sent>> {
        if self.transactions {
            self.call("begin a transaction", |client| client.begin_transaction()).await?;
        }
        let client = self.client();
        let needs = format!("WRITE on topic {}", self.attempt.topic);
        let attempt = Arc::new(Attempt { needs, ..self.attempt.clone() });
        let timeout = attempt.timeout;
        let queued = records.iter().map(|record| producer::enqueue(client, attempt.clone(), timeout, record));
        let queued = queued.collect::<Result<Vec<_>>>()?;
        let sent = join_all(queued).await.into_iter().collect::<Result<Vec<_>>>()?;
        Ok(sent.first().copied())
    }

    /// Adds a record for another topic to the transaction that [`Self::write`] began.
    pub async fn write_to(&self, topic: &str, record: &NewRecord) -> Result<Sent> {
        let action = format!("publish to topic {topic}");
        let needs = format!("WRITE on topic {topic}");
        let attempt = Attempt { action, needs, topic: topic.to_owned(), ..self.attempt.clone() };
        producer::enqueue(self.client(), Arc::new(attempt), self.attempt.timeout, record)?.await
    }

    /// Commits the transaction, which makes its records visible. After an error the outcome is unknown.
    pub async fn commit(&self) -> Result<()> {
        if !self.transactions {
            return Ok(());
        }
        let timeout = self.attempt.timeout;
        self.call("commit a transaction", move |client| client.commit_transaction(timeout)).await
    }

    /// Aborts the transaction, so that its records never become visible.
    pub async fn abort(&self) -> Result<()> {
        if !self.transactions {
            return Ok(());
        }
        let timeout = self.attempt.timeout;
        self.call("abort a transaction", move |client| client.abort_transaction(timeout)).await
    }

    async fn call(
        &self,
        action: &str,
        call: impl FnOnce(&Client) -> Result<(), KafkaError> + Send + 'static,
    ) -> Result<()> {
        let attempt =
            Attempt { action: format!("{}: {action}", self.attempt.action), ..self.attempt.clone() };
        let client = self.client().clone();
        let (done, result) = oneshot::channel();
        // Avoid the runtime's small blocking pool: the call takes seconds while brokers are down.
        let thread = std::thread::Builder::new().name("kafka-mirror".into());
        // The send fails only if the caller has stopped waiting.
        let started = thread.spawn(move || drop(done.send(call(&client))));
        started.map_err(|error| attempt.error(Code::Fail, error.to_string()))?;
        let error = match result.await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(error)) => error,
            Err(error) => return Err(attempt.error(Code::Fail, error.to_string())),
        };
        let code = error.rdkafka_error_code().unwrap_or(Code::Fail);
        Err(match (code, self.client().client().context().context.last_failure()) {
            (Code::OperationTimedOut | Code::AllBrokersDown, Some(failure)) => attempt.caused_by(&failure),
            _ => attempt.error(code, error.to_string()),
        })
    }

    fn client(&self) -> &Arc<Client> {
        self.client.as_ref().expect("the client is taken only in drop")
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        // Closing blocks until librdkafka's threads exit. The next producer or the brokers abort any open
        // transaction.
        client::close(self.client.take());
    }
}
