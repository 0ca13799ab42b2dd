//! Passes the committed part of a stream to the application, one unit at a time.
//!
//! The feed holds the body, which has a limit, and never waits for its reader. A slow application therefore delays
//! neither the call nor the other commands.

use bytes::Bytes;
use tokio::sync::watch;

use crate::protocol::calls::message::RecordedResponse;
use crate::protocol::calls::stream::{Splitter, StreamEnd, StreamHead};
use crate::util::buffer::{Buffer, BufferPool};

#[derive(Debug)]
struct Committed {
    head: Option<StreamHead>,
    body: Buffer,
    is_complete: bool,
}

/// The call's side. Dropping it ends the stream.
#[derive(Debug)]
pub(crate) struct StreamFeed(watch::Sender<Committed>);

/// The application's side, until the response is known to be a stream.
#[derive(Debug)]
pub(crate) struct StreamReader(watch::Receiver<Committed>);

/// The body of a stream.
#[derive(Debug)]
pub(crate) struct Units {
    committed: watch::Receiver<Committed>,
    splitter: Splitter,
    has_ended: bool,
}

impl StreamFeed {
    pub(crate) fn new(buffers: &BufferPool) -> (Self, StreamReader) {
        let (sender, receiver) =
            watch::channel(Committed { head: None, body: buffers.buffer(), is_complete: false });
        (Self(sender), StreamReader(receiver))
    }

    /// Adds what is new in `body`, which is all that the log has so far. Returns whether there was anything.
    pub(super) fn update(&self, head: &StreamHead, body: &[u8]) -> bool {
        self.0.send_if_modified(|committed| {
            let added = body.get(committed.body.len()..).unwrap_or_default();
            let is_new = committed.head.is_none() || !added.is_empty();
            committed.head.get_or_insert_with(|| head.clone());
            committed.body.push(added);
            is_new
        })
    }

    /// Passes on the rest of the recorded response, if that is a stream.
    pub(super) fn finish(self, response: &RecordedResponse) {
        let Some(stream) = response.stream else { return };
        let head =
            StreamHead { status: response.status, headers: response.headers.clone(), unit: stream.unit };
        self.update(&head, &response.body);
        self.0.send_modify(|committed| committed.is_complete = stream.end == StreamEnd::Complete);
    }

    /// Waits until the application is not reading a stream from this feed.
    pub(super) async fn unread(&self) {
        let has_begun = self.0.borrow().head.is_some();
        if has_begun {
            self.0.closed().await;
        }
    }
}

impl StreamReader {
    /// Waits for the first piece. Returns `None` if the call ends without one.
    pub(crate) async fn begin(mut self) -> Option<(StreamHead, Units)> {
        let head = self.0.wait_for(|committed| committed.head.is_some()).await.ok()?.head.clone()?;
        let splitter = Splitter::new(head.unit);
        Some((head, Units { committed: self.0, splitter, has_ended: false }))
    }
}

impl Units {
    /// Waits for the next unit. Returns `None` after the last committed byte.
    pub(crate) async fn next(&mut self) -> Option<Bytes> {
        loop {
            let unit = self.take_unit();
            if unit.is_some() || self.has_ended {
                return unit;
            }
            self.has_ended = self.committed.changed().await.is_err();
        }
    }

    /// Whether the stream has ended without an error.
    pub(crate) fn is_complete(&self) -> bool {
        self.committed.borrow().is_complete
    }

    fn take_unit(&mut self) -> Option<Bytes> {
        let committed = self.committed.borrow_and_update();
        let body = &committed.body;
        let range = match self.has_ended {
            true => self.splitter.next_unit_or_rest(body),
            false => self.splitter.next_unit(body),
        };
        Some(Bytes::copy_from_slice(&body[range?]))
    }
}
