//! Body wrappers that time out stalled requests and keep a connection busy while its response streams.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use tokio::sync::oneshot;
use tokio::time::{Sleep, timeout};

use super::activity::BusyGuard;

/// Maximum bytes of an unread request body to drain. Most clients read the response only after sending the
/// whole request, and closing the connection earlier would lose the response.
const DISCARDED_BYTES: usize = 32 << 20;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// A request body that fails if no data arrives for `pause` while it is being read.
#[derive(Debug)]
pub(super) struct RequestBody {
    /// `None` after an error or a timeout.
    body: Option<Incoming>,
    pause: Duration,
    waiting: Option<Pin<Box<Sleep>>>,
    /// Whether the client is sending the body, as opposed to waiting for `100 Continue`.
    is_sending: bool,
    rest: Option<oneshot::Sender<Incoming>>,
}

/// The part of a request body that the handler did not read.
#[derive(Debug)]
pub(super) struct Unread(Option<oneshot::Receiver<Incoming>>);

impl RequestBody {
    /// Wraps `body` and returns a handle to its unread remainder. `expects_continue` is true if the client waits for
    /// `100 Continue`.
    pub(super) fn new(body: Incoming, expects_continue: bool, pause: Duration) -> (Self, Unread) {
        let (rest, unread) = (!body.is_end_stream()).then(oneshot::channel).unzip();
        (Self { body: Some(body), pause, waiting: None, is_sending: !expects_continue, rest }, Unread(unread))
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        let remaining = self.body.take().filter(|body| self.is_sending && !body.is_end_stream());
        if let (Some(body), Some(rest)) = (remaining, self.rest.take()) {
            let _ = rest.send(body); // Fails if the response has already been sent.
        }
    }
}

impl Unread {
    /// Drains the rest of the body before the response is sent.
    pub(super) async fn discard(self) {
        let Some(mut body) = self.0.and_then(|mut unread| unread.try_recv().ok()) else { return };
        let mut remaining = DISCARDED_BYTES;
        let rest = async {
            while let Some(Ok(frame)) = body.frame().await {
                remaining = remaining.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
                if remaining == 0 {
                    return;
                }
            }
        };
        // Send the response even if draining times out.
        let _ = timeout(DISCARD_TIMEOUT, rest).await;
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        self.is_sending = true;
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        if let Poll::Ready(frame) = Pin::new(body).poll_frame(cx) {
            self.waiting = None;
            if let Some(Err(_)) = frame {
                self.body = None;
            }
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        let pause = self.pause;
        let waiting = self.waiting.get_or_insert_with(|| Box::pin(tokio::time::sleep(pause)));
        ready!(waiting.as_mut().poll(cx));
        self.body = None;
        Poll::Ready(Some(Err(format!("no body data received for {} s", pause.as_secs()).into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(HttpBody::size_hint).unwrap_or_default()
    }
}

/// A response body that keeps its connection busy until it has been written.
#[derive(Debug)]
pub(super) struct ResponseBody {
    body: Body,
    busy: BusyGuard,
    /// The body's error, until the bytes before it are written. hyper discards its buffer when a body fails.
    error: Option<axum::Error>,
}

impl ResponseBody {
    pub(super) fn new(body: Body, busy: BusyGuard) -> Self {
        busy.waits_for_client(true);
        Self { body, busy, error: None }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if self.error.is_none() {
            let frame = Pin::new(&mut self.body).poll_frame(cx);
            self.busy.waits_for_client(frame.is_ready());
            match frame {
                Poll::Ready(Some(Err(error))) => self.error = Some(error),
                frame => return frame,
            }
        }
        ready!(self.busy.poll_flushed(cx));
        Poll::Ready(self.error.take().map(Err))
    }

    fn is_end_stream(&self) -> bool {
        self.error.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
