//! A manually assigned, non-blocking librdkafka consumer that wakes its task when events arrive.
//!
//! rdkafka's `StreamConsumer` drops the offsets of EOF and error events, and `BaseConsumer::poll` needs a
//! thread. This wraps a `BaseConsumer` and reads its queue through the C API instead.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientContext;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::types::RDKafkaErrorCode as Code;
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use crate::PARTITION;
use crate::client::{self, Context};
use crate::connection::Connection;
use crate::error::{Attempt, Error, Result};
use crate::native::{self, Event, EventQueue};
use crate::oauth;
use crate::topic::{NO_TOPIC_ID, to_url_safe_base64};

/// Fallback poll interval, in case an edge-triggered wakeup is missed.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Consumer {
    client: Option<(EventQueue, Arc<BaseConsumer<Context>>)>,
    notify: Arc<Notify>,
    brokers: String,
}

impl Consumer {
    pub(crate) fn open(connection: &Connection, config: &ClientConfig) -> Result<Self> {
        let creation_error = |error| client::creation_error(connection, &error);
        let mut client: BaseConsumer<Context> =
            config.create_with_context(Context::new(connection)).map_err(creation_error)?;
        let notify = Arc::new(Notify::new());
        let wake = notify.clone();
        client.set_nonempty_callback(move || wake.notify_one());
        let client = Arc::new(client);
        oauth::keep_authenticated(connection, &client, |consumer| consumer.client());
        let brokers = &client.context().brokers;
        brokers
            .add_at_outages(connection, &client, |consumer, new| native::add_brokers(consumer.client(), new));
        let queue = EventQueue::of(client.clone())
            .ok_or_else(|| creation_error(KafkaError::ClientCreation("the consumer has no group".into())))?;
        Ok(Self { client: Some((queue, client)), notify, brokers: connection.brokers() })
    }

    /// Returns the next event without waiting, after forwarding logs and recording connection errors.
    pub(crate) fn poll(&self) -> Option<Event> {
        let (queue, client) = self.client.as_ref()?;
        let event = queue.poll()?;
        match &event {
            Event::Log { level, facility, message } => client.context().log(*level, facility, message),
            Event::Failed { topic: None, error } => client.context().record_error(error.code, &error.detail),
            Event::Record { .. } | Event::End { .. } => client.context().mark_reachable(),
            Event::Committed(Err(error)) => {
                tracing::debug!(detail = error.detail, "offset commit failed");
            }
            Event::Committed(Ok(())) | Event::Failed { .. } | Event::Other => (),
        }
        Some(event)
    }

    /// Waits until an event may be available. Returns false once `deadline` has passed. Call it only after
    /// `poll` returned `None`. Cancel-safe.
    pub(crate) async fn wait_for_event(&self, deadline: Instant) -> bool {
        let next_poll = Instant::now() + POLL_INTERVAL;
        let _ = timeout_at(deadline.min(next_poll), self.notify.notified()).await;
        Instant::now() < deadline
    }

    /// Discards events until `request` completes, so that an outage is noticed in time to try other brokers.
    pub(crate) async fn polling<T>(&self, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);
        loop {
            while self.poll().is_some() {}
            tokio::select! {
                biased;
                response = &mut request => return response,
                _ = self.wait_for_event(Instant::now() + POLL_INTERVAL) => {}
            }
        }
    }

    pub(crate) fn client(&self) -> &Arc<BaseConsumer<Context>> {
        &self.client.as_ref().expect("the client is taken only in drop").1
    }

    /// Starts reading `topic` at `offset`. Call at most once per consumer; see `Reader::seek`.
    pub(crate) fn assign(&self, topic: &str, offset: Offset) -> KafkaResult<()> {
        self.client().assign(&partition_list(topic, offset)?)
    }

    /// Seeks asynchronously in an assigned topic. Prefetched records are dropped and EOF is reported again.
    /// Has no effect if fetching has stopped.
    pub(crate) fn seek(&self, topic: &str, offset: Offset) -> KafkaResult<()> {
        self.client().seek_partitions(partition_list(topic, offset)?, Duration::ZERO).map(|_| ())
    }

    /// Commits an offset asynchronously. Failures are logged.
    pub(crate) fn commit(&self, topic: &str, position: i64) -> KafkaResult<()> {
        self.client().commit(&partition_list(topic, Offset::Offset(position))?, CommitMode::Async)
    }

    pub(crate) fn watermarks(&self, topic: &str) -> Option<(i64, i64)> {
        native::watermarks(self.client(), topic)
    }

    pub(crate) fn attempt(&self, action: String, topic: &str, timeout: Duration) -> Attempt {
        let needs = format!("READ on topic {topic}");
        Attempt { action, brokers: self.brokers.clone(), topic: topic.to_owned(), timeout, needs }
    }

    /// Converts a librdkafka error, using the underlying connection error if brokers are unreachable.
    pub(crate) fn failed(&self, attempt: &Attempt, code: Code, detail: &str) -> Error {
        match (code, self.client().context().last_failure()) {
            // `DestroyBroker` ends the pending requests when librdkafka returns to the bootstrap servers.
            (Code::AllBrokersDown | Code::DestroyBroker | Code::OperationTimedOut, Some(failure)) => {
                attempt.caused_by(&failure)
            }
            _ => attempt.error(code, detail),
        }
    }

    /// Queries the brokers for the low and high watermarks.
    pub(crate) async fn query_watermarks(&self, topic: &str, timeout: Duration) -> Result<(i64, i64)> {
        let attempt = self
            .attempt(format!("list the offsets of topic {topic}"), topic, timeout)
            .needs("DESCRIBE", &format!("topic {topic}"));
        match self.start_query(topic, timeout).await {
            Ok(Ok(watermarks)) => Ok(watermarks),
            Ok(Err(error)) => {
                let code = error.rdkafka_error_code().unwrap_or(Code::Fail);
                Err(self.failed(&attempt, code, &error.to_string()))
            }
            Err(error) => Err(attempt.error(Code::Fail, error.to_string())),
        }
    }

    /// Starts a watermark query on a blocking thread. It finishes within `timeout`.
    pub(crate) fn start_query(&self, topic: &str, timeout: Duration) -> JoinHandle<KafkaResult<(i64, i64)>> {
        let client = self.client().clone();
        let topic = topic.to_owned();
        tokio::task::spawn_blocking(move || client.fetch_watermarks(&topic, PARTITION, timeout))
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        // Closing a consumer blocks until it has left its group.
        client::close(self.client.take());
    }
}

pub(crate) fn partition_list(topic: &str, offset: Offset) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::with_capacity(1);
    list.add_partition_offset(topic, PARTITION, offset)?;
    Ok(list)
}

/// Extracts the new topic ID from a librdkafka debug log line, the only place that reports it.
///
/// If a topic is recreated, librdkafka keeps reading at the same offset. This line precedes the first record
/// from the new topic.
pub(crate) fn changed_id(message: &str, topic: &str) -> Option<String> {
    let change = message.split_once(&format!("Topic {topic} changed id from "))?.1;
    let (_, found) = change.split_once(" to ")?;
    let id = to_url_safe_base64(found.trim());
    (id != NO_TOPIC_ID).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_topic_id_is_parsed_from_the_librdkafka_log() {
        let line =
            "[thrd:main]: Topic decree.a changed id from AAAAAAAAAAAAAAAAAAAAAA to JG+s6QZmTZ2FXgzXRa/cdQ";
        assert_eq!(changed_id(line, "decree.a"), Some("JG-s6QZmTZ2FXgzXRa_cdQ".to_owned()));
        assert_eq!(changed_id(line, "decree"), None);
        assert_eq!(changed_id(&format!("Topic t changed id from JG to {NO_TOPIC_ID}"), "t"), None);
        assert_eq!(changed_id("[thrd:main]: Topic decree.a partition 0 Leader 1", "decree.a"), None);
    }
}
