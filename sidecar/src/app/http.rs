//! HTTP client for the application: one keep-alive connection to localhost, one delivery at a time.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use decree_wire::attributes::header::STREAM_STOPPED;
use decree_wire::position::Position;
use http::{HeaderMap, Request, Response};
use http_body_util::Full;
use hyper::body::{Body, Incoming};
use parking_lot::RwLock;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::{App, BatchResponse, Connected, Delivery, DeliveryError, HealthError, Outcome};

mod connection;
mod events;
mod health;
mod outcomes;
mod request;
mod response;
mod settings;
pub(crate) mod state;
pub(crate) mod stream;
mod tls;

use connection::{Connection, Failure, IDLE_TIMEOUT};
#[cfg(feature = "kafka")]
pub(crate) use events::is_json;
pub use settings::{Settings, Target};
use state::StateConnection;
use stream::StreamArbiter;
use tls::TlsDetector;

/// A connection that is unused for this long counts as idle.
const IDLE_THRESHOLD: Duration = Duration::from_millis(20);
/// A server that closes connections after each response has done so within this time.
const IMMEDIATE_CLOSE_WINDOW: Duration = Duration::from_millis(100);
/// A health check that takes this long may be queued behind the keep-alive connection.
const HEALTH_CHECK_STALL: Duration = Duration::from_secs(1);

/// [`App`] over HTTP/1.1.
#[derive(Debug)]
pub struct HttpApp {
    /// The current settings, and the delivery headers from before their last change.
    settings: RwLock<(Arc<Settings>, Option<HeaderMap>)>,
    connection: Mutex<Option<Connection>>,
    /// The application closes connections after a response without announcing it, so keep-alive is off. Stays
    /// set across application restarts.
    closes: AtomicBool,
    /// Deliveries currently carry the previous credentials.
    swapped: AtomicBool,
    tls: TlsDetector,
    /// Without one, a response is read for as long as it lasts.
    arbiter: OnceLock<Arc<dyn StreamArbiter>>,
}

impl HttpApp {
    /// Creates a client that connects lazily.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings: RwLock::new((Arc::new(settings), None)),
            connection: Mutex::new(None),
            closes: AtomicBool::new(false),
            swapped: AtomicBool::new(false),
            tls: TlsDetector::default(),
            arbiter: OnceLock::new(),
        }
    }

    /// Replaces the settings, starting with the next call.
    pub fn configure(&self, settings: Settings) {
        let mut held = self.settings.write();
        let (now, before) = &mut *held;
        if now.deliver_headers != settings.deliver_headers && !now.deliver_headers.is_empty() {
            *before = Some(now.deliver_headers.clone());
            self.swapped.store(false, Ordering::Relaxed);
        }
        *now = Arc::new(settings);
    }

    /// Limits responses of unknown length. Only the first call has an effect.
    pub(crate) fn limit_streams(&self, arbiter: Arc<dyn StreamArbiter>) {
        self.arbiter.get_or_init(|| arbiter);
    }

    /// Opens a connection for exporting or importing the application's state.
    pub(crate) async fn connect_for_state(&self) -> Result<StateConnection, String> {
        StateConnection::open((*self.settings()).clone()).await
    }

    fn settings(&self) -> Arc<Settings> {
        Arc::clone(&self.settings.read().0)
    }

    /// Discards the previous credentials once the application has accepted the current ones.
    fn accepted(&self, used: &Arc<Settings>) {
        if self.swapped.load(Ordering::Relaxed) {
            return;
        }
        let mut held = self.settings.write();
        if Arc::ptr_eq(&held.0, used) {
            held.1 = None;
        }
    }

    /// Sends the request that `build` returns over the open connection, and reads the response. `position` is
    /// `None` for a batch.
    async fn exchange(
        &self,
        position: Option<Position>,
        build: impl FnOnce(&Settings) -> Option<Request<Full<Bytes>>>,
    ) -> Result<Outcome, DeliveryError> {
        let mut kept = self.connection.lock().await;
        // Take the connection, so that it is not reused if this future ends before the response does.
        let Some(mut connection) = kept.take() else {
            return Err(DeliveryError::NotConnected("no connection is open".into()));
        };
        if !connection.usable().await {
            return Err(DeliveryError::NotConnected("the application closed it".into()));
        }
        let settings = self.settings();
        let Some(request) = build(&settings) else {
            return Err(DeliveryError::NotConnected(
                "the command cannot be encoded as an HTTP request".into(),
            ));
        };
        let sent = Instant::now();
        let answer = match connection.send(request).await {
            Ok(answer) => answer,
            Err(Failure::Unsent(detail)) => return Err(DeliveryError::NotConnected(detail)),
            Err(Failure::Sent(detail)) => {
                self.tls.observe(None);
                // Rule out a crash caused by the command: a crashed server stops listening, and a crashed
                // worker takes longer to drop the connection.
                let at_once = connection.has_answered() && sent.elapsed() < IMMEDIATE_CLOSE_WINDOW;
                if at_once && Connection::open(settings.port).await.is_ok() {
                    self.closes.store(true, Ordering::Relaxed);
                }
                return Err(DeliveryError::Lost(detail));
            }
        };
        let status = answer.status();
        self.tls.observe(Some(status.as_u16()));
        let outcome =
            connection.drive(self.read_outcome(answer, position)).await.map_err(DeliveryError::Lost)?;
        connection.rest();
        // A rejection proves nothing about the credentials: it may have preceded authentication.
        if status.is_success() && !settings.deliver_headers.is_empty() {
            self.accepted(&settings);
        }
        *kept =
            Some(connection).filter(|_| !self.closes.load(Ordering::Relaxed) && !outcome.is_stopped_stream());
        Ok(outcome)
    }

    async fn read_outcome(
        &self,
        response: Response<Incoming>,
        position: Option<Position>,
    ) -> Result<Outcome, String> {
        let (head, body) = response.into_parts();
        let mut headers = response::end_to_end(&head.headers);
        let (body, omitted) = match self.arbiter.get().filter(|_| body.size_hint().exact().is_none()) {
            None => response::body(body).await.map_err(|error| connection::describe(&error))?,
            Some(arbiter) => {
                let mut out = response::Collector::default();
                let stopped =
                    Box::pin(stream::read((&head.headers, body), &mut out, &**arbiter, position)).await?;
                headers.extend(stopped.map(|events| (STREAM_STOPPED.to_owned(), events.to_string().into())));
                let (body, omitted) = out.finish();
                (body, omitted.filter(|_| stopped.is_none()))
            }
        };
        Ok(Outcome { status: head.status.as_u16(), headers, body, omitted })
    }

    /// Closes the keep-alive connection if it has been idle for `rest`. Does not wait for a delivery in
    /// flight.
    fn close_rested(&self, rest: Duration) {
        if let Ok(mut kept) = self.connection.try_lock() {
            kept.take_if(|connection| connection.rested() >= rest);
        }
    }
}

#[async_trait]
impl App for HttpApp {
    async fn connect(&self) -> Result<Connected, HealthError> {
        let mut kept = self.connection.lock().await;
        let mut usable = false;
        if let Some(connection) = kept.as_mut() {
            usable = connection.usable().await;
            if usable && !connection.had_its_turn() {
                return Ok(Connected::Kept);
            }
        }
        *kept = None;
        let settings = self.settings();
        // Skip the health check during a run of deliveries: the application is evidently responding.
        let health = match settings.health_path.is_some() && !usable {
            true => health::check(&settings, &self.tls).await,
            false => Ok(()),
        };
        let connected = match health {
            Ok(()) => Connected::Fresh,
            Err(silent @ HealthError::Silent { .. }) => Connected::Silent(silent),
            Err(unwell) => return Err(unwell),
        };
        let port = settings.port;
        let connection = Connection::open(port).await.map_err(|error| health::connect_error(port, &error))?;
        *kept = Some(connection);
        Ok(connected)
    }

    async fn disconnect(&self) {
        *self.connection.lock().await = None;
    }

    async fn deliver(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError> {
        self.exchange(Some(delivery.place.position), |settings| request::build(delivery, settings)).await
    }

    async fn deliver_batch(&self, batch: &[Delivery<'_>]) -> Result<BatchResponse, DeliveryError> {
        let response = self.exchange(None, |settings| request::build_batch(batch, settings)).await?;
        match response.status {
            200..300 => {
                outcomes::decode(&response).map(BatchResponse::Outcomes).map_err(DeliveryError::Invalid)
            }
            _ => Ok(BatchResponse::Rejected(response)),
        }
    }

    async fn healthy(&self) -> Result<(), HealthError> {
        // An expired connection is never reused, and would block an application that serves one connection at
        // a time.
        self.close_rested(IDLE_TIMEOUT);
        let settings = self.settings();
        let mut check = pin!(health::check(&settings, &self.tls));
        if let Ok(healthy) = timeout(HEALTH_CHECK_STALL, &mut check).await {
            return healthy;
        }
        self.close_rested(IDLE_THRESHOLD);
        check.await
    }

    fn has_credentials(&self) -> bool {
        !self.settings().deliver_headers.is_empty()
    }

    fn swap_credentials(&self) -> bool {
        let mut held = self.settings.write();
        let (now, Some(before)) = &mut *held else { return false };
        std::mem::swap(&mut Arc::make_mut(now).deliver_headers, before);
        self.swapped.fetch_xor(true, Ordering::Relaxed);
        true
    }

    fn overdue_after(&self) -> Duration {
        self.settings().overdue_after
    }
}
