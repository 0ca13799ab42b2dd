//! Appends records to partition 0, acknowledged by all in-sync replicas.

use std::collections::HashMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context as TaskContext, Poll};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::bindings::rd_kafka_msg_status_t as Status;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::error::KafkaError;
use rdkafka::message::{DeliveryResult, Header as NativeHeader, Message, OwnedHeaders};
use rdkafka::producer::{BaseRecord, Producer as _, ProducerContext, ThreadedProducer};
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::sync::oneshot;

use crate::PARTITION;
use crate::client::{self, Context};
use crate::connection::{Connection, ProducerSettings};
use crate::connection_failure::{ConnectionFailure, Kind};
use crate::error::{Attempt, Error, Result};
use crate::record::{NewRecord, Sent};
use crate::{native, oauth};

/// Appends records. Clones are cheap and share one client and one ordered queue.
#[derive(Clone)]
pub struct Producer {
    inner: Arc<Inner>,
}

pub(crate) type Client = ThreadedProducer<DeliveryContext>;

struct Inner {
    connection: Connection,
    config: ClientConfig,
    brokers: String,
    delivery_limit: Duration,
    /// Replaced after a fatal error, such as a sequence number mismatch, or when delivery stalls.
    client: Mutex<Option<Arc<Client>>>,
    /// What an error says about the last record's topic. Most records go to the same one.
    last_attempt: Mutex<Option<Arc<Attempt>>>,
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer").field("brokers", &self.inner.brokers).finish_non_exhaustive()
    }
}

impl Producer {
    /// Creates the producer. It connects in the background, so this succeeds while brokers are down.
    pub fn open(connection: &Connection, settings: &ProducerSettings) -> Result<Self> {
        let config = client::producer(connection, settings)?;
        let client =
            create(connection, &config).map_err(|error| client::creation_error(connection, &error))?;
        Ok(Self {
            inner: Arc::new(Inner {
                connection: connection.clone(),
                config,
                brokers: connection.brokers(),
                delivery_limit: settings.delivery_limit,
                client: Mutex::new(Some(client)),
                last_attempt: Mutex::default(),
            }),
        })
    }

    /// Appends a record and waits until it is durable. No retry happens after this returns.
    ///
    /// Attempts with an unknown outcome are retried, so the topic may contain duplicates and the result
    /// describes one of them. Consumers must deduplicate by content. Returns within about twice the delivery
    /// limit, because the last attempt gets the full timeout.
    pub async fn send(&self, topic: &str, record: &NewRecord) -> Result<Sent> {
        // Check up front too: callers that cancel before the delivery timeout never reach the check below.
        self.inner.replace_if_stalled(topic).await;
        let started = Instant::now();
        let mut maybe_persisted = false;
        loop {
            let mut delivery = match self.enqueue(topic, record) {
                Ok(delivery) => delivery,
                Err(error) if maybe_persisted => {
                    return Err(Error::DeliveryUnknown { topic: topic.into(), detail: error.to_string() });
                }
                Err(error) => return Err(error),
            };
            let mut failure = match poll_fn(|context| delivery.report(context)).await {
                Ok(sent) => return Ok(sent),
                Err(failure) => failure,
            };
            maybe_persisted |= failure.persisted || may_be_persisted(failure.code);
            self.inner.replace_if_stalled(topic).await;
            // An unacknowledged batch times out with its oldest record, so newer records may have time left
            // to retry.
            let retryable =
                is_transient(failure.code) || failure.persisted && failure.code == Code::MessageTimedOut;
            if !retryable || started.elapsed() + RETRY_DELAY >= self.inner.delivery_limit {
                failure.persisted = maybe_persisted;
                return Err(delivery_error(&delivery.attempt, delivery.bytes, &failure));
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Enqueues a record after all earlier ones from this producer. Requires a Tokio runtime.
    pub fn enqueue(&self, topic: &str, record: &NewRecord) -> Result<Delivery> {
        let attempt = self.inner.shared_attempt(topic);
        let client = self.inner.client(&attempt)?;
        enqueue(&client, attempt, self.inner.delivery_limit, record)
    }

    /// Waits until no records are outstanding.
    pub async fn flush(&self, timeout: Duration) -> Result<()> {
        let attempt = Attempt { action: "flush the producer".into(), timeout, ..self.inner.attempt("") };
        let client = self.inner.client(&attempt)?;
        let flushed = tokio::task::spawn_blocking(move || client.flush(timeout)).await;
        match flushed {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => {
                Err(attempt.error(error.rdkafka_error_code().unwrap_or(Code::Fail), error.to_string()))
            }
            Err(error) => Err(attempt.error(Code::Fail, error.to_string())),
        }
    }

    /// Returns the number of outstanding records.
    pub fn outstanding(&self) -> usize {
        let client = self.inner.client.lock();
        client.as_ref().map_or(0, |client| usize::try_from(client.in_flight_count()).unwrap_or(0))
    }
}

/// Enqueues a record for the topic in `attempt`.
pub(crate) fn enqueue(
    client: &Client,
    attempt: Arc<Attempt>,
    delivery_limit: Duration,
    record: &NewRecord,
) -> Result<Delivery> {
    let headers = native_headers(record, &attempt)?;
    let (report, receiver) = oneshot::channel();
    let pending = PendingDelivery { report, reachable: client.client().context().context.is_reachable() };
    let mut native = BaseRecord::<[u8], [u8], _>::with_opaque_to(attempt.topic.as_str(), Box::new(pending))
        .partition(PARTITION);
    native.headers = headers;
    native.key = record.key.as_deref();
    native.payload = record.value.as_deref();
    native.timestamp = record.timestamp;
    match client.send(native) {
        Ok(()) => Ok(Delivery {
            receiver,
            // Fallback in case librdkafka never sends a delivery report.
            overdue: Box::pin(tokio::time::sleep(delivery_limit + REPORT_GRACE)),
            attempt,
            bytes: record.size(),
        }),
        Err((error, _)) => {
            let code = error.rdkafka_error_code().unwrap_or(Code::InvalidArgument);
            let cause = client.client().context().context.last_failure();
            let failure = DeliveryFailure { code, persisted: false, cause };
            Err(delivery_error(&attempt, record.size(), &failure))
        }
    }
}

/// Delay between delivery attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Extra time to wait for a delivery report beyond librdkafka's own timeout.
const REPORT_GRACE: Duration = Duration::from_secs(2);

/// How long deliveries to a topic may fail before the client is replaced, provided the partition has a
/// leader. The delivery limit applies instead if it is longer.
///
/// librdkafka can permanently lose a partition's leader after a brief leaderless period (librdkafka issue
/// 5430) or keep using a former leader (issue 4976).
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for looking up the partition's leader.
const LEADER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

impl Inner {
    fn attempt(&self, topic: &str) -> Attempt {
        Attempt {
            action: format!("append to topic {topic}"),
            brokers: self.brokers.clone(),
            topic: topic.to_owned(),
            timeout: self.delivery_limit,
            needs: format!("WRITE on topic {topic}"),
        }
    }

    fn shared_attempt(&self, topic: &str) -> Arc<Attempt> {
        let mut last = self.last_attempt.lock();
        match &*last {
            Some(attempt) if attempt.topic == topic => Arc::clone(attempt),
            _ => Arc::clone(last.insert(Arc::new(self.attempt(topic)))),
        }
    }

    /// Returns the client, replacing it first if it had a fatal error.
    fn client(&self, attempt: &Attempt) -> Result<Arc<Client>> {
        let mut current = self.client.lock();
        match current.as_ref() {
            Some(client) if !client.client().context().fatal.load(Ordering::Relaxed) => Ok(client.clone()),
            _ => {
                tracing::warn!(brokers = self.brokers, "recreating the producer after a fatal error");
                let fresh = create(&self.connection, &self.config)
                    .map_err(|error| attempt.error(Code::Fail, error.to_string()))?;
                client::close(current.replace(fresh.clone()));
                Ok(fresh)
            }
        }
    }

    /// Replaces the client if deliveries have stalled although the partition has a leader.
    async fn replace_if_stalled(&self, topic: &str) {
        let current = self.client.lock().clone();
        let timeout = self.delivery_limit.max(STALL_TIMEOUT);
        let Some(client) = current.filter(|client| client.client().context().is_stalled(topic, timeout))
        else {
            return;
        };
        let lookup = client.clone();
        let name = topic.to_owned();
        let has_leader = tokio::task::spawn_blocking(move || {
            let metadata = lookup.client().fetch_metadata(Some(&name), LEADER_LOOKUP_TIMEOUT).ok()?;
            let partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
            let mut matching = partitions.filter(|partition| partition.id() == PARTITION);
            matching.next().map(|partition| partition.leader() >= 0 && partition.error().is_none())
        });
        if !matches!(has_leader.await, Ok(Some(true))) {
            return;
        }
        let mut current = self.client.lock();
        if !current.as_ref().is_some_and(|current| Arc::ptr_eq(current, &client)) {
            return;
        }
        match create(&self.connection, &self.config) {
            Ok(fresh) => {
                tracing::warn!(topic, "deliveries stalled although the partition has a leader; reconnecting");
                // A broker just responded, and records sent by the old client may have been persisted.
                fresh.client().context().context.mark_reachable();
                client::close(current.replace(fresh));
            }
            Err(error) => tracing::warn!(topic, %error, "failed to recreate the producer"),
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Closing blocks until librdkafka's threads exit and drops outstanding records, so callers should
        // flush first.
        client::close(self.client.lock().take());
    }
}

pub(crate) fn create(connection: &Connection, config: &ClientConfig) -> Result<Arc<Client>, KafkaError> {
    let context = DeliveryContext { context: Context::new(connection), ..DeliveryContext::default() };
    let producer: Arc<Client> = Arc::new(config.create_with_context(context)?);
    oauth::keep_authenticated(connection, &producer, |producer| producer.client());
    let brokers = &producer.client().context().context.brokers;
    brokers
        .add_at_outages(connection, &producer, |producer, new| native::add_brokers(producer.client(), new));
    Ok(producer)
}

fn native_headers(record: &NewRecord, attempt: &Attempt) -> Result<Option<OwnedHeaders>> {
    if record.headers.is_empty() {
        return Ok(None);
    }
    let mut headers = OwnedHeaders::new_with_capacity(record.headers.len());
    for header in &record.headers {
        if header.name.contains('\0') {
            return Err(attempt.error(Code::InvalidArgument, "a header name contains a NUL byte"));
        }
        headers = headers.insert(NativeHeader { key: &header.name, value: header.value.as_deref() });
    }
    Ok(Some(headers))
}

/// A future for the result of an append. Dropping it does not cancel the append.
#[derive(Debug)]
pub struct Delivery {
    receiver: oneshot::Receiver<Result<Sent, DeliveryFailure>>,
    overdue: Pin<Box<tokio::time::Sleep>>,
    attempt: Arc<Attempt>,
    bytes: usize,
}

impl Delivery {
    fn report(&mut self, context: &mut TaskContext<'_>) -> Poll<Result<Sent, DeliveryFailure>> {
        let unknown = |code| DeliveryFailure { code, persisted: true, cause: None };
        match Pin::new(&mut self.receiver).poll(context) {
            Poll::Ready(Ok(report)) => Poll::Ready(report),
            Poll::Ready(Err(_)) => Poll::Ready(Err(unknown(Code::PurgeInflight))),
            Poll::Pending => {
                self.overdue.as_mut().poll(context).map(|()| Err(unknown(Code::MessageTimedOut)))
            }
        }
    }
}

impl Future for Delivery {
    type Output = Result<Sent>;

    fn poll(mut self: Pin<&mut Self>, context: &mut TaskContext<'_>) -> Poll<Self::Output> {
        let report = self.report(context);
        report.map_err(|failure| delivery_error(&self.attempt, self.bytes, &failure))
    }
}

/// A failed delivery, and whether the record may still have been persisted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DeliveryFailure {
    code: Code,
    persisted: bool,
    /// The connection error at the time, if any.
    cause: Option<ConnectionFailure>,
}

/// Returns whether an error is transient: a leader change, a broken connection, lagging replicas, or a client
/// that was replaced while the record was queued.
///
/// A record gets `Authentication` only if its open connection fails to reauthenticate. If the brokers reject new
/// connections too, it times out instead.
fn is_transient(code: Code) -> bool {
    matches!(
        code,
        Code::BrokerTransportFailure
            | Code::Authentication
            | Code::OperationTimedOut
            | Code::RequestTimedOut
            | Code::NetworkException
            | Code::NotLeaderForPartition
            | Code::LeaderNotAvailable
            | Code::BrokerNotAvailable
            | Code::ReplicaNotAvailable
            | Code::KafkaStorageError
            | Code::NotEnoughReplicas
            | Code::NotEnoughReplicasAfterAppend
            | Code::PurgeQueue
    )
}

/// Returns whether the record may be persisted although librdkafka reports that it is not.
///
/// A leader can return these errors after appending. `NotEnoughReplicas` can also come from a new leader,
/// after the old one appended the record and stepped down and librdkafka retried silently.
fn may_be_persisted(code: Code) -> bool {
    matches!(code, Code::KafkaStorageError | Code::Unknown | Code::NotEnoughReplicas)
}

fn delivery_error(attempt: &Attempt, bytes: usize, failure: &DeliveryFailure) -> Error {
    let topic = attempt.topic.clone();
    let suffix = failure.cause.as_ref().map(|cause| format!(": {}", cause.detail)).unwrap_or_default();
    let detail = format!("{} on {}{suffix}", failure.code, attempt.brokers);
    match failure.code {
        _ if failure.persisted => Error::DeliveryUnknown { topic, detail },
        Code::QueueFull => Error::QueueFull { topic },
        Code::MessageSizeTooLarge | Code::MessageBatchTooLarge | Code::InvalidMessageSize => {
            Error::TooLarge { topic, bytes }
        }
        Code::MessageTimedOut => match &failure.cause {
            Some(cause) if cause.kind != Kind::Unreachable => attempt.caused_by(cause),
            _ => Error::NotDelivered { topic, detail },
        },
        Code::Fatal | Code::PurgeQueue => Error::NotDelivered { topic, detail },
        code => attempt.error(code, detail),
    }
}

/// Per-record state for the delivery callback.
pub(crate) struct PendingDelivery {
    report: oneshot::Sender<Result<Sent, DeliveryFailure>>,
    /// Whether a broker was reachable at enqueue time, and so may have received the record before an outage.
    reachable: bool,
}

/// The producer context, which forwards each delivery report to its waiter.
#[derive(Default)]
pub(crate) struct DeliveryContext {
    pub(crate) context: Context,
    fatal: AtomicBool,
    /// Per topic, when leader-related delivery failures began. Cleared by a successful delivery.
    failing: Mutex<HashMap<String, Instant>>,
}

impl DeliveryContext {
    /// Returns whether deliveries to `topic` have failed for `timeout`. Returns true at most once per such
    /// period.
    fn is_stalled(&self, topic: &str, timeout: Duration) -> bool {
        let mut failing = self.failing.lock();
        let since = failing.get_mut(topic).filter(|since| since.elapsed() >= timeout);
        since.map(|since| *since = Instant::now()).is_some()
    }

    fn record_delivery(&self, topic: &str, delivered: Result<(), Code>) {
        let mut failing = self.failing.lock();
        match delivered {
            Ok(()) if failing.is_empty() => {}
            Ok(()) => drop(failing.remove(topic)),
            Err(Code::MessageTimedOut | Code::NotLeaderForPartition | Code::LeaderNotAvailable) => {
                failing.entry(topic.to_owned()).or_insert_with(Instant::now);
            }
            Err(_) => {}
        }
    }
}

impl ClientContext for DeliveryContext {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        self.context.log(level, facility, message);
    }

    fn error(&self, error: KafkaError, reason: &str) {
        if error.rdkafka_error_code() == Some(Code::Fatal) {
            tracing::warn!("fatal librdkafka producer error: {reason}");
            self.fatal.store(true, Ordering::Relaxed);
        }
        self.context.error(error, reason);
    }
}

impl ProducerContext for DeliveryContext {
    type DeliveryOpaque = Box<PendingDelivery>;

    fn delivery(&self, result: &DeliveryResult<'_>, pending: Self::DeliveryOpaque) {
        let report = match result {
            Ok(message) => {
                self.context.mark_reachable();
                self.record_delivery(message.topic(), Ok(()));
                Ok(Sent {
                    offset: message.offset(),
                    timestamp: message.timestamp().to_millis().unwrap_or(-1),
                })
            }
            Err((error, message)) => {
                let code = error.rdkafka_error_code().unwrap_or(Code::Fail);
                self.record_delivery(message.topic(), Err(code));
                // A leader that is deposed while waiting for replicas returns NotLeader even if it appended
                // the record. librdkafka treats that as not persisted and retries until the record times out.
                let cause = self.context.last_failure();
                let reachable = pending.reachable || self.context.is_reachable();
                let persisted = native::message_status(message) != Status::RD_KAFKA_MSG_STATUS_NOT_PERSISTED
                    || matches!(code, Code::MessageTimedOut | Code::PurgeQueue) && reachable;
                Err(DeliveryFailure { code, persisted, cause })
            }
        };
        // The waiter may be gone, which does not affect the append.
        let _ = pending.report.send(report);
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::mocking::MockCluster;
    use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stalled_producer_is_replaced_while_brokers_are_reachable() {
        let cluster = MockCluster::new(1).expect("a mock cluster");
        cluster.create_topic("t", 1, 1).expect("a topic");
        let connection = Connection::plain(cluster.bootstrap_servers().split(','), "test");
        let settings =
            ProducerSettings { delivery_limit: Duration::from_secs(3), ..ProducerSettings::default() };
        let producer = Producer::open(&connection, &settings).expect("open");
        let client = || {
            let client = producer.inner.client.lock();
            client.as_ref().map(Arc::downgrade).expect("a client")
        };
        let record = NewRecord { value: Some("v".into()), ..NewRecord::default() };
        producer.send("t", &record).await.expect("append");
        let first = client();

        let error = RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION;
        cluster.request_errors(RDKafkaApiKey::Produce, &vec![error; 100_000]);
        producer.send("t", &record).await.expect_err("the broker rejects the append");
        let backdate_first_failure = |age: Duration| {
            let client = first.upgrade().expect("the first client");
            let context = client.client().context();
            let since = Instant::now().checked_sub(age).expect("an earlier instant");
            *context.failing.lock().get_mut("t").expect("the failure is recorded") = since;
            // A later failure must not restart the period.
            context.record_delivery("t", Err(Code::MessageTimedOut));
        };
        backdate_first_failure(settings.delivery_limit);
        producer.inner.replace_if_stalled("t").await;
        assert!(first.ptr_eq(&client()), "the client was replaced too early");
        backdate_first_failure(STALL_TIMEOUT);
        producer.send("t", &record).await.expect_err("the broker rejects the append");
        assert!(!first.ptr_eq(&client()), "the client was never replaced");
        cluster.clear_request_errors(RDKafkaApiKey::Produce);
        producer.send("t", &record).await.expect("append");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn records_for_alternating_topics_reach_their_own() {
        let cluster = MockCluster::new(1).expect("a mock cluster");
        for topic in ["a", "b"] {
            cluster.create_topic(topic, 1, 1).expect("a topic");
        }
        let connection = Connection::plain(cluster.bootstrap_servers().split(','), "test");
        let producer = Producer::open(&connection, &ProducerSettings::default()).expect("open");
        for (topic, offset) in [("a", 0), ("a", 1), ("b", 0), ("a", 2)] {
            assert_eq!(producer.send(topic, &NewRecord::default()).await.expect("append").offset, offset);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_record_is_sent_again_after_a_failed_reauthentication() {
        let cluster = MockCluster::new(1).expect("a mock cluster");
        cluster.create_topic("t", 1, 1).expect("a topic");
        let connection = Connection::plain(cluster.bootstrap_servers().split(','), "test");
        let producer = Producer::open(&connection, &ProducerSettings::default()).expect("open");
        // The mock has no SASL, so it responds with the code that librdkafka gives the connection's requests.
        cluster.request_errors(RDKafkaApiKey::Produce, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR__AUTHENTICATION]);
        assert_eq!(producer.send("t", &NewRecord::default()).await.expect("append").offset, 0);
    }

    fn reason(code: Code, persisted: bool) -> &'static str {
        reason_with_cause(code, persisted, None)
    }

    fn reason_with_cause(code: Code, persisted: bool, cause: Option<ConnectionFailure>) -> &'static str {
        let attempt = Attempt {
            action: "append".into(),
            brokers: "b:1".into(),
            topic: "t".into(),
            timeout: Duration::from_secs(1),
            needs: "WRITE on topic t".into(),
        };
        delivery_error(&attempt, 7, &DeliveryFailure { code, persisted, cause }).reason()
    }

    #[test]
    fn a_possibly_persisted_record_is_reported_as_delivery_unknown() {
        assert_eq!(reason(Code::MessageTimedOut, true), "DeliveryUnknown");
        assert_eq!(reason(Code::NotEnoughReplicasAfterAppend, true), "DeliveryUnknown");
        assert_eq!(reason(Code::PurgeInflight, true), "DeliveryUnknown");
    }

    #[test]
    fn a_record_that_was_not_persisted_fails_with_its_specific_reason() {
        assert_eq!(reason(Code::MessageTimedOut, false), "NotDelivered");
        assert_eq!(reason(Code::QueueFull, false), "QueueFull");
        assert_eq!(reason(Code::MessageSizeTooLarge, false), "TooLarge");
        assert_eq!(reason(Code::UnknownTopic, false), "TopicMissing");
        assert_eq!(reason(Code::TopicAuthorizationFailed, false), "KafkaUnauthorized");
        let rejected = ConnectionFailure::of(Code::Authentication, "wrong password");
        let reason = reason_with_cause(Code::MessageTimedOut, false, Some(rejected));
        assert_eq!(reason, "KafkaUnauthenticated", "the cause replaces the timeout");
    }
}
