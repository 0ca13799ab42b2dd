//! The admin client, shared by all callers that use the same brokers and credentials.

use std::fmt;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::ClientContext;
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::Client;
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::sync::Semaphore;

use crate::client::{self, Context};
use crate::connection::Connection;
use crate::consumer::Consumer;
use crate::error::{Attempt, Error, Result};
use crate::native::{self, Event, NativeError};
use crate::oauth;

/// Maximum number of concurrent blocking librdkafka calls, such as watermark queries.
const MAX_BLOCKING_CALLS: usize = 4;
/// Interval for draining librdkafka's unbounded log queue, which grows with every failed connection attempt.
const LOG_DRAIN_INTERVAL: Duration = Duration::from_secs(10);
/// Interval for draining that queue during a blocking call, so that an outage is noticed in time to try other brokers.
const BLOCKED_DRAIN_INTERVAL: Duration = Duration::from_millis(250);
/// Time without a response after which metadata is refreshed, in case the controller is down.
const METADATA_REFRESH_DELAY: Duration = Duration::from_secs(1);

/// Inspects and manages topics and consumer groups. Clones are cheap and share one client.
#[derive(Clone)]
pub struct Admin {
    inner: Arc<Inner>,
}

struct Inner {
    client: Option<AdminClient<Context>>,
    connection: Connection,
    /// See [`Admin::offsets_client`].
    offsets_client: Mutex<Option<Arc<Consumer>>>,
    brokers: String,
    timeout: Duration,
    blocking: Semaphore,
}

impl Inner {
    fn rdkafka(&self) -> &AdminClient<Context> {
        self.client.as_ref().expect("the client is taken only when the last handle is dropped")
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").field("brokers", &self.inner.brokers).finish_non_exhaustive()
    }
}

impl Admin {
    /// Creates the client. It connects in the background, so this succeeds while brokers are down. Each call
    /// times out after about `timeout`.
    pub fn open(connection: &Connection, timeout: Duration) -> Result<Self> {
        let client = client::admin(connection)?
            .create_with_context(Context::new(connection))
            .map_err(|error| client::creation_error(connection, &error))?;
        let inner = Arc::new(Inner {
            client: Some(client),
            connection: connection.clone(),
            offsets_client: Mutex::default(),
            brokers: connection.brokers(),
            timeout,
            blocking: Semaphore::new(MAX_BLOCKING_CALLS),
        });
        oauth::keep_authenticated(connection, &inner, |inner| inner.rdkafka().inner());
        let brokers = &inner.rdkafka().inner().context().brokers;
        brokers.add_at_outages(connection, &inner, |inner, new| {
            native::add_brokers(inner.rdkafka().inner(), new)
        });
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(clean_up_periodically(Arc::downgrade(&inner)));
        }
        Ok(Self { inner })
    }

    /// Returns the number of live brokers.
    pub async fn brokers(&self) -> Result<usize> {
        let attempt = self.attempt("list the brokers".into(), "");
        let ids = self.request(&attempt, || native::brokers(self.client(), self.timeout())).await;
        ids.map(|ids| ids.len())
    }

    pub(crate) fn rdkafka(&self) -> &AdminClient<Context> {
        self.inner.rdkafka()
    }

    pub(crate) fn client(&self) -> &Client<Context> {
        self.rdkafka().inner()
    }

    /// Returns the client for committed-offset requests, which may be used for any group.
    ///
    /// When a broker responds to such a request with `NOT_COORDINATOR`, librdkafka 2.12 dereferences the client's own
    /// consumer group. An admin client has none and would crash the process, so this is a consumer. It never joins
    /// `group`, and is closed after a few seconds to release its threads.
    pub(crate) fn offsets_client(&self, group: &str) -> Result<Arc<Consumer>> {
        let mut cached = self.inner.offsets_client.lock();
        if let Some(consumer) = cached.as_ref() {
            return Ok(consumer.clone());
        }
        let config = client::offsets(&self.inner.connection, group)?;
        Ok(cached.insert(Arc::new(Consumer::open(&self.inner.connection, &config)?)).clone())
    }

    /// Closes that client once the requests in flight have finished.
    pub(crate) fn close_offsets_client(&self) {
        self.inner.offsets_client.lock().take();
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.inner.timeout
    }

    pub(crate) fn options(&self) -> AdminOptions {
        AdminOptions::new()
            .request_timeout(Some(self.inner.timeout))
            .operation_timeout(Some(self.inner.timeout))
    }

    pub(crate) fn attempt(&self, action: String, topic: &str) -> Attempt {
        Attempt {
            action,
            brokers: self.inner.brokers.clone(),
            topic: topic.to_owned(),
            timeout: self.inner.timeout,
            needs: "DESCRIBE on the cluster".into(),
        }
    }

    /// An attempt that needs the ACL for `operation` on the topic.
    pub(crate) fn topic_attempt(&self, action: String, topic: &str, operation: &str) -> Attempt {
        self.attempt(action, topic).needs(operation, &format!("topic {topic}"))
    }

    /// Builds the error for a failed request. A timeout is replaced by the underlying connection error, if
    /// known.
    pub(crate) fn failed(&self, attempt: &Attempt, code: Code, detail: &str) -> Error {
        self.drain_logs();
        match (code, self.client().context().last_failure()) {
            // The other two codes end the pending requests when librdkafka returns to the bootstrap servers.
            (Code::OperationTimedOut | Code::BrokerTransportFailure | Code::DestroyBroker, Some(failure)) => {
                attempt.caused_by(&failure)
            }
            _ => attempt.error(code, detail),
        }
    }

    /// Drains queued logs and errors, which explain why brokers are unreachable. Runs on every call.
    fn drain_logs(&self) {
        while let Some(event) = native::poll_main(self.client()) {
            match event {
                Event::Log { level, facility, message } => {
                    self.client().context().log(level, &facility, &message);
                }
                Event::Failed { topic: None, error } => {
                    self.client().context().record_error(error.code, &error.detail);
                }
                _ => {}
            }
        }
    }

    /// Sends an admin request and awaits its response, refreshing metadata while that is overdue.
    ///
    /// librdkafka sends requests to the cached controller and reconnects in a tight loop while that broker is
    /// down. It learns of a new controller only from metadata, which it would otherwise refresh minutes
    /// later.
    pub(crate) async fn request<T, F: Future<Output = Result<T, NativeError>>>(
        &self,
        attempt: &Attempt,
        send: impl Fn() -> F,
    ) -> Result<T> {
        self.drain_logs();
        let is_failing = self.client().context().last_failure().is_some();
        if is_failing && !self.refresh_metadata(&attempt.topic, self.inner.timeout).await {
            return Err(self.failed(attempt, Code::OperationTimedOut, "no broker responded"));
        }
        let mut response = pin!(retry_after_reauthentication(send));
        let response = loop {
            let overdue = async {
                tokio::time::sleep(METADATA_REFRESH_DELAY).await;
                self.refresh_metadata(&attempt.topic, METADATA_REFRESH_DELAY).await
            };
            tokio::select! {
                biased;
                response = &mut response => break response,
                _ = overdue => {}
            }
        };
        self.handle_response(attempt, response)
    }

    /// Fetches metadata from any broker. Returns whether one responded.
    async fn refresh_metadata(&self, topic: &str, timeout: Duration) -> bool {
        // Name a topic where possible: a request without one returns all topics.
        let topic = (!topic.is_empty()).then(|| topic.to_owned());
        let refreshed =
            self.run_blocking(move |client| client.fetch_metadata(topic.as_deref(), timeout).map(drop)).await;
        refreshed
            .inspect_err(|error| tracing::debug!(error = error.detail, "metadata refresh failed"))
            .is_ok()
    }

    pub(crate) fn handle_response<T>(
        &self,
        attempt: &Attempt,
        response: Result<T, NativeError>,
    ) -> Result<T> {
        match response {
            Ok(value) => {
                self.drain_logs();
                self.client().context().mark_reachable();
                Ok(value)
            }
            Err(error) => Err(self.failed(attempt, error.code, &error.detail)),
        }
    }

    pub(crate) fn handle_rdkafka_response<T>(
        &self,
        attempt: &Attempt,
        response: Result<T, KafkaError>,
    ) -> Result<T> {
        self.handle_response(attempt, response.map_err(|error| native_error(&error)))
    }

    /// Runs a blocking call, which must enforce its own timeout.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        attempt: Attempt,
        call: impl FnOnce(&Client<Context>) -> Result<T, KafkaError> + Clone + Send + Sync + 'static,
    ) -> Result<T> {
        let response = retry_after_reauthentication(|| self.run_blocking(call.clone())).await;
        self.handle_response(&attempt, response)
    }

    /// Runs `call` on a blocking thread. Times out if the concurrency limit leaves no slot in time.
    async fn run_blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Client<Context>) -> Result<T, KafkaError> + Send + 'static,
    ) -> Result<T, NativeError> {
        let permit = tokio::time::timeout(self.inner.timeout, self.inner.blocking.acquire());
        let Ok(Ok(_permit)) = permit.await else {
            return Err(NativeError {
                code: Code::OperationTimedOut,
                detail: "too many concurrent calls".into(),
            });
        };
        let admin = self.clone();
        let mut call = tokio::task::spawn_blocking(move || call(admin.client()));
        let response = loop {
            match tokio::time::timeout(BLOCKED_DRAIN_INTERVAL, &mut call).await {
                Ok(response) => break response,
                Err(_) => self.drain_logs(),
            }
        };
        response.unwrap_or(Err(KafkaError::Canceled)).map_err(|error| native_error(&error))
    }
}

/// Sends a request, and once more if its connection failed to reauthenticate, as it does after each refresh of EKS Pod
/// Identity. librdkafka then fails the requests that waited for that connection. The broker has not run them.
async fn retry_after_reauthentication<T, F: Future<Output = Result<T, NativeError>>>(
    send: impl Fn() -> F,
) -> Result<T, NativeError> {
    match send().await {
        Err(NativeError { code: Code::Authentication, .. }) => {}
        response => return response,
    }
    send().await
}

/// Periodically drains the logs and closes the offsets client, until the admin client is dropped.
async fn clean_up_periodically(inner: Weak<Inner>) {
    loop {
        tokio::time::sleep(LOG_DRAIN_INTERVAL).await;
        let Some(inner) = inner.upgrade() else { return };
        let admin = Admin { inner };
        admin.drain_logs();
        admin.close_offsets_client();
    }
}

pub(crate) fn native_error(error: &KafkaError) -> NativeError {
    let code = error.rdkafka_error_code().unwrap_or(match error {
        KafkaError::AdminOp(code) => *code,
        KafkaError::AdminOpCreation(_) | KafkaError::Nul(_) => Code::InvalidArgument,
        _ => Code::Fail,
    });
    NativeError { code, detail: error.to_string() }
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Closing blocks until librdkafka's threads exit.
        client::close(self.client.take());
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn only_a_failed_authentication_is_retried_and_only_once() {
        for (code, failures, expected) in [
            (Code::Authentication, 0, Ok(1)),
            (Code::Authentication, 1, Ok(2)),
            (Code::Authentication, 2, Err(Code::Authentication)),
            (Code::TopicAuthorizationFailed, 1, Err(Code::TopicAuthorizationFailed)),
        ] {
            let attempts = Cell::new(0_u32);
            let send = || {
                attempts.set(attempts.get() + 1);
                let error = NativeError { code, detail: String::new() };
                ready(if attempts.get() > failures { Ok(attempts.get()) } else { Err(error) })
            };
            assert_eq!(retry_after_reauthentication(send).await.map_err(|error| error.code), expected);
        }
    }
}
