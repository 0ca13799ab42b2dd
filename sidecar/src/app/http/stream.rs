//! Reads a response of unknown length, which may never end.
//!
//! A handler that makes recorded calls is not stopped at the total limit, because a replay would have finished by then.
//! Its recorded streams are broken instead. It is stopped only once it has made no call for the idle limit.

use std::convert::Infallible;
use std::fmt;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use decree_wire::document::streams::StreamLimits;
use decree_wire::event_stream;
use decree_wire::position::Position;
use futures::future::{BoxFuture, OptionFuture};
use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http_body_util::BodyExt;
use hyper::body::Body;
use tokio::time::{Instant, sleep, sleep_until};

use super::connection::describe;
use crate::protocol::note::StreamStop;

#[cfg(test)]
mod tests;

/// A shorter response costs no look at the log.
const LOOKAHEAD_DELAY: Duration = Duration::from_millis(500);
/// How long a stream that was stopped for silence stays open after its last event. The handler may still be working.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Decides for all replicas where a stream is stopped.
#[async_trait]
pub(crate) trait StreamArbiter: Send + Sync + fmt::Debug {
    fn limits(&self) -> StreamLimits;

    /// When the command, or with `None` the batch, last waited for a recorded call. That is not silence.
    fn last_wait(&self, position: Option<Position>) -> Option<Instant>;

    /// Breaks the recorded streams of the command in all replicas, for as long as it is polled.
    async fn break_recorded_streams(&self, position: Position) -> Infallible;

    /// Waits for the decision. `None` means that the stream must be read to its end.
    async fn decision(&self, position: Position) -> Option<StreamStop>;

    /// Proposes a stop. An earlier decision takes precedence.
    async fn propose(&self, position: Position, stop: StreamStop);

    /// Reports how many events were read of a stream that had to stop at `stop`.
    fn ended(&self, position: Position, stop: StreamStop, events: u64);
}

/// Why a response has no end.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Error {
    /// The application closed the connection.
    Aborted(String),
    /// It had to be read to its end, and exceeded this limit.
    Timeout(Duration),
}

/// Passes `body` to `out` until it ends or is stopped. Returns the number of events if it was stopped. `position` is
/// `None` for the response to a batch, which is useless without its end.
pub(super) async fn read<B>(
    headers: &HeaderMap,
    mut body: B,
    mut out: impl FnMut(&[u8]),
    arbiter: &dyn StreamArbiter,
    position: Option<Position>,
) -> Result<Option<u64>, Error>
where
    B: Body<Data = Bytes, Error: std::error::Error + 'static> + Unpin,
{
    let limits = arbiter.limits();
    let mut counter = EventCounter::new(headers);
    let mut decided = pin!(async {
        sleep(LOOKAHEAD_DELAY).await;
        arbiter.decision(position?).await
    });
    let last_wait = || arbiter.last_wait(position);
    let mut proposal: Option<BoxFuture<'_, ()>> = None;
    let mut decision = None::<Option<StreamStop>>;
    let mut started = Instant::now();
    let mut active = Instant::now();
    let mut breaking: Option<BoxFuture<'_, Infallible>> = None;
    let mut overtime_end = started;
    let is_stopped = loop {
        let idle_at = active + limits.idle_timeout();
        let total_at = overtime_end.max(started + limits.timeout());
        let deadline = match decision {
            Some(Some(stop))
                if counter.events > stop.events || counter.events == stop.events && !stop.idle =>
            {
                break true;
            }
            Some(Some(stop)) if counter.events == stop.events => (active + SETTLE_TIME).min(total_at),
            // This replica may be slower than the one that decided, so the limits start over.
            Some(Some(_)) => idle_at.max(started + limits.idle_timeout()).min(total_at),
            Some(None) => total_at,
            None => idle_at.min(total_at),
        };
        let is_proposing = proposal.is_some() && decision.is_none();
        tokio::select! {
            biased;
            found = &mut decided, if decision.is_none() => {
                decision = Some(found);
                started = Instant::now();
            }
            Some(never) = OptionFuture::from(breaking.as_mut()) => match never {},
            // Never completes.
            _ = OptionFuture::from(proposal.as_mut()), if is_proposing => {}
            () = sleep_until(deadline), if !is_proposing => match (decision, position) {
                _ if deadline < total_at && let Some(wait) = last_wait().filter(|wait| *wait > active) => {
                    active = wait;
                }
                (Some(Some(_)), _) => break true,
                (Some(None), _) | (None, None) => {
                    return Err(Error::Timeout(limits.timeout()));
                }
                (None, Some(position))
                    if let Some(end) = last_wait().map(|wait| wait + limits.idle_timeout())
                        && end > deadline =>
                {
                    breaking.get_or_insert_with(|| arbiter.break_recorded_streams(position));
                    overtime_end = end;
                }
                (None, Some(position)) => {
                    let idle = idle_at <= total_at;
                    // A busy stream stops about a second from now, so that no replica has passed that event yet.
                    let margin = if idle { 0 } else { 1 + counter.events / limits.timeout().as_secs().max(1) };
                    let stop = StreamStop { events: counter.events + margin, idle };
                    proposal = Some(Box::pin(async move {
                        arbiter.propose(position, stop).await;
                        pending().await
                    }));
                }
            },
            // This replica must not pass the event that it proposes.
            frame = body.frame(), if !is_proposing => {
                let Some(frame) = frame else { break false };
                let Ok(data) = frame.map_err(|error| Error::Aborted(describe(&error)))?.into_data() else { continue };
                // Several events can arrive in one piece.
                let limit = decision.flatten().map(|stop| stop.events).filter(|events| counter.events < *events);
                let (length, has_data) = counter.feed(&data, limit);
                out(&data[..length]);
                if has_data {
                    active = Instant::now();
                }
            }
        }
    };
    if let Some((position, stop)) = position.zip(decision.flatten()) {
        arbiter.ended(position, stop, counter.events);
    }
    Ok(is_stopped.then_some(counter.events))
}

/// Counts the events of a `text/event-stream`, or the lines of any other body. Comments and blank lines are not data.
#[derive(Debug, Default)]
struct EventCounter {
    is_event_stream: bool,
    events: u64,
    /// Whether the current line is data. `None` while it is empty.
    line: Option<bool>,
    event_has_data: bool,
    after_carriage_return: bool,
}

impl EventCounter {
    fn new(headers: &HeaderMap) -> Self {
        let is_event_stream =
            headers.get(CONTENT_TYPE).is_some_and(|value| event_stream::is_event_stream(value.as_bytes()));
        Self {
            is_event_stream: is_event_stream && !headers.contains_key(CONTENT_ENCODING),
            ..Self::default()
        }
    }

    /// Consumes `data`, but nothing after event number `limit`. Returns the length consumed, and whether it had data.
    fn feed(&mut self, data: &[u8], limit: Option<u64>) -> (usize, bool) {
        let mut has_data = false;
        for (index, byte) in data.iter().enumerate() {
            let follows_return = std::mem::replace(&mut self.after_carriage_return, *byte == b'\r');
            match byte {
                b'\n' if follows_return => {}
                b'\n' | b'\r' => {
                    let is_blank = self.line.take().is_none();
                    if (is_blank || !self.is_event_stream) && std::mem::take(&mut self.event_has_data) {
                        self.events += 1;
                        if Some(self.events) == limit {
                            return (index + 1, true);
                        }
                    }
                }
                _ => {
                    let is_data = *self.line.get_or_insert(!self.is_event_stream || *byte != b':');
                    self.event_has_data |= is_data;
                    has_data |= is_data;
                }
            }
        }
        (data.len(), has_data)
    }
}
