//! Reads the pieces of a body within its limits on size and time.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::StatusCode;
use http_body_util::BodyExt;
use hyper::body::Body as _;
use tokio::time::{Instant, timeout_at};

use crate::proposal::MAX_PAYLOAD;
use crate::server::problem::Problem;

/// Timeout for receiving a whole request body. An upload regains time with each byte that arrives.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// The lowest rate that an upload can sustain.
const MIN_BYTES_PER_SECOND: f64 = 16_384.0;

/// The size limit of one body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodyLimit {
    pub(crate) bytes: usize,
    /// What a client that exceeds it should do.
    pub(crate) advice: &'static str,
}

impl BodyLimit {
    pub(crate) const DEFAULT: Self =
        Self { bytes: MAX_PAYLOAD, advice: "send less data, or a reference to it" };

    fn exceeded(self) -> Problem {
        Problem::too_large(format!("a command's body is limited to {} bytes; {}", self.bytes, self.advice))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sender {
    /// The application, or an upstream.
    Nearby,
    /// A client of the Service.
    Remote,
}

/// A body that is being read.
#[derive(Debug)]
pub(super) struct Source {
    body: Body,
    sender: Sender,
    pub(super) limit: BodyLimit,
    /// The length that the sender has announced.
    pub(super) announced: Option<usize>,
    received: usize,
    deadline: Instant,
}

impl Source {
    pub(super) fn new(sender: Sender, limit: BodyLimit, body: Body) -> Result<Self, Problem> {
        let announced = body.size_hint().exact().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        if announced.is_some_and(|bytes| bytes > limit.bytes) {
            return Err(limit.exceeded());
        }
        Ok(Self { body, sender, limit, announced, received: 0, deadline: Instant::now() + BODY_TIMEOUT })
    }

    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Problem> {
        while let Some(frame) =
            timeout_at(self.deadline, self.body.frame()).await.map_err(|_| body_timeout())?
        {
            let frame = frame
                .map_err(|error| Problem::bad_request(format!("cannot read the request body: {error}")))?;
            let Ok(data) = frame.into_data() else { continue }; // Trailers are not part of the command.
            self.received += data.len();
            if self.received > self.limit.bytes {
                return Err(self.limit.exceeded());
            }
            if self.sender == Sender::Remote && Some(self.received) != self.announced {
                // A fast start must not earn the time to hold much memory while sending almost nothing.
                let earned = Duration::from_secs_f64(data.len() as f64 / MIN_BYTES_PER_SECOND);
                self.deadline = (self.deadline + earned).min(Instant::now() + BODY_TIMEOUT);
            }
            return Ok(Some(data));
        }
        Ok(None)
    }

    /// Gives back the time in which the sidecar did not read.
    pub(super) fn postpone(&mut self, paused: Duration) {
        self.deadline += paused;
    }
}

/// The 408 problem for a client that sends its body too slowly.
pub(crate) fn body_timeout() -> Problem {
    Problem::new(
        StatusCode::REQUEST_TIMEOUT,
        "body-late",
        "the request body timed out",
        format!("send the body faster, with no pause of {} seconds", BODY_TIMEOUT.as_secs()),
    )
}

pub(super) fn request_budget_exceeded() -> Problem {
    Problem::over_quota("too many bytes of pending commands are buffered; try again in a moment")
}
