//! Recorded calls from a simulated application.

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use decree_wire::position::Position;
use futures::{StreamExt, stream};

use crate::features::calls::{self, Calls, StreamFeed, UpstreamResponse, UpstreamStream};
use crate::protocol::calls::message::{RecordedResponse, RequestHash};
use crate::protocol::calls::stream::{StreamEnd, StreamHead, Unit};
use crate::util::buffer::BufferPool;

/// A sidecar's endpoint for recorded calls.
#[derive(Clone, Debug)]
pub struct RecordedUpstreams(pub(super) Arc<Calls>);

/// Why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CallError {
    /// The sidecar will rebuild the application.
    Trimmed,
    Other(String),
}

/// The body of an upstream's stream of lines.
#[async_trait]
pub trait StreamBody: Send {
    /// Returns `None` at the end, and an error if the stream breaks.
    async fn next_chunk(&mut self) -> Option<io::Result<Bytes>>;
}

impl RecordedUpstreams {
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
        let response = self.record(position, name, request, None, upstream).await?;
        Ok((response.status, response.body))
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
        let upstream = async {
            match upstream.await {
                Ok(body) => lines(body),
                Err(status) => failure(status).into(),
            }
        };
        let (feed, reader) = StreamFeed::new(&BufferPool::default());
        let reading = async {
            let Some((_, mut units)) = reader.begin().await else { return };
            while let Some(line) = units.next().await {
                on_line(line);
            }
        };
        let (response, ()) =
            tokio::join!(biased; self.record(position, name, request, Some(feed), upstream), reading);
        let response = response?;
        if response.end() == StreamEnd::Abandoned {
            return Err(CallError::Other("was abandoned".into()));
        }
        Ok(response.failure_status().unwrap_or(response.status))
    }

    async fn record(
        &self,
        position: Position,
        name: &str,
        request: &[u8],
        feed: Option<StreamFeed>,
        upstream: impl Future<Output = UpstreamResponse>,
    ) -> Result<RecordedResponse, CallError> {
        let mark = position.to_string();
        let command = self
            .0
            .command(name, Some(mark.as_bytes()))
            .ok_or_else(|| CallError::Other("was passed through".into()))?;
        let hash = RequestHash::of(name, "POST", "/", request);
        self.0.call(&command, hash, feed, |_| upstream).await.map_err(|error| match error {
            calls::Error::Trimmed => CallError::Trimmed,
            error => CallError::Other(error.to_string()),
        })
    }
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
