//! Recorded calls from a simulated application.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use decree_wire::position::Position;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::features::calls::{self, Calls, StreamFeed, Units, UpstreamResponse, UpstreamStream};
use crate::protocol::call_request::model::ModelCall;
use crate::protocol::call_request::summary::RequestSummary;
use crate::protocol::call_request::{RequestHash, lane};
use crate::protocol::calls::message::RecordedResponse;
use crate::protocol::calls::stream::{StreamEnd, StreamHead, Unit};
use crate::util::buffer::BufferPool;

/// A sidecar's endpoint for recorded calls.
#[derive(Clone, Debug)]
pub struct RecordedUpstreams {
    calls: Arc<Calls>,
    /// The calls that go on without their application.
    background: mpsc::Sender<BoxFuture<'static, ()>>,
    closed: CancellationToken,
}

/// The response to a call from [`RecordedUpstreams::open`]. Dropping it leaves the stream.
#[derive(Debug)]
pub struct OpenStream {
    units: Units,
    result: oneshot::Receiver<Result<RecordedResponse, CallError>>,
    closed: CancellationToken,
}

impl OpenStream {
    pub async fn next_line(&mut self) -> Option<Bytes> {
        self.closed.run_until_cancelled(self.units.next()).await.flatten()
    }

    /// Whether the stream was complete. Call it after the last line.
    ///
    /// # Errors
    /// If the call is cut, or not recorded to its end.
    pub async fn end(self) -> Result<bool, CallError> {
        let result = self.closed.run_until_cancelled(self.result).await.and_then(Result::ok);
        match result.ok_or(CallError::Cut)??.end() {
            StreamEnd::Abandoned => Err(CallError::Other("was abandoned".into())),
            StreamEnd::Canceled => Err(CallError::Canceled),
            end => Ok(end == StreamEnd::Complete),
        }
    }
}

/// Why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    /// The sidecar will rebuild the application.
    Trimmed,
    /// The sidecar is stopping.
    Cut,
    /// A cancellation has cut or refused the call.
    Canceled,
    /// The upstream has responded with this status instead of a stream.
    Status(u16),
    Other(String),
}

/// The body of an upstream's stream of lines.
#[async_trait]
pub trait StreamBody: Send {
    /// Returns `None` at the end, and an error if the stream breaks.
    async fn next_chunk(&mut self) -> Option<io::Result<Bytes>>;
}

impl RecordedUpstreams {
    /// Also returns the task that [`Self::open`] needs.
    pub(super) fn new(calls: Arc<Calls>) -> (Self, impl Future<Output = ()>) {
        let (background, mut queue) = mpsc::channel(1024);
        let running =
            stream::poll_fn(move |context| queue.poll_recv(context)).for_each_concurrent(None, |call| call);
        (Self { calls, background, closed: CancellationToken::new() }, running)
    }

    /// Like [`Self::stream`], but returns at the first line. The call goes on if the application leaves it.
    ///
    /// # Errors
    /// If no stream begins.
    pub async fn open(
        &self,
        position: Position,
        name: &'static str,
        request: Bytes,
        is_model: bool,
        upstream: impl Future<Output = Result<Box<dyn StreamBody>, u16>> + Send + 'static,
    ) -> Result<OpenStream, CallError> {
        let (feed, reader) = StreamFeed::new(&BufferPool::default());
        let (sender, result) = oneshot::channel();
        let endpoint = self.clone();
        let calling = Box::pin(async move {
            let upstream = async { upstream.await.map_or_else(|status| failure(status).into(), lines) };
            let mut hash = hash(name, &request);
            hash.summary =
                is_model.then(|| RequestSummary { model: Some(ModelCall::default()), ..Default::default() });
            let _ = sender.send(Box::pin(endpoint.record(position, hash, Some(feed), upstream)).await);
        });
        let opening = async {
            self.background.send(calling).await.map_err(|_| CallError::Cut)?;
            match reader.begin().await {
                Some((_, units)) => Ok(OpenStream { units, result, closed: self.closed.clone() }),
                None => {
                    let response = result.await.map_err(|_| CallError::Cut)??;
                    Err(if response.is_canceled() {
                        CallError::Canceled
                    } else {
                        CallError::Status(response.status)
                    })
                }
            }
        };
        self.closed.run_until_cancelled(opening).await.unwrap_or(Err(CallError::Cut))
    }

    /// Does what the sidecar does when the response to the command at `position` exceeds its time limit.
    pub async fn break_streams(&self, position: Position) -> Infallible {
        self.calls.break_streams(position).await
    }

    /// Cuts the calls from [`Self::open`], as a sidecar does when it must stop.
    pub fn close(&self) {
        self.calls.interrupt();
        self.closed.cancel();
    }

    /// Returns the status and body for a `request` of the command at `position`. `upstream` is polled only if this
    /// agent makes the call.
    ///
    /// # Errors
    /// If the call is not recorded.
    pub async fn call(
        &self,
        position: Position,
        name: &str,
        request: &[u8],
        upstream: impl Future<Output = (u16, Bytes)>,
    ) -> Result<(u16, Bytes), CallError> {
        let upstream = async {
            let (status, body) = upstream.await;
            UpstreamResponse::from(RecordedResponse::whole(status, Vec::new(), body))
        };
        let response = self.record(position, hash(name, request), None, upstream).await?;
        Ok((response.status, response.body))
    }

    /// Like [`Self::call`], under the rule that only one replica's calls have effects. Returns the body.
    ///
    /// # Errors
    /// If the call is refused or not recorded.
    pub async fn call_exclusively(
        &self,
        position: Position,
        name: &str,
        request: &[u8],
        upstream: impl Future<Output = Bytes>,
    ) -> Result<Bytes, CallError> {
        let upstream = async { RecordedResponse::whole(200, Vec::new(), upstream.await).into() };
        let mut hash = hash(name, request);
        hash.hash = lane::join(&hash.hash, "handler", None);
        Ok(self.record(position, hash, None, upstream).await?.body)
    }

    /// Like [`Self::call`], for an `upstream` that responds with a stream or else with an error status. `on_line` gets each
    /// line once it is committed. Returns the status, which is 502 for a broken stream.
    ///
    /// # Errors
    /// If the call is not recorded to its end.
    pub async fn stream(
        &self,
        position: Position,
        name: &str,
        request: &[u8],
        upstream: impl Future<Output = Result<Box<dyn StreamBody>, u16>>,
        mut on_line: impl FnMut(Bytes),
    ) -> Result<u16, CallError> {
        let upstream = async { upstream.await.map_or_else(|status| failure(status).into(), lines) };
        let (feed, reader) = StreamFeed::new(&BufferPool::default());
        let reading = async {
            let Some((_, mut units)) = reader.begin().await else { return };
            while let Some(line) = units.next().await {
                on_line(line);
            }
        };
        let (response, ()) =
            tokio::join!(biased; self.record(position, hash(name, request), Some(feed), upstream), reading);
        let response = response?;
        if response.end() == StreamEnd::Abandoned {
            return Err(CallError::Other("was abandoned".into()));
        }
        Ok(response.failure_status().unwrap_or(response.status))
    }

    async fn record(
        &self,
        position: Position,
        hash: RequestHash,
        feed: Option<StreamFeed>,
        upstream: impl Future<Output = UpstreamResponse>,
    ) -> Result<RecordedResponse, CallError> {
        let mark = position.to_string();
        let command = self
            .calls
            .command(&hash.upstream, Some(mark.as_bytes()))
            .ok_or_else(|| CallError::Other("was passed through".into()))?;
        self.calls.call(&command, hash, feed, |_| upstream).await.map_err(|error| match error {
            calls::Error::Trimmed => CallError::Trimmed,
            error => CallError::Other(error.to_string()),
        })
    }
}

fn hash(upstream: &str, request: &[u8]) -> RequestHash {
    RequestHash::of(upstream, "POST", "/", request)
}

fn failure(status: u16) -> RecordedResponse {
    RecordedResponse::whole(status, Vec::new(), Bytes::new())
}

fn lines(body: Box<dyn StreamBody>) -> UpstreamResponse {
    let chunks = stream::unfold(body, |mut body| async move {
        let chunk = body.next_chunk().await?;
        Some((chunk.map_err(|_| failure(502)), body))
    });
    let head = StreamHead { status: 200, headers: Vec::new(), unit: Unit::Line };
    UpstreamResponse::Stream(UpstreamStream::new(head, chunks.boxed(), &BufferPool::default()))
}
