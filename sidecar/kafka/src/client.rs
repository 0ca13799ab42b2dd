//! librdkafka configuration for each kind of client, and forwarding of its logs to `tracing`.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::config::{ClientConfig, RDKafkaLogLevel};
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode as Code;

use crate::connection::{ClientCertificate, Connection, Mechanism, ProducerSettings, Sasl, Tls};
use crate::connection_failure::{ConnectionFailure, LastFailure};
use crate::error::{Error, Result};
use crate::known_brokers::KnownBrokers;

/// Fetch size, chosen to fit a record of the brokers' default maximum size.
const FETCH_BYTES: usize = 1024 * 1024;

/// The largest record that a producer sends. Below that, the topic's own limit decides.
const MAX_RECORD: usize = crate::record::MAX_VALUE + (128 << 10);
/// Size limit of a batch of several records. It is below the brokers' default limit.
const BATCH_BYTES: usize = 1_000_000;

fn base(connection: &Connection) -> Result<ClientConfig> {
    connection.check()?;
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", connection.brokers())
        .set("client.id", &connection.client_id)
        .set("socket.keepalive.enable", "true")
        .set("socket.connection.setup.timeout.ms", millis(setup_timeout(connection)))
        // Detect a broker that vanished without a FIN after 10 seconds instead of the default 60.
        .set("socket.timeout.ms", "10000")
        .set("reconnect.backoff.ms", "100")
        .set("reconnect.backoff.max.ms", "2000")
        // Brokers routinely close idle connections.
        .set("log.connection.close", "false")
        // A producer must not silently recreate a deleted topic.
        .set("allow.auto.create.topics", "false")
        // Do not push client telemetry to the brokers.
        .set("enable.metrics.push", "false")
        // `KnownBrokers` reads this debug log.
        .set("debug", "metadata")
        .set_log_level(RDKafkaLogLevel::Debug)
        .set("security.protocol", connection.protocol());
    if let Some(Tls { ca, client }) = &connection.tls {
        // These are librdkafka's defaults. Set them explicitly so that an upgrade cannot weaken them.
        config.set("enable.ssl.certificate.verification", "true");
        config.set("ssl.endpoint.identification.algorithm", "https");
        match ca {
            Some(ca) => config.set("ssl.ca.pem", ca),
            // Probe the common CA bundle locations, because OpenSSL checks only one.
            None => config.set("ssl.ca.location", "probe"),
        };
        if let Some(ClientCertificate { certificate, key }) = client {
            config.set("ssl.certificate.pem", certificate).set("ssl.key.pem", key);
        }
    }
    if let Some(Sasl { mechanism, username, password, oauth: _ }) = &connection.sasl {
        config.set("sasl.mechanisms", mechanism.name());
        if *mechanism != Mechanism::OAuthBearer {
            config.set("sasl.username", username).set("sasl.password", password);
        }
    }
    Ok(config)
}

/// Returns the connection setup timeout. TLS and SASL add round trips that are slow on a CPU-starved broker,
/// and with too short a timeout no connection would ever complete.
fn setup_timeout(connection: &Connection) -> Duration {
    let secured = connection.tls.is_some() || connection.sasl.is_some();
    Duration::from_secs(if secured { 20 } else { 5 })
}

pub(crate) fn admin(connection: &Connection) -> Result<ClientConfig> {
    let mut config = base(connection)?;
    // librdkafka caches 1 KB per queried topic until this expires. With 1,000 engines that is 2 MB that is
    // never read again.
    config.set("metadata.max.age.ms", "10000");
    Ok(config)
}

/// Configures a consumer that only queries committed offsets.
pub(crate) fn offsets(connection: &Connection, group: &str) -> Result<ClientConfig> {
    let mut config = base(connection)?;
    config.set("group.id", group).set("enable.auto.commit", "false");
    Ok(config)
}

pub(crate) fn producer(connection: &Connection, settings: &ProducerSettings) -> Result<ClientConfig> {
    let mut config = base(connection)?;
    config
        // librdkafka's idempotent producer limits in-flight *records*, not requests, to five, and busy-loops
        // while more are queued (measured: a full core with five or more clients). Record IDs make duplicates
        // harmless instead. Retries happen in `Producer::send`, because librdkafka forgets that an earlier
        // attempt may have been persisted.
        .set("enable.idempotence", "false")
        .set("message.send.max.retries", "0")
        .set("acks", "all")
        // Preserves order. The next batch accumulates during the request.
        .set("max.in.flight.requests.per.connection", "1")
        // Batches form while a request is in flight, so lingering only adds latency.
        .set("linger.ms", "0")
        .set("compression.type", "none")
        .set("message.max.bytes", MAX_RECORD.to_string())
        .set("batch.size", BATCH_BYTES.to_string())
        .set("message.timeout.ms", millis(settings.delivery_limit))
        .set("topic.metadata.propagation.max.ms", "2000")
        .set("queue.buffering.max.messages", settings.queue_records.to_string())
        .set("queue.buffering.max.kbytes", settings.queue_kbytes.to_string());
    Ok(config)
}

/// Configures an idempotent producer, which writes records in order and without duplicates during its
/// lifetime. With a transactional `id`, it also fences other producers that use that ID.
pub(crate) fn mirror(connection: &Connection, id: Option<&str>, timeout: Duration) -> Result<ClientConfig> {
    let mut config = base(connection)?;
    config
        .set("enable.idempotence", "true")
        .set("acks", "all")
        // Callers enqueue a whole batch at once. Sending before it is complete only adds requests.
        .set("linger.ms", "2")
        .set("compression.type", "none")
        .set("message.max.bytes", MAX_RECORD.to_string())
        .set("batch.size", BATCH_BYTES.to_string())
        .set("message.timeout.ms", millis(timeout))
        .set("topic.metadata.propagation.max.ms", "2000")
        .set("queue.buffering.max.messages", "20000")
        .set("queue.buffering.max.kbytes", (32 * 1024).to_string());
    match id {
        Some(id) => config.set("transactional.id", id).set("transaction.timeout.ms", millis(timeout * 2)),
        // Do not write later records after an earlier one has failed.
        None => config.set("enable.gapless.guarantee", "true"),
    };
    Ok(config)
}

/// Configures a manually assigned consumer. librdkafka requires a group ID, which is used only for offset
/// commits.
pub(crate) fn reader(connection: &Connection, group: &str, queue_kbytes: u32) -> Result<ClientConfig> {
    let mut config = base(connection)?;
    config
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .set("enable.auto.offset.store", "false")
        .set("isolation.level", "read_committed")
        // Brokers send batches from disk unchecked, so a damaged byte would become a changed record.
        .set("check.crcs", "true")
        .set("auto.offset.reset", "error")
        .set("enable.partition.eof", "true")
        // Poll interval of an idle reader. Records arrive immediately, but at startup and after transaction
        // markers only an empty fetch reports the end of the partition, which takes this long.
        .set("fetch.wait.max.ms", "250")
        .set("fetch.error.backoff.ms", "100")
        // Back off briefly while records are queued locally, so that the broker can batch. One fetch per
        // record is so costly that a lagging reader would never catch up. With an empty queue this adds no
        // latency.
        .set("queued.min.messages", "4")
        .set("fetch.queue.backoff.ms", "5")
        .set("fetch.max.bytes", FETCH_BYTES.to_string())
        .set("fetch.message.max.bytes", FETCH_BYTES.to_string())
        .set("queued.max.messages.kbytes", queue_kbytes.to_string())
        .set("topic.metadata.propagation.max.ms", "2000")
        // librdkafka reports a recreated topic only in the debug log for `topic`.
        .set("debug", "metadata,topic");
    Ok(config)
}

/// Configures a lossy consumer for many topics: longer fetches, no EOF events, and reset to the latest
/// offset.
pub(crate) fn multi_reader(connection: &Connection, group: &str, queue_kbytes: u32) -> Result<ClientConfig> {
    let mut config = reader(connection, group, queue_kbytes)?;
    config
        .set("enable.partition.eof", "false")
        .set("auto.offset.reset", "latest")
        // Every fetch lists all topics, so poll idle topics less often.
        .set("fetch.wait.max.ms", "1000")
        .set("debug", "metadata");
    Ok(config)
}

pub(crate) fn millis(timeout: Duration) -> String {
    timeout.as_millis().clamp(1, i32::MAX as u128).to_string()
}

pub(crate) fn creation_error(connection: &Connection, error: &KafkaError) -> Error {
    let attempt = format!("create a Kafka client for {}", connection.brokers());
    let detail = error.to_string();
    // Certificates and keys are the only user input that has not been validated yet.
    match detail.contains("ssl.") {
        true => Error::Unusable { attempt, detail },
        false => Error::Invalid { attempt, detail },
    }
}

/// Drops a client on a blocking thread, because closing waits for librdkafka's threads.
pub(crate) fn close<T: Send + 'static>(client: T) {
    match tokio::runtime::Handle::try_current() {
        Ok(runtime) => drop(runtime.spawn_blocking(move || drop(client))),
        Err(_) => drop(client),
    }
}

/// Forwards librdkafka's logs and keeps the last connection error until a broker responds again.
#[derive(Debug, Default)]
pub(crate) struct Context {
    last_failure: Mutex<LastFailure>,
    /// Whether a broker has responded since all brokers were last down.
    reachable: AtomicBool,
    throttle: Mutex<LogThrottle>,
    pub(crate) brokers: KnownBrokers,
}

impl Context {
    pub(crate) fn new(connection: &Connection) -> Self {
        Self { brokers: KnownBrokers::of(connection), ..Self::default() }
    }

    /// Returns the last connection error, which explains requests that time out without a cause.
    pub(crate) fn last_failure(&self) -> Option<ConnectionFailure> {
        self.last_failure.lock().get()
    }

    /// Returns whether a broker may have received a request that was never acknowledged.
    pub(crate) fn is_reachable(&self) -> bool {
        self.reachable.load(Ordering::Relaxed)
    }

    pub(crate) fn mark_reachable(&self) {
        self.reachable.store(true, Ordering::Relaxed);
        *self.last_failure.lock() = LastFailure::default();
    }

    pub(crate) fn record_error(&self, code: Code, detail: &str) {
        if code == Code::AllBrokersDown {
            self.reachable.store(false, Ordering::Relaxed);
            self.brokers.report_outage();
        }
        let mut last_failure = self.last_failure.lock();
        match code {
            // Keep the earlier error, which is more specific than "1/1 brokers are down".
            Code::AllBrokersDown if last_failure.get().is_some() => {}
            Code::AllBrokersDown
            | Code::BrokerTransportFailure
            | Code::Resolve
            | Code::Authentication
            | Code::SSL => last_failure.record(ConnectionFailure::of(code, detail), Instant::now()),
            _ => (),
        }
    }
}

/// Limits connection warnings to one line per minute during an outage.
#[derive(Debug, Default)]
struct LogThrottle {
    until: Option<Instant>,
    suppressed: u64,
}

/// Minimum interval between connection warnings.
const LOG_THROTTLE_INTERVAL: Duration = Duration::from_secs(60);

impl LogThrottle {
    /// Returns the number of suppressed lines if a line may be logged now.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        if self.until.is_some_and(|until| now < until) {
            self.suppressed += 1;
            return None;
        }
        self.until = Some(now + LOG_THROTTLE_INTERVAL);
        Some(std::mem::take(&mut self.suppressed))
    }
}

impl ClientContext for Context {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        if facility == "FAIL" {
            // "[thrd:HOST]: HOST: Connect to ADDRESS failed: Connection refused (after 0ms in state CONNECT)"
            let detail = message.split_once("]: ").map_or(message, |(_, detail)| detail);
            self.record_error(Code::BrokerTransportFailure, detail);
        } else if facility == "METADATA" {
            self.brokers.observe(message);
        } else if facility == "REBOOTSTRAP" {
            self.brokers.report_rebootstrap();
        } else if facility == "ERROR" && message.ends_with(" brokers are down") {
            // An admin client gets no error events, so librdkafka logs the outage instead.
            self.brokers.report_outage();
        }
        match level {
            RDKafkaLogLevel::Emerg | RDKafkaLogLevel::Alert | RDKafkaLogLevel::Critical => {
                tracing::error!(facility, "librdkafka: {message}");
            }
            // librdkafka logs every refused connection as an error but keeps retrying.
            RDKafkaLogLevel::Error | RDKafkaLogLevel::Warning => {
                let admitted = self.throttle.lock().admit(Instant::now());
                match admitted {
                    Some(suppressed) => {
                        tracing::warn!(facility, left_out = suppressed, "librdkafka: {message}")
                    }
                    None => tracing::debug!(facility, "librdkafka: {message}"),
                }
            }
            RDKafkaLogLevel::Notice | RDKafkaLogLevel::Info => {
                tracing::debug!(facility, "librdkafka: {message}");
            }
            RDKafkaLogLevel::Debug => tracing::trace!(facility, "librdkafka: {message}"),
        }
    }

    fn error(&self, error: KafkaError, reason: &str) {
        if let Some(code) = error.rdkafka_error_code() {
            self.record_error(code, reason);
        }
    }
}

impl ConsumerContext for Context {}

#[cfg(test)]
mod tests {
    use rdkafka::admin::AdminClient;

    use super::*;

    #[test]
    fn the_specific_connection_error_is_kept_until_a_broker_responds() {
        let context = Context::default();
        context.record_error(Code::BrokerTransportFailure, "connection refused");
        context.record_error(Code::AllBrokersDown, "1/1 brokers are down");
        assert_eq!(context.last_failure().unwrap().detail, "connection refused");
        context.mark_reachable();
        assert_eq!(context.last_failure(), None);
    }

    #[test]
    fn connection_warnings_are_throttled_to_one_a_minute() {
        let mut throttle = LogThrottle::default();
        let start = Instant::now();
        let lines = (0..7200).filter_map(|tick| throttle.admit(start + Duration::from_millis(500 * tick)));
        let lines: Vec<u64> = lines.collect();
        assert_eq!((lines.len(), lines[0], lines[1]), (60, 0, 119));
    }

    #[test]
    fn an_invalid_ca_bundle_is_reported_as_unusable() {
        let tls = Tls { ca: Some("no certificate".into()), client: None };
        let connection = Connection::plain(["127.0.0.1:1"], "test").secured(Some(tls), None);
        let native = admin(&connection).unwrap().create_with_context::<_, AdminClient<_>>(Context::default());
        let error = creation_error(&connection, &native.err().unwrap());
        assert!(matches!(error, Error::Unusable { .. }), "{error}");
    }

    #[test]
    fn librdkafka_accepts_every_client_configuration() {
        let sasl = Sasl {
            mechanism: Mechanism::ScramSha256,
            username: "a".into(),
            password: "b".into(),
            oauth: None,
        };
        let connection = Connection::plain(["127.0.0.1:1"], "test").secured(Some(Tls::default()), Some(sasl));
        let settings = ProducerSettings::default();
        for config in [
            admin(&connection),
            producer(&connection, &settings),
            reader(&connection, "group", 1024),
            multi_reader(&connection, "group", 1024),
            mirror(&connection, Some("id"), settings.delivery_limit),
            mirror(&connection, None, settings.delivery_limit),
        ] {
            let native = config.and_then(|config| {
                config.create_native_config().map_err(|error| creation_error(&connection, &error))
            });
            assert!(native.is_ok());
        }
    }
}
