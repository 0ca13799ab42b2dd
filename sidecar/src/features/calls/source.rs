//! The upstream's response, as the agent that makes a call reads it.

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;

use crate::protocol::calls::message::RecordedResponse;
use crate::protocol::calls::stream::{Splitter, StreamEnd, StreamHead};
use crate::util::buffer::{Buffer, BufferPool};

/// A stream's body. An error ends it, and is recorded in place of the response if no unit has arrived yet.
pub(crate) type Chunks = BoxStream<'static, Result<Bytes, RecordedResponse>>;

pub(crate) enum UpstreamResponse {
    Whole(RecordedResponse),
    Stream(UpstreamStream),
}

impl From<RecordedResponse> for UpstreamResponse {
    fn from(response: RecordedResponse) -> Self {
        Self::Whole(response)
    }
}

impl UpstreamResponse {
    /// Reads it to its end.
    pub(super) async fn collect(self) -> RecordedResponse {
        match self {
            Self::Whole(response) => response,
            Self::Stream(mut stream) => loop {
                if let Progress::End(response) = stream.read().await {
                    return response;
                }
            },
        }
    }
}

pub(crate) struct UpstreamStream {
    pub(super) head: StreamHead,
    chunks: Chunks,
    body: Buffer,
    splitter: Splitter,
}

pub(super) enum Progress {
    /// There are more complete units.
    Units,
    /// The whole response. It is a stream that begins with the units so far, unless there were none.
    End(RecordedResponse),
}

impl UpstreamStream {
    pub(crate) fn new(head: StreamHead, chunks: Chunks, buffers: &BufferPool) -> Self {
        Self { splitter: Splitter::new(head.unit), head, chunks, body: buffers.buffer() }
    }

    /// The complete units so far.
    pub(super) fn units(&self) -> &[u8] {
        &self.body[..self.splitter.consumed()]
    }

    /// Waits for the next units. Do not call it again after the end. Cancel safe.
    pub(super) async fn read(&mut self) -> Progress {
        let start = self.splitter.consumed();
        let (end, length) = loop {
            match self.chunks.next().await {
                Some(Ok(chunk)) => self.body.push(&chunk),
                Some(Err(failure)) if start == 0 && !self.head.is_quiet() => return Progress::End(failure),
                // Half a line of JSON would fail in the client's parser, and hide the cause.
                Some(Err(_)) => break (StreamEnd::Broken, start),
                None => break (StreamEnd::Complete, self.body.len()),
            }
            while self.splitter.next_unit(&self.body).is_some() {}
            if self.splitter.consumed() > start {
                return Progress::Units;
            }
        };
        let body = self.body.take().freeze().into_bytes().slice(..length);
        Progress::End(RecordedResponse::of_stream(self.head.clone(), body, end))
    }
}
