//! Memory budgets for buffered request bodies and for response bodies that wait for slow clients. Both the
//! size of each body and the total are limited.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::{Bytes, BytesMut};
use decree_wire::attributes::header as names;
use decree_wire::position::Position;
use futures::stream;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Body as _;
use percent_encoding::percent_decode_str;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::proposal::MAX_PAYLOAD;
use crate::server::problem::Problem;
use crate::server::response::Spooled;
use crate::util::buffer::{self, BufferedBytes};
use crate::util::byte_pool::Share;

mod large;
mod source;
#[cfg(test)]
mod upload_tests;

use large::{LargeBodies, SPACE_TIMEOUT};
pub(crate) use source::body_timeout;
pub(crate) use source::{BODY_TIMEOUT, BodyLimit};
use source::{Sender, Source, request_budget_exceeded};

/// Total size of buffered request bodies within the default size limit. Larger ones have their own budget.
const REQUEST_BUDGET: usize = 12 << 20;
/// Further bytes for requests that do not wait in the queue before the log, so that a full queue cannot exclude them.
const REQUEST_RESERVE: usize = 1 << 20;
/// Further bytes for small requests alone, so that uploads cannot exclude them.
const SMALL_REQUEST_BUDGET: usize = 1 << 20;
const SMALL_REQUEST_BYTES: usize = 16 << 10;
/// Total size of the response bodies that wait in memory. Outcomes exceed it only if the spool has no room for them.
const RESPONSE_BUDGET: usize = buffer::MEMORY_BUDGET;
/// Total size of those that wait in the spool.
const SPOOLED_RESPONSE_BUDGET: usize = 256 << 20;
/// Responses up to this size are not counted, because the connection limit already bounds them.
const SMALL_RESPONSE_BYTES: u64 = buffer::SMALL_BYTES as u64;
/// Chunk size for larger responses. Sending them as the client reads keeps the connection from counting as
/// idle before the last chunk.
const CHUNK_BYTES: usize = 32 << 10;
/// Bodies up to this size never count as large. One of unknown length does beyond it, if its limit allows large bodies.
pub(crate) const NEVER_LARGE_BYTES: usize = 128 << 10;

/// Memory budgets for bodies, shared by all listeners.
#[derive(Clone, Debug)]
pub struct BodyBudget {
    requests: Arc<Semaphore>,
    large_requests: LargeBodies,
    small_requests: Arc<Semaphore>,
    responses: Arc<Semaphore>,
    spooled_responses: Arc<Semaphore>,
}

/// A request body and its share of the budget. Hold it until the response is ready.
#[derive(Debug)]
pub struct BufferedRequest {
    /// The body.
    pub bytes: Bytes,
    /// Whether it fits only into the reserve.
    pub(crate) uses_reserve: bool,
    _permit: Option<OwnedSemaphorePermit>,
    _share: Option<Share>,
}

impl BufferedRequest {
    fn large(bytes: Bytes, share: Share) -> Self {
        Self { bytes, uses_reserve: false, _permit: None, _share: Some(share) }
    }
}

impl AsRef<[u8]> for BufferedRequest {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The body of a request, which routing may have read already.
#[derive(Debug)]
pub(crate) enum RequestBody {
    Unread(Body),
    Buffered(BufferedRequest),
}

impl RequestBody {
    /// Returns a body to forward. It holds its share of the budget until it has been sent.
    pub(crate) fn into_body(self) -> Body {
        match self {
            Self::Unread(body) => body,
            Self::Buffered(buffered) => Body::from(Bytes::from_owner(buffered)),
        }
    }
}

/// A body that releases its share of the budget when the last chunk is dropped.
struct Budgeted {
    bytes: Bytes,
    _permit: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Budgeted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Default for BodyBudget {
    fn default() -> Self {
        let semaphore = |bytes| Arc::new(Semaphore::new(bytes));
        Self {
            requests: semaphore(REQUEST_BUDGET + REQUEST_RESERVE),
            large_requests: LargeBodies::default(),
            small_requests: semaphore(SMALL_REQUEST_BUDGET),
            responses: semaphore(RESPONSE_BUDGET),
            spooled_responses: semaphore(SPOOLED_RESPONSE_BUDGET),
        }
    }
}

impl BodyBudget {
    /// Reads a command's body.
    ///
    /// # Errors
    /// Returns 413 if the body is too large, 429 if the budget is exhausted, 408 on a timeout, and 400 if the
    /// client aborts.
    pub async fn read(&self, body: Body) -> Result<BufferedRequest, Problem> {
        let buffered = self.read_up_to(BodyLimit::DEFAULT, body).await?;
        if buffered.uses_reserve { Err(request_budget_exceeded()) } else { Ok(buffered) }
    }

    /// Like [`Self::read`], with another size limit. It may use the reserve.
    pub(crate) async fn read_up_to(&self, limit: BodyLimit, body: Body) -> Result<BufferedRequest, Problem> {
        self.read_from(Source::new(Sender::Nearby, limit, body)?, Duration::ZERO).await
    }

    /// Like [`Self::read_up_to`], but a large body waits for space. The caller must hold no other large body.
    pub(crate) async fn read_patiently(
        &self,
        limit: BodyLimit,
        body: Body,
    ) -> Result<BufferedRequest, Problem> {
        self.read_from(Source::new(Sender::Nearby, limit, body)?, SPACE_TIMEOUT).await
    }

    /// Like [`Self::read_patiently`], for a client that may have a slow link.
    pub(crate) async fn read_upload(&self, limit: BodyLimit, body: Body) -> Result<BufferedRequest, Problem> {
        self.read_from(Source::new(Sender::Remote, limit, body)?, SPACE_TIMEOUT).await
    }

    async fn read_from(&self, mut source: Source, patience: Duration) -> Result<BufferedRequest, Problem> {
        let announced = source.announced;
        if announced.is_some_and(|bytes| bytes > MAX_PAYLOAD) {
            return Box::pin(self.read_large(source, Bytes::new(), patience)).await;
        }
        let may_become_large = announced.is_none() && source.limit.bytes > MAX_PAYLOAD;
        let small = announced.filter(|bytes| *bytes <= SMALL_REQUEST_BYTES);
        let small = small.and_then(|bytes| try_acquire(&self.small_requests, bytes));
        let is_small = small.is_some();
        let mut permit = small;
        // Allocate up front: a buffer that grows by doubling can use twice the memory that is counted.
        let mut bytes = BytesMut::with_capacity(announced.unwrap_or_default());
        while let Some(data) = source.next().await? {
            if may_become_large && bytes.len() + data.len() > NEVER_LARGE_BYTES {
                // The start counts here until it has a share of the other budget.
                let start = [&bytes[..], &data[..]].concat().into();
                drop((bytes, data));
                let start = Bytes::from_owner(self.buffered(start, permit));
                return Box::pin(self.read_large(source, start, patience)).await;
            }
            if !is_small {
                let more = self.reserve_request(data.len())?;
                match &mut permit {
                    Some(permit) => permit.merge(more),
                    None => permit = Some(more),
                }
            }
            bytes.extend_from_slice(&data);
        }
        let buffered = self.buffered(bytes.freeze(), permit);
        Ok(BufferedRequest { uses_reserve: buffered.uses_reserve && !is_small, ..buffered })
    }

    async fn read_large(
        &self,
        source: Source,
        start: Bytes,
        patience: Duration,
    ) -> Result<BufferedRequest, Problem> {
        let (bytes, share) = self.large_requests.read(source, start, patience).await?;
        Ok(BufferedRequest::large(bytes, share))
    }

    fn buffered(&self, bytes: Bytes, permit: Option<OwnedSemaphorePermit>) -> BufferedRequest {
        let uses_reserve = !bytes.is_empty() && self.requests.available_permits() < REQUEST_RESERVE;
        BufferedRequest { bytes, uses_reserve, _permit: permit, _share: None }
    }

    /// Counts a body that was not read from a client against the budget for requests. `limit` is its size limit.
    pub(crate) fn reserve(&self, bytes: Bytes, limit: usize) -> Result<BufferedRequest, Problem> {
        if bytes.len() > MAX_PAYLOAD {
            let share = self.large_requests.reserve(bytes.len(), limit)?;
            return Ok(BufferedRequest::large(bytes, share));
        }
        let permit = self.reserve_request(bytes.len())?;
        Ok(self.buffered(bytes, Some(permit)))
    }

    /// Counts a response against the budget until the client has read it.
    ///
    /// # Errors
    /// Returns 429 if the budget is exhausted. For the response to a command, returns 504 with the command's
    /// id and position instead.
    pub(crate) async fn reserve_response(&self, response: Response) -> Result<Response, Problem> {
        let Some(bytes) = response.body().size_hint().exact().filter(|bytes| *bytes > SMALL_RESPONSE_BYTES)
        else {
            return Ok(response);
        };
        let (mut parts, body) = response.into_parts();
        let body = body.collect().await.map_err(|error| Problem::unavailable(error.to_string()))?.to_bytes();
        let is_spooled = parts.extensions.get::<Spooled>().is_some();
        let body = self
            .reserve_response_bytes(body, is_spooled)
            .ok_or_else(|| response_budget_exceeded(&parts.headers))?;
        parts.headers.insert(header::CONTENT_LENGTH, HeaderValue::from(bytes));
        let chunks = chunks(body).map(Ok::<_, Infallible>);
        Ok(Response::from_parts(parts, Body::from_stream(stream::iter(chunks))))
    }

    /// Counts part of a response against the budget until its last slice is dropped. Returns `None` if the budget is
    /// exhausted.
    pub(crate) fn reserve_bytes(&self, bytes: BufferedBytes) -> Option<Bytes> {
        let is_spooled = bytes.is_spooled();
        self.reserve_response_bytes(bytes.into_bytes(), is_spooled)
    }

    fn reserve_response_bytes(&self, bytes: Bytes, is_spooled: bool) -> Option<Bytes> {
        if bytes.len() as u64 <= SMALL_RESPONSE_BYTES {
            return Some(bytes);
        }
        let budget = if is_spooled { &self.spooled_responses } else { &self.responses };
        let permit = try_acquire(budget, bytes.len())?;
        Some(Bytes::from_owner(Budgeted { bytes, _permit: Some(permit) }))
    }

    fn reserve_request(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Problem> {
        try_acquire(&self.requests, bytes).ok_or_else(request_budget_exceeded)
    }
}

fn try_acquire(budget: &Arc<Semaphore>, bytes: usize) -> Option<OwnedSemaphorePermit> {
    Arc::clone(budget).try_acquire_many_owned(bytes.try_into().ok()?).ok()
}

/// Splits a response body into chunks of at most [`CHUNK_BYTES`].
pub(crate) fn chunks(mut rest: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || (!rest.is_empty()).then(|| rest.split_to(CHUNK_BYTES.min(rest.len()))))
}

/// Builds the error for a response that does not fit the budget.
///
/// If the response belongs to a command, the error must not look like a rejection. It must also carry the id,
/// which the sidecar may have generated.
fn response_budget_exceeded(headers: &HeaderMap) -> Problem {
    let header_text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let id = header_text(names::ID).map(|id| percent_decode_str(id).decode_utf8_lossy().into_owned());
    let position = header_text(names::POSITION).and_then(|position| position.parse().ok()).map(Position);
    let why = "too many bytes of responses are buffered for slow clients";
    if position.is_none() {
        return Problem::over_quota(format!("{why}; try again in a moment"));
    }
    let detail = format!("{why}; the command is committed, so retry with the id in this response");
    Problem::new(StatusCode::GATEWAY_TIMEOUT, "not-answered-in-time", "response not sent in time", detail)
        .with_command(id, position)
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;

    use super::*;
    use crate::app::Outcome;
    use crate::proposal::ProposalResponse;
    use crate::server::response::respond;
    use crate::util::buffer::BufferPool;

    fn response(bytes: usize) -> Response {
        Response::new(Body::from(vec![b'x'; bytes]))
    }

    #[tokio::test]
    async fn large_responses_count_against_the_budget_until_they_are_read() {
        let budget = BodyBudget::default();
        let first = budget.reserve_response(response(8 << 20)).await.unwrap();
        assert_eq!(first.headers()[header::CONTENT_LENGTH], (8 << 20).to_string());
        assert!(budget.reserve_response(response(8 << 20)).await.is_err(), "two responses exceed the budget");
        assert!(budget.reserve_response(response(4 << 20)).await.is_ok());
        for _ in 0..1000 {
            budget.reserve_response(response(16 << 10)).await.unwrap();
        }
        assert_eq!(first.into_body().collect().await.unwrap().to_bytes().len(), 8 << 20);
        assert!(budget.reserve_response(response(8 << 20)).await.is_ok());
    }

    #[tokio::test]
    async fn a_spooled_outcome_does_not_count_against_the_memory_budget() {
        let folder = tempfile::tempdir().unwrap();
        let buffers = BufferPool::with_spool(folder.path(), None);
        let [in_memory, spooled] = [(); 2].map(|()| {
            let mut buffer = buffers.buffer();
            buffer.push(&vec![b'x'; 8 << 20]);
            buffer.freeze()
        });
        let budget = BodyBudget::default();
        let _waiting = budget.reserve_response(response(8 << 20)).await.unwrap();
        for (body, fits) in [(in_memory, false), (spooled, true)] {
            assert_eq!(budget.reserve_bytes(body.clone()).is_some(), fits);
            let outcome = Some(Outcome { status: 200, headers: Vec::new(), body, omitted: None });
            let result =
                ProposalResponse { id: "a".into(), position: Position(1), duplicate: false, outcome };
            assert_eq!(budget.reserve_response(respond(result)).await.is_ok(), fits);
        }
    }

    #[tokio::test]
    async fn a_response_is_chunked_and_holds_its_budget_until_the_last_chunk_is_dropped() {
        let budget = BodyBudget::default();
        let mut body = budget.reserve_response(response(8 << 20)).await.unwrap().into_body();
        let mut read = 0;
        let mut last = Bytes::new();
        while let Some(chunk) = body.frame().await {
            last = chunk.unwrap().into_data().unwrap();
            assert!(last.len() <= CHUNK_BYTES);
            read += last.len();
        }
        drop(body);
        assert_eq!(read, 8 << 20);
        assert!(
            budget.reserve_response(response(8 << 20)).await.is_err(),
            "the last chunk keeps the whole body in memory"
        );
        drop(last);
        assert!(budget.reserve_response(response(8 << 20)).await.is_ok());
    }

    #[tokio::test]
    async fn an_over_budget_response_to_a_command_carries_its_id_and_position() {
        let budget = BodyBudget::default();
        let _first = budget.reserve_response(response(8 << 20)).await.unwrap();
        let mut second = response(8 << 20);
        second.headers_mut().insert(names::ID, HeaderValue::from_static("a%20b"));
        second.headers_mut().insert(names::POSITION, HeaderValue::from_static("7"));
        let refused = budget.reserve_response(second).await.unwrap_err().into_response();
        assert_eq!(refused.status(), StatusCode::GATEWAY_TIMEOUT);
        assert_eq!(refused.headers()[names::ID], "a%20b");
        assert_eq!(refused.headers()[names::POSITION], "7");
        let refused = budget.reserve_response(response(8 << 20)).await.unwrap_err().into_response();
        assert_eq!(refused.status(), StatusCode::TOO_MANY_REQUESTS, "no command was committed");
    }

    #[tokio::test]
    async fn request_bodies_share_a_budget_that_is_released_on_drop() {
        let budget = BodyBudget::default();
        let body = || Body::from(vec![b'x'; MAX_PAYLOAD]);
        let mut buffered = Vec::new();
        while buffered.len() * MAX_PAYLOAD <= REQUEST_BUDGET - MAX_PAYLOAD {
            buffered.push(budget.read(body()).await.unwrap());
        }
        assert!(budget.read(body()).await.is_err());
        buffered.pop();
        assert!(budget.read(body()).await.is_ok());
        let large = Body::from(vec![b'x'; MAX_PAYLOAD + 1]);
        assert!(budget.read(large).await.is_err());
    }
}
