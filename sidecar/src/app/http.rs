//! HTTP client for the application: one keep-alive connection to localhost, one delivery at a time. Commands that
//! overlap each use a sibling client.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use decree_wire::attributes::header::{ABORTED, HOOK, STREAM_STOPPED};
use decree_wire::position::Position;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::Full;
use hyper::body::{Body, Incoming};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{App, BatchResponse, Connected, Delivery, DeliveryError, HealthError, Outcome, request_summary};
use crate::app::http::hook::routes::OwnAddresses;
use crate::app::loopback::Origin;
use crate::hook::Installed;
use crate::protocol::calls::Recording;
use crate::util::buffer::{BufferPool, BufferedBytes};

mod connection;
mod events;
mod health;
pub(crate) mod hook;
pub(crate) mod live;
mod outcomes;
mod request;
mod response;
mod rotation;
mod settings;
mod siblings;
pub(crate) mod state;
pub(crate) mod stream;
mod tls;

use connection::{Connection, Failure, IDLE_TIMEOUT};
use hook::HookClient;
use hook::clock::ReplayClock;
use hook::report::{self, Report};
use live::{BodyWriter, LiveResponses};
use rotation::{Rotation, Selection};
pub use settings::{Settings, Target};
use siblings::{IDLE_THRESHOLD, Siblings, Slot};
use state::StateConnection;
use stream::StreamArbiter;
use tls::TlsDetector;

/// A server that closes connections after each response has done so within this time.
const IMMEDIATE_CLOSE_WINDOW: Duration = Duration::from_millis(100);
/// A health check that takes this long may be queued behind the keep-alive connection.
const HEALTH_CHECK_STALL: Duration = Duration::from_secs(1);

/// [`App`] over HTTP/1.1.
#[derive(Debug)]
pub struct HttpApp {
    shared: Arc<Shared>,
    connection: Arc<Slot>,
    is_sibling: bool,
    credentials: Mutex<Selection>,
    live_responses: LiveResponses,
    buffers: BufferPool,
}

/// What a client shares with its siblings.
#[derive(Debug)]
struct Shared {
    rotation: Mutex<Rotation>,
    siblings: Siblings,
    /// The application closes connections after a response without announcing it, so keep-alive is off. Stays
    /// set across application restarts.
    closes_after_response: AtomicBool,
    /// The last command was a client's. A connection is opened before the next one is known.
    was_client: AtomicBool,
    tls: TlsDetector,
    hook: HookClient,
    /// Without one, a response is read for as long as it lasts, and an aborted one is an error.
    arbiter: OnceLock<Arc<dyn StreamArbiter>>,
}

impl HttpApp {
    /// Creates a client that connects lazily.
    pub fn new(settings: Settings) -> Self {
        let shared = Arc::new(Shared {
            rotation: Mutex::new(Rotation::new(settings)),
            siblings: Siblings::default(),
            closes_after_response: AtomicBool::new(false),
            was_client: AtomicBool::new(false),
            tls: TlsDetector::default(),
            hook: HookClient::default(),
            arbiter: OnceLock::new(),
        });
        Self {
            connection: shared.siblings.add(),
            shared,
            is_sibling: false,
            credentials: Mutex::default(),
            live_responses: LiveResponses::default(),
            buffers: BufferPool::default(),
        }
    }

    /// Announces streamed responses to `live_responses`, so that clients can read them as they arrive.
    pub(crate) fn with_live_responses(self, live_responses: LiveResponses) -> Self {
        Self { live_responses, ..self }
    }

    /// Collects responses in the buffers of this pool.
    pub(crate) fn with_buffers(self, buffers: BufferPool) -> Self {
        Self { buffers, ..self }
    }

    /// Replaces the settings, starting with the next call.
    pub fn configure(&self, settings: Settings) {
        self.shared.rotation.lock().configure(settings);
    }

    /// Limits responses of unknown length. Only the first call has an effect.
    pub(crate) fn limit_streams(&self, arbiter: Arc<dyn StreamArbiter>) {
        self.shared.arbiter.get_or_init(|| arbiter);
    }

    /// Treats the application as unhealthy while `hook` does not handle its requests.
    pub(crate) fn require_hook(&self, hook: Installed, own: OwnAddresses) {
        self.shared.hook.routes.own.get_or_init(|| own);
        self.shared.hook.require(hook);
    }

    pub(crate) fn replay_clock(&self) -> Arc<ReplayClock> {
        Arc::clone(&self.shared.hook.clock)
    }

    /// The `decree-hook` header that gives a read the replay's time, if it goes to the application's `port`.
    pub(crate) fn replay_header(&self, port: u16) -> Option<HeaderValue> {
        if port == self.settings().port { self.shared.hook.replay_header() } else { None }
    }

    /// Probes the hook on a connection of its own.
    pub(crate) async fn probe_hook(
        &self,
        other: Option<&str>,
        limit: Duration,
    ) -> Result<Option<Report>, HealthError> {
        self.shared.hook.report(self.settings().port, other, limit).await
    }

    /// Appends `fields` to the hook's header in the next delivery of `position`.
    pub(crate) fn guard_delivery(&self, position: Position, fields: String) {
        self.shared.hook.guard(position, fields);
    }

    /// The hook's token, if the loaded hook can set a read's clock.
    pub(crate) fn hook_token_for_reads(&self) -> Option<&str> {
        self.shared.hook.token_for_reads()
    }

    /// Passes the routes of `recording` to the hook in the next delivery of `position`.
    pub(crate) fn route_delivery(&self, position: Position, recording: Recording<'_>) {
        self.shared.hook.routes.prepare(position, recording);
    }

    /// Opens a connection for exporting or importing the application's state.
    pub(crate) async fn connect_for_state(&self) -> Result<StateConnection, String> {
        StateConnection::open((*self.settings()).clone(), &self.shared.hook).await
    }

    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.shared.rotation.lock().settings)
    }

    /// Sends the request that `build` returns over the open connection, and reads the response. `delivery` is
    /// `None` for a batch.
    async fn exchange(
        &self,
        delivery: Option<&Delivery<'_>>,
        build: impl FnOnce(&Settings) -> Option<Request<Full<Bytes>>>,
    ) -> Result<Outcome, DeliveryError> {
        let mut slot = self.connection.lock().await;
        // Take the connection, so that it is not reused if this future ends before the response does.
        let Some(mut connection) = slot.take() else {
            return Err(DeliveryError::NotConnected("no connection is open".into()));
        };
        if !connection.usable().await {
            return Err(DeliveryError::NotConnected("the application closed it".into()));
        }
        let settings = match self.is_sibling {
            true => self.shared.rotation.lock().select(&mut self.credentials.lock()),
            false => self.settings(),
        };
        let is_client = delivery.is_some_and(|delivery| request_summary::caller(delivery.command).is_some());
        let origin = Origin::new(is_client);
        if connection.origin != origin {
            self.shared.was_client.store(is_client, Ordering::Relaxed);
            let reopened = Box::pin(connection.reopen(settings.port, origin)).await;
            connection =
                reopened.ok_or_else(|| DeliveryError::NotConnected("the application closed it".into()))?;
        }
        let Some(request) = build(&settings) else {
            return Err(DeliveryError::NotConnected(
                "the command cannot be encoded as an HTTP request".into(),
            ));
        };
        let sent = Instant::now();
        let is_new = !connection.has_responded();
        let response = tokio::select! {
            biased;
            response = connection.send(request) => response,
            never = self.shared.siblings.unblock(), if is_new => never,
        };
        let response = match response {
            Ok(response) => response,
            Err(Failure::Unsent(detail)) => return Err(DeliveryError::NotConnected(detail)),
            Err(Failure::Sent(detail)) => {
                self.shared.tls.observe(None);
                // Rule out a crash caused by the command: a crashed server stops listening, and a crashed
                // worker takes longer to drop the connection.
                let closed_immediately = !is_new && sent.elapsed() < IMMEDIATE_CLOSE_WINDOW;
                if closed_immediately
                    && Box::pin(Connection::open(settings.port, Origin::Sidecar)).await.is_ok()
                {
                    self.shared.closes_after_response.store(true, Ordering::Relaxed);
                }
                return Err(DeliveryError::Lost(detail));
            }
        };
        let status = response.status();
        self.shared.tls.observe(Some(status.as_u16()));
        let outcome =
            connection.drive(self.read_outcome(response, delivery)).await.map_err(DeliveryError::Lost)?;
        connection.mark_idle();
        // A rejection proves nothing about the credentials: it may have preceded authentication.
        if status.is_success() && !settings.deliver_headers.is_empty() {
            self.shared.rotation.lock().accepted(&settings, &mut self.credentials.lock());
        }
        let closes = self.shared.closes_after_response.load(Ordering::Relaxed);
        let is_reusable = !closes && !outcome.is_incomplete();
        *slot = is_reusable.then_some(connection);
        Ok(outcome)
    }

    async fn read_outcome(
        &self,
        response: Response<Incoming>,
        delivery: Option<&Delivery<'_>>,
    ) -> Result<Outcome, String> {
        let (head, body) = response.into_parts();
        let status = head.status.as_u16();
        let headers = response::end_to_end(&head.headers);
        let mut outcome = Outcome { status, headers, body: BufferedBytes::default(), omitted: None };
        if let Some(delivery) = delivery {
            request_summary::record(delivery.command, &mut outcome);
        }
        if let Some(arbiter) = self.shared.arbiter.get()
            && body.size_hint().exact().is_none()
        {
            return Box::pin(self.read_stream(outcome, &head.headers, body, &**arbiter, delivery)).await;
        }
        match response::body(body, &self.buffers).await {
            Ok((body, omitted)) => Ok(Outcome { body, omitted, ..outcome }),
            Err(error) => self.aborted(outcome, delivery, connection::describe(&error)),
        }
    }

    /// Completes `outcome` with a body of unknown length.
    async fn read_stream(
        &self,
        mut outcome: Outcome,
        headers: &HeaderMap,
        body: Incoming,
        arbiter: &dyn StreamArbiter,
        delivery: Option<&Delivery<'_>>,
    ) -> Result<Outcome, String> {
        let writer = BodyWriter::new(&self.buffers);
        let position = delivery.map(|delivery| delivery.place.position);
        let read = stream::read(headers, body, |data| writer.push(data), arbiter, position);
        let ended = match delivery {
            Some(delivery) if self.settings().target == Target::Replicate => {
                // The limits start over once, when the replicas have agreed on where to stop. A handler with recorded calls
                // gets the idle limit before that.
                let max_duration = 2 * arbiter.limits().timeout() + arbiter.limits().idle_timeout();
                tokio::select! {
                    biased;
                    ended = read => ended,
                    never = self.live_responses.announce(delivery, &outcome, &writer, max_duration) => never,
                }
            }
            _ => read.await,
        };
        let stopped = match ended {
            Ok(stopped) => stopped,
            Err(stream::Error::Aborted(why)) => {
                return self.aborted(Outcome { body: writer.abort(), ..outcome }, delivery, why);
            }
            Err(stream::Error::Timeout(limit)) => {
                return Err(format!("the response did not end within {limit:?}"));
            }
        };
        outcome.headers.extend(stopped.map(|events| (STREAM_STOPPED.to_owned(), events.to_string().into())));
        let (body, omitted) = writer.finish();
        let omitted = if stopped.is_none() { omitted } else { None };
        Ok(Outcome { body, omitted, ..outcome })
    }

    /// Marks a response whose body broke off. The replica decides whether it is an outcome, which that of a batch never is.
    fn aborted(
        &self,
        mut outcome: Outcome,
        delivery: Option<&Delivery<'_>>,
        why: String,
    ) -> Result<Outcome, String> {
        let Some(delivery) = delivery else {
            return Err(why);
        };
        if self.shared.arbiter.get().is_none() {
            return Err(why);
        }
        tracing::warn!(position = %delivery.place.position, why, "the application aborted its response");
        outcome.headers.push((ABORTED.to_owned(), Bytes::from_static(b"true")));
        Ok(outcome)
    }

    /// Disconnects if the command needs a hook that this pod lacks, so that the next connection attempt reports it.
    async fn hook_header(&self, delivery: &Delivery<'_>) -> Result<Option<HeaderValue>, DeliveryError> {
        let header = self.shared.hook.header(delivery);
        if header.is_err() {
            self.disconnect().await;
        }
        header.map_err(|hook::Missing| DeliveryError::NotConnected("the command needs a hook".into()))
    }

    /// Checks the application before a connection is opened. `is_responding` skips the health check.
    async fn check(&self, settings: &Settings, is_responding: bool) -> Result<Connected, HealthError> {
        let health = match settings.health_path.is_some() && !is_responding {
            true => health::check(settings, &self.shared.tls, self.shared.hook.replay_header()).await,
            false => Ok(()),
        };
        let connected = match health.inspect_err(|error| self.shared.hook.observe(error)) {
            Ok(()) => Connected::Fresh,
            Err(silent @ HealthError::Silent { .. }) => Connected::Silent(silent),
            Err(unhealthy) => return Err(unhealthy),
        };
        self.shared.hook.check(settings.port).await?;
        Ok(connected)
    }

    async fn open(&self, is_responding: bool) -> Result<(Connection, Connected), HealthError> {
        let settings = self.settings();
        let check = Box::pin(self.check(&settings, is_responding));
        let port = settings.port;
        let connected = match self.is_sibling && !is_responding {
            true => self.shared.siblings.share_check(check).await?,
            false => check.await?,
        };
        let origin = Origin::new(self.shared.was_client.load(Ordering::Relaxed));
        let connection =
            Connection::open(port, origin).await.map_err(|error| health::connect_error(port, &error));
        Ok((connection.inspect_err(|error| self.shared.hook.observe(error))?, connected))
    }
}

#[async_trait]
impl App for HttpApp {
    async fn connect(&self) -> Result<Connected, HealthError> {
        let mut slot = self.connection.lock().await;
        let mut usable = false;
        if let Some(connection) = slot.as_mut() {
            usable = connection.usable().await;
            let expires = || connection.is_expired() && self.shared.siblings.take_turn_to_expire();
            if usable && !expires() {
                return Ok(Connected::Kept);
            }
        }
        *slot = None;
        let (connection, connected) = tokio::select! {
            biased;
            // During a run of deliveries, the application is evidently responding.
            opened = Box::pin(self.open(usable)) => opened?,
            never = Box::pin(self.shared.siblings.unblock()) => never,
        };
        *slot = Some(connection);
        Ok(connected)
    }

    async fn disconnect(&self) {
        *self.connection.lock().await = None;
    }

    async fn deliver(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        let hook_header = self.hook_header(delivery).await?;
        let has_hook = hook_header.is_some();
        let build = |settings: &Settings| {
            let mut request = request::build(delivery, settings)?;
            hook_header.map(|value| request.headers_mut().insert(HOOK, value));
            self.shared.hook.routes.apply(delivery, request.headers_mut());
            Some(request)
        };
        let outcome = self.exchange(Some(delivery), build).await?;
        if has_hook
            && outcome.status == 503
            && let Some(refusal) = report::refusal(&outcome.headers)
        {
            return Err(DeliveryError::Refused(refusal));
        }
        Ok(outcome)
    }

    async fn deliver_batch(&self, batch: &[Delivery<'_>]) -> Result<BatchResponse, DeliveryError> {
        for delivery in batch {
            if self.hook_header(delivery).await?.is_some() {
                return Err(DeliveryError::NotConnected("a hook cannot handle a batch".into()));
            }
        }
        let response = self.exchange(None, |settings| request::build_batch(batch, settings)).await?;
        match response.status {
            200..300 => {
                outcomes::decode(&response).map(BatchResponse::Outcomes).map_err(DeliveryError::Invalid)
            }
            _ => Ok(BatchResponse::Rejected(response)),
        }
    }

    fn sibling(&self) -> Option<Arc<dyn App>> {
        Some(Arc::new(Self {
            shared: Arc::clone(&self.shared),
            connection: self.shared.siblings.add(),
            is_sibling: true,
            credentials: Mutex::default(),
            live_responses: self.live_responses.clone(),
            buffers: self.buffers.clone(),
        }))
    }

    async fn healthy(&self) -> Result<(), HealthError> {
        // An expired connection is never reused, and would block an application that serves one connection at
        // a time.
        self.shared.siblings.close_idle(IDLE_TIMEOUT);
        let settings = self.settings();
        let mut check = pin!(async {
            health::check(&settings, &self.shared.tls, self.shared.hook.replay_header())
                .await
                .inspect_err(|error| self.shared.hook.observe(error))?;
            self.shared.hook.check(settings.port).await
        });
        if let Ok(healthy) = timeout(HEALTH_CHECK_STALL, &mut check).await {
            return healthy;
        }
        self.shared.siblings.close_idle(IDLE_THRESHOLD);
        check.await
    }

    fn has_credentials(&self) -> bool {
        !self.settings().deliver_headers.is_empty()
    }

    fn swap_credentials(&self) -> bool {
        self.shared.rotation.lock().swap(&mut self.credentials.lock())
    }

    fn overdue_after(&self) -> Duration {
        self.settings().overdue_after
    }
}
