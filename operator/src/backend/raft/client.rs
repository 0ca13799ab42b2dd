//! Client for the sidecars' peer port: JSON over HTTP/2 with mutual TLS. Only the intended pod can respond to
//! a call.

#[cfg(test)]
mod tests;
mod trust;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use decree_wire::identity::Peer;
use http::{Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

use crate::pki::peers::ca_manager::Authority;

/// Timeout for one call, including the connection. A later round retries a call that takes longer.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum response size, enough for the heartbeats of a thousand agents.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// Maximum number of characters kept from an error response.
const MAX_ERROR_CHARS: usize = 500;
/// Maximum connection age. Certificates are only verified during the handshake.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(3600);
/// Pool size at which idle connections are pruned.
const POOL_PRUNE_SIZE: usize = 256;
/// A connection unused for this long may be pruned.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Placeholder TLS server name. Pods have no host name, so it is never verified.
const SERVER_NAME: &str = "peer.decree.invalid";

/// The identity and address of a sidecar. The address alone is not enough, because pod IPs are reused.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Agent {
    /// The namespace of the pod and its engine.
    pub namespace: String,
    /// The engine's name.
    pub engine: String,
    /// The pod's name.
    pub pod: String,
    /// The pod's UID.
    pub uid: String,
    /// `host:port` of the peer port.
    pub address: String,
}

impl fmt::Display for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{} at {}", self.namespace, self.pod, self.address)
    }
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The agent definitely did not receive the request.
    #[error("call {agent}: {why}")]
    NotSent {
        /// The agent that was called.
        agent: String,
        /// The cause.
        why: String,
    },
    /// The agent may have received and executed the request.
    #[error("wait for a response from {agent}: {why}")]
    NoAnswer {
        /// The agent that was called.
        agent: String,
        /// The cause.
        why: String,
    },
    /// The agent responded with an error status.
    #[error("call {agent}: status {status}: {why}")]
    Refused {
        /// The agent that was called.
        agent: String,
        /// The HTTP status.
        status: u16,
        /// The start of the response body.
        why: String,
    },
    /// The response could not be parsed.
    #[error("parse the response from {agent}: {why}")]
    Unreadable {
        /// The agent that was called.
        agent: String,
        /// The parse error.
        why: String,
    },
}

impl Error {
    /// Whether no response was received.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, Self::NotSent { .. } | Self::NoAnswer { .. })
    }

    /// Whether the request was never sent and so had no effect.
    pub(crate) fn is_unsent(&self) -> bool {
        matches!(self, Self::NotSent { .. })
    }

    /// Whether a retry may succeed.
    pub(crate) fn retryable(&self) -> bool {
        match self {
            Self::NotSent { .. } | Self::NoAnswer { .. } => true,
            Self::Refused { status, .. } => *status >= 500 || matches!(status, 408 | 409 | 421 | 429),
            Self::Unreadable { .. } => false,
        }
    }
}

/// A client for sidecars. Clones share the connection pool.
#[derive(Clone, Debug)]
pub struct PeerClient(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    authority: Authority,
    pool: Mutex<HashMap<Agent, PooledConnection>>,
}

/// A pooled connection, closed on drop.
#[derive(Debug)]
struct PooledConnection {
    sender: SendRequest<Full<Bytes>>,
    opened_at: Instant,
    last_used: Instant,
    _driver: AbortOnDropHandle<()>,
}

impl PeerClient {
    /// Creates a client that presents the operator's certificate from the peer CA.
    pub fn new(authority: Authority) -> Self {
        Self(Arc::new(Inner { authority, pool: Mutex::default() }))
    }

    /// Sends a GET request, without retries.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn get<T: DeserializeOwned>(&self, agent: &Agent, path: &str) -> Result<T, Error> {
        self.call(agent, Request::get(url(path)), Bytes::new()).await
    }

    /// Sends a POST request, without retries. An empty response body is parsed as `null`.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn post<B, T>(&self, agent: &Agent, path: &str, body: &B) -> Result<T, Error>
    where
        B: Serialize + Sync,
        T: DeserializeOwned,
    {
        let encoded = serde_json::to_vec(body).map_err(|error| not_sent(agent, &error))?;
        let request = Request::post(url(path)).header(header::CONTENT_TYPE, "application/json");
        self.call(agent, request, encoded.into()).await
    }

    /// Drops the pooled connection, so that the next call reconnects.
    pub fn forget(&self, agent: &Agent) {
        self.0.pool.lock().remove(agent);
    }

    async fn call<T: DeserializeOwned>(
        &self,
        agent: &Agent,
        request: http::request::Builder,
        body: Bytes,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let request = request.body(Full::new(body)).map_err(|error| not_sent(agent, &error))?;
        let connected = timeout_at(deadline, self.sender(agent)).await;
        let sender = connected.unwrap_or_else(|_| Err(unsent(agent, "connection timed out")))?;
        let result = exchange(agent, sender, request, deadline).await;
        if result.as_ref().is_err_and(Error::is_unreachable) {
            // Reconnect even if only this response was slow. The next call shows whether the agent is
            // reachable.
            self.forget(agent);
        }
        let response = result?;
        let text: &[u8] = if response.is_empty() { b"null" } else { &response };
        serde_json::from_slice(text)
            .map_err(|error| Error::Unreadable { agent: agent.to_string(), why: error.to_string() })
    }

    async fn sender(&self, agent: &Agent) -> Result<SendRequest<Full<Bytes>>, Error> {
        let now = Instant::now();
        if let Some(pooled) = self.0.pool.lock().get_mut(agent)
            && !pooled.sender.is_closed()
            && now.saturating_duration_since(pooled.opened_at) < MAX_CONNECTION_AGE
        {
            pooled.last_used = now;
            return Ok(pooled.sender.clone());
        }
        let pooled = self.dial(agent).await?;
        let sender = pooled.sender.clone();
        let mut pool = self.0.pool.lock();
        if pool.len() >= POOL_PRUNE_SIZE {
            pool.retain(|_, pooled| now.saturating_duration_since(pooled.last_used) < IDLE_TIMEOUT);
        }
        pool.insert(agent.clone(), pooled);
        Ok(sender)
    }

    async fn dial(&self, agent: &Agent) -> Result<PooledConnection, Error> {
        let Some(material) = self.0.authority.borrow().clone() else {
            return Err(unsent(agent, "the peer certificate authority is not loaded yet"));
        };
        let Agent { namespace, engine, pod, uid, address } = agent.clone();
        let expected = |cluster| Peer { cluster, namespace, engine, pod, uid };
        let config = trust::client(&material, expected).map_err(|error| not_sent(agent, &error))?;
        let name = ServerName::try_from(SERVER_NAME).map_err(|error| not_sent(agent, &error))?;
        let stream = TcpStream::connect(&address).await.map_err(|error| not_sent(agent, &error))?;
        stream.set_nodelay(true).map_err(|error| not_sent(agent, &error))?;
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        let stream = stream.map_err(|error| not_sent(agent, &error))?;
        let handshake = http2::Builder::new(TokioExecutor::new()).handshake(TokioIo::new(stream));
        let (sender, connection) = handshake.await.map_err(|error| not_sent(agent, &error))?;
        // A connection error also surfaces in the request.
        let driver = AbortOnDropHandle::new(tokio::spawn(async move { drop(connection.await) }));
        let now = Instant::now();
        Ok(PooledConnection { sender, opened_at: now, last_used: now, _driver: driver })
    }
}

fn url(path: &str) -> String {
    format!("https://peer{path}")
}

fn unsent(agent: &Agent, why: &str) -> Error {
    Error::NotSent { agent: agent.to_string(), why: why.to_owned() }
}

fn not_sent(agent: &Agent, error: &dyn std::error::Error) -> Error {
    unsent(agent, &error_chain(error))
}

async fn exchange(
    agent: &Agent,
    mut sender: SendRequest<Full<Bytes>>,
    request: Request<Full<Bytes>>,
    deadline: Instant,
) -> Result<Bytes, Error> {
    let no_response = |why: String| Error::NoAnswer { agent: agent.to_string(), why };
    let timed_out = |_| no_response(format!("timed out after {CALL_TIMEOUT:?}"));
    let sent = timeout_at(deadline, sender.try_send_request(request)).await.map_err(timed_out)?;
    let response = sent.map_err(|mut failed| {
        let unsent = failed.take_message().is_some();
        let error = failed.into_error();
        if unsent { not_sent(agent, &error) } else { no_response(error_chain(&error)) }
    })?;
    timeout_at(deadline, read_response(agent, response)).await.map_err(timed_out)?
}

async fn read_response(agent: &Agent, response: Response<Incoming>) -> Result<Bytes, Error> {
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
    if !status.is_success() {
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        let why = String::from_utf8_lossy(&body).chars().take(MAX_ERROR_CHARS).collect();
        return Err(Error::Refused { agent: agent.to_string(), status: status.as_u16(), why });
    }
    let body =
        body.map_err(|error| Error::NoAnswer { agent: agent.to_string(), why: error_chain(&*error) })?;
    Ok(body.to_bytes())
}

/// Formats an error with its chain of causes.
fn error_chain(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let mut texts: Vec<String> = causes.map(ToString::to_string).collect();
    texts.dedup();
    texts.join(": ")
}
