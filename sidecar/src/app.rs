//! The interface to the application. It receives one delivery at a time on each connection, and is unaware of the log.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use decree_wire::command::{Command, Identity};
use decree_wire::delivery::Place;
use decree_wire::event_stream;

use crate::util::buffer::BufferedBytes;

pub mod classify;
pub mod http;
pub mod instance;
pub(crate) mod loopback;
pub mod probe;
pub(crate) mod request_summary;
pub mod scripted;
pub(crate) mod speed;

/// Client for the application that runs in this sidecar's pod.
#[async_trait]
pub trait App: Send + Sync + fmt::Debug {
    /// Ensures that a connection is open for the next delivery.
    ///
    /// MUST return [`Connected::Fresh`] whenever the connection has changed, because it may lead to a new
    /// application instance. MUST NOT reuse a connection that was idle for more than a second.
    ///
    /// MUST run the health check before reconnecting after an idle period, and return [`Connected::Silent`]
    /// if the check times out.
    async fn connect(&self) -> Result<Connected, HealthError>;

    /// Closes the connection. The next [`App::connect`] opens a new one.
    async fn disconnect(&self);

    /// Sends a delivery over the connection opened by [`App::connect`] and waits for as long as it stays
    /// open.
    ///
    /// MUST NOT use another connection, and MUST NOT return [`DeliveryError::NotConnected`] once any byte of the
    /// request has been written. Callers MUST NOT run two deliveries concurrently. Dropping the future leaves the
    /// delivery in doubt.
    async fn deliver(&self, delivery: &Delivery<'_>) -> Result<Outcome, DeliveryError>;

    /// Sends several commands in one request, under the same rules as [`App::deliver`].
    async fn deliver_batch(&self, _batch: &[Delivery<'_>]) -> Result<BatchResponse, DeliveryError> {
        Err(DeliveryError::NotConnected("this client does not support batches".into()))
    }

    /// Another client for the same application, with its own connection, which it MUST close when it is dropped. Commands
    /// with different keys overlap only if there is one.
    fn sibling(&self) -> Option<Arc<dyn App>> {
        None
    }

    /// Runs the application's health check, with a timeout.
    ///
    /// The application may serve only one connection at a time, so implementations MUST close an idle
    /// delivery connection that blocks the check.
    async fn healthy(&self) -> Result<(), HealthError>;

    /// Whether deliveries carry credentials. The application and the sidecar may see a rotation at different
    /// times.
    fn has_credentials(&self) -> bool {
        false
    }

    /// Toggles between the current and the previous credentials, since a running application may accept only
    /// one of them. Returns `false` if there are no previous credentials.
    fn swap_credentials(&self) -> bool {
        false
    }

    /// How long a delivery may wait for a response before the agent is reported overdue. The delivery
    /// continues.
    fn overdue_after(&self) -> Duration;
}

/// Whether [`App::connect`] reused the connection or opened a new one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Connected {
    /// The connection of the previous delivery was reused.
    Kept,
    /// A new connection.
    Fresh,
    /// A new connection to an application whose health check timed out. It is busy or unhealthy.
    Silent(HealthError),
}

/// A command to deliver to the application.
#[derive(Clone, Copy, Debug)]
pub struct Delivery<'a> {
    /// The command.
    pub command: &'a Command,
    /// The command's identity.
    pub identity: &'a Identity,
    /// The command's position and timestamp in the log.
    pub place: Place<'a>,
}

/// The application's response to a delivery.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Outcome {
    /// HTTP status.
    pub status: u16,
    /// End-to-end headers, in order, names in lower case, without `content-length`.
    pub headers: Vec<(String, Bytes)>,
    /// The body; empty if it was omitted.
    pub body: BufferedBytes,
    /// Set if the body was too large to store. Identical responses yield the same value on every agent.
    pub omitted: Option<Omitted>,
}

impl Outcome {
    /// Approximate size in memory or on disk, in bytes.
    pub fn size(&self) -> u64 {
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        (self.body.len() + headers + 16) as u64
    }

    /// The same, without a body that is in the spool.
    pub(crate) fn size_in_memory(&self) -> u64 {
        self.size() - if self.body.is_spooled() { self.body.len() as u64 } else { 0 }
    }

    /// Whether the body is only the start of a stream that reached a time limit.
    pub(crate) fn is_stopped_stream(&self) -> bool {
        self.headers.last().is_some_and(|(name, _)| name == decree_wire::attributes::header::STREAM_STOPPED)
    }

    /// Whether the application aborted the response after its headers.
    pub(crate) fn is_aborted(&self) -> bool {
        self.headers.last().is_some_and(|(name, _)| name == decree_wire::attributes::header::ABORTED)
    }

    /// Whether the body lacks its end.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.is_stopped_stream() || self.is_aborted()
    }

    /// This outcome without the comments in its body, if that is an uncompressed event stream.
    pub(crate) fn without_comments(&self) -> Option<Self> {
        let header = |wanted: &str| self.headers.iter().find(|(name, _)| name == wanted);
        let (_, content_type) = header("content-type")?;
        if !event_stream::is_event_stream(content_type) || header("content-encoding").is_some() {
            return None;
        }
        Some(Self { body: event_stream::without_comments(&self.body).into(), ..self.clone() })
    }
}

/// The application's response to a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchResponse {
    /// The outcomes that it listed, in order. Their number has not been checked.
    Outcomes(Vec<Outcome>),
    /// A response other than 2xx to the batch as a whole. It is not the outcome of any command.
    Rejected(Outcome),
}

/// Length and hash of a response body that was too large to store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Omitted {
    /// Length of the body.
    pub bytes: u64,
    /// SHA-256 of the body.
    pub sha256: [u8; 32],
}

/// A delivery that ended without a usable response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeliveryError {
    /// No byte of the request was written, so nothing was delivered.
    #[error("the connection to the application closed before the request was sent: {0}")]
    NotConnected(String),
    /// The hook kept the request from the application, so nothing was delivered.
    #[error("the hook refused the request: {0}")]
    Refused(HookRefusal),
    /// The connection was lost after sending began. The application may have processed the request.
    #[error("the connection was lost while the request was in flight: {0}")]
    Lost(String),
    /// The response to a batch does not show which commands were applied.
    #[error("the response to a batch is invalid: {0}")]
    Invalid(String),
}

/// Why the hook has kept a request from the application.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HookRefusal {
    /// This process received it, and is not the one that it named.
    #[error("another process received it: {0}")]
    OtherProcess(String),
    /// The handlers with these labels block the command.
    #[error("earlier handlers are running: {}", .0.join(" "))]
    Handlers(Vec<String>),
}

/// Why the application cannot take deliveries.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HealthError {
    /// The application's port refuses connections.
    #[error("cannot connect to port {port} ({detail}); check agents[].app.port and the application's log")]
    Unreachable {
        /// `agents[].app.port`.
        port: u16,
        /// The connection error.
        detail: String,
    },
    /// The health check failed.
    #[error("the application is not healthy: {detail}; check agents[].app.health and the application's log")]
    Unhealthy {
        /// How the check failed.
        detail: String,
    },
    /// The health check timed out. The application is unhealthy or busy.
    #[error("the application is not healthy: {detail}; check agents[].app.health and the application's log")]
    Silent {
        /// The operation that timed out.
        detail: String,
    },
    /// The application's port expects TLS.
    #[error(
        "the application expects TLS on port {port}, but the sidecar speaks only plain HTTP; serve plain HTTP on \
         localhost, and set agents[].app.port to that port"
    )]
    Tls {
        /// `agents[].app.port`.
        port: u16,
    },
    /// The application's hook is needed, but does not work.
    #[error("the application is not deterministic: {0}")]
    Hook(String),
}

impl HealthError {
    /// The reason used in Events and metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Unreachable { .. } => "ApplicationUnreachable",
            Self::Hook(_) => decree_wire::heartbeat::reason::HOOK_NOT_LOADED,
            Self::Unhealthy { .. } | Self::Silent { .. } => "ApplicationUnhealthy",
            Self::Tls { .. } => decree_wire::heartbeat::reason::APPLICATION_USES_TLS,
        }
    }
}
