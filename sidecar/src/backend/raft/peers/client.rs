//! The peer client. Every call has a deadline, and its error says whether the peer may have received the
//! request.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use h2::client::ResponseFuture;
use h2::{RecvStream, SendStream};
use http::header::CONTENT_LENGTH;
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout_at};

use super::identity::Identities;
use super::link::{ConnectionId, Link};
use super::rejection::Refusals;
use super::segments::Segments;
use super::{Error, MAX_BODY_BYTES, Target, error_chain};

mod stream;

pub(crate) use stream::PeerStream;

/// Number of cached connections at which idle ones start to be evicted.
const EVICTION_THRESHOLD: usize = 32;
/// Idle time after which a connection may be evicted.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of characters kept from an error response.
const MAX_ERROR_CHARS: usize = 500;
const TIMED_OUT: &str = "the request timed out";

/// Client for calling peers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PeerClient(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    identities: Identities,
    refusals: Refusals,
    links: Mutex<HashMap<Target, Arc<Link>>>,
}

impl PeerClient {
    /// Creates a client that always uses this agent's latest identity.
    pub fn new(identities: Identities, refusals: Refusals) -> Self {
        Self(Arc::new(Inner { identities, refusals, links: Mutex::default() }))
    }

    /// Sends a request and waits up to `limit` for the response. Never retries. Requires a Tokio runtime.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn call(
        &self,
        target: &Target,
        path: &str,
        body: Bytes,
        limit: Duration,
    ) -> Result<Bytes, Error> {
        self.exchange(target, path, body.into(), limit).await
    }

    /// Like [`Self::call`], for a body in several segments.
    pub(crate) async fn exchange(
        &self,
        target: &Target,
        path: &str,
        body: Segments,
        limit: Duration,
    ) -> Result<Bytes, Error> {
        let deadline = Instant::now() + limit;
        let link = self.link(target);
        let mut call = Call::start(target, &link, path, Some(body.remaining()), deadline).await?;
        if body.has_remaining() {
            // h2 queues the body. A send failure surfaces as a response error or a timeout.
            let _ = call.body.send_data(body, true);
        }
        let stream = receive_head(target, call.response, deadline).await?.into_body();
        let body = timeout_at(deadline, read(stream)).await.unwrap_or_else(|_| Err(TIMED_OUT.into()));
        body.map_err(|why| Error::NoAnswer { target: target.clone(), why })
    }

    /// Opens a stream, and waits up to `limit` for the peer to accept it.
    pub(crate) async fn open_stream(
        &self,
        target: &Target,
        path: &str,
        limit: Duration,
    ) -> Result<PeerStream, Error> {
        let deadline = Instant::now() + limit;
        let link = self.link(target);
        let Call { body, response, connection, permit } =
            Call::start(target, &link, path, None, deadline).await?;
        let responses = receive_head(target, response, deadline).await?.into_body();
        Ok(PeerStream::new(body, responses, link, connection, permit))
    }

    fn link(&self, target: &Target) -> Arc<Link> {
        let Inner { identities, refusals, links } = &*self.0;
        let mut links = links.lock();
        if let Some(link) = links.get(target) {
            return link.clone();
        }
        if links.len() >= EVICTION_THRESHOLD {
            let now = Instant::now();
            links.retain(|_, link| now.saturating_duration_since(link.used()) < IDLE_TIMEOUT);
        }
        let link = Arc::new(Link::new(target.clone(), identities.clone(), refusals.clone()));
        links.insert(target.clone(), link.clone());
        link
    }
}

/// A request whose head is queued.
struct Call {
    body: SendStream<Segments>,
    response: ResponseFuture,
    connection: ConnectionId,
    permit: OwnedSemaphorePermit,
}

impl Call {
    /// `length` is that of the body, or `None` for a stream.
    async fn start(
        target: &Target,
        link: &Link,
        path: &str,
        length: Option<usize>,
        deadline: Instant,
    ) -> Result<Self, Error> {
        let not_sent = |why: String| Error::NotSent { target: target.clone(), why };
        let uri = Uri::builder()
            .scheme(Scheme::HTTPS)
            .authority(Authority::from_static("peer"))
            .path_and_query(path);
        let head = uri.build().and_then(|uri| Request::post(uri).body(()));
        let mut head = head.map_err(|error| not_sent(error.to_string()))?;
        if let Some(length) = length {
            head.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        let Ok(Ok(permit)) = timeout_at(deadline, link.calls.clone().acquire_owned()).await else {
            return Err(not_sent("too many calls are in flight".into()));
        };
        let sender = timeout_at(deadline, link.sender()).await;
        let (sender, connection) =
            sender.unwrap_or_else(|_| Err("timed out waiting for a connection".into())).map_err(not_sent)?;
        let ready = timeout_at(deadline, sender.ready()).await;
        let ready = ready.map_err(|_| not_sent("timed out waiting for a free HTTP/2 stream".into()))?;
        let mut sender = ready.map_err(|error| not_sent(error_chain(&error)))?;
        let sent = sender.send_request(head, length == Some(0));
        let (response, body) = sent.map_err(|error| not_sent(error_chain(&error)))?;
        Ok(Self { body, response, connection, permit })
    }
}

/// Waits for the head of a response, and fails unless the status is a success.
async fn receive_head(
    target: &Target,
    response: ResponseFuture,
    deadline: Instant,
) -> Result<Response<RecvStream>, Error> {
    let no_response = |why: String| Error::NoAnswer { target: target.clone(), why };
    let timed_out = |_| no_response(TIMED_OUT.into());
    let response = timeout_at(deadline, response).await.map_err(timed_out)?;
    let response = response.map_err(|error| no_response(error_chain(&error)))?;
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let body = timeout_at(deadline, read(response.into_body())).await.map_err(timed_out)?;
    let text = String::from_utf8_lossy(&body.unwrap_or_default()).chars().take(MAX_ERROR_CHARS).collect();
    Err(Error::Refused { target: target.clone(), status: status.as_u16(), text })
}

async fn read(mut stream: RecvStream) -> Result<Bytes, String> {
    let mut body = BytesMut::new();
    while let Some(chunk) = stream.data().await {
        let chunk = chunk.map_err(|error| error_chain(&error))?;
        if body.len() + chunk.len() > MAX_BODY_BYTES {
            return Err(format!("the response exceeds {MAX_BODY_BYTES} bytes"));
        }
        body.extend_from_slice(&chunk);
        // Releasing capacity fails only if the stream has ended.
        let _ = stream.flow_control().release_capacity(chunk.len());
    }
    Ok(body.freeze())
}
