//! The caller's end of a stream, which is one HTTP/2 request that carries many messages in order.

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use h2::{RecvStream, SendStream};
use tokio::sync::OwnedSemaphorePermit;

use crate::backend::raft::peers::framing::FrameReader;
use crate::backend::raft::peers::link::{ConnectionId, Link};
use crate::backend::raft::peers::segments::Segments;
use crate::backend::raft::peers::{MAX_BODY_BYTES, error_chain};

/// An open stream. Dropping it discards the messages that have not been transmitted.
pub(crate) struct PeerStream {
    requests: SendStream<Segments>,
    responses: BoxStream<'static, Result<Bytes, String>>,
    link: Arc<Link>,
    connection: ConnectionId,
    _call: OwnedSemaphorePermit,
}

impl PeerStream {
    pub(super) fn new(
        requests: SendStream<Segments>,
        mut responses: RecvStream,
        link: Arc<Link>,
        connection: ConnectionId,
        call: OwnedSemaphorePermit,
    ) -> Self {
        let chunks = stream::poll_fn(move |context| {
            let chunk = responses.poll_data(context).map_err(|error| error_chain(&error));
            chunk.map_ok(|chunk| {
                // Releasing capacity fails only if the stream has ended.
                let _ = responses.flow_control().release_capacity(chunk.len());
                chunk
            })
        });
        let responses = stream::unfold(FrameReader::new(chunks), |mut reader| async move {
            let message = match reader.length(MAX_BODY_BYTES).await {
                Ok(length) => reader.message(length).await,
                Err(why) => Err(why),
            };
            Some((message, reader))
        });
        Self { requests, responses: responses.boxed(), link, connection, _call: call }
    }

    /// Queues a message. The caller must limit how many bytes have no response yet.
    pub(crate) fn send_frame(&mut self, frame: Segments) -> Result<(), String> {
        self.requests.send_data(frame, false).map_err(|error| error_chain(&error))
    }

    /// Waits for the next response. Cancel safe. The caller limits the time.
    pub(crate) async fn next_message(&mut self) -> Result<Bytes, String> {
        self.responses.next().await.unwrap_or_else(|| Err("the stream has ended".into()))
    }

    /// Whether new calls would use the same connection. They do not once it is lost or replaced, or once the peer is no
    /// longer trusted.
    pub(crate) fn has_current_connection(&self) -> bool {
        self.link.is_current(self.connection)
    }
}
