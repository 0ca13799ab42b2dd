//! `GET /v1/decisions`: streams the log from a given position and then tails it, as server-sent events or
//! NDJSON.
//!
//! Each stream has its own log reader, driven by the client. A slow client therefore slows only its own
//! stream.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use bytes::Bytes;
use decree_wire::position::{Incarnation, Position};
use futures::StreamExt;
use http::{HeaderMap, HeaderValue, header};
use serde::Deserialize;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::retained;
use super::state::ApiState;
use crate::agent::shutdown::Phase;
use crate::agent::{Agent, Engine};
use crate::inspect::line;
use crate::log::{self, Log, Reader, StoredEntry};
use crate::server::problem::Problem;

/// Interval between keep-alive comments on an idle stream.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// Timeout for querying the log's bounds and opening a reader.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
pub(super) struct StreamQuery {
    from: Option<String>,
}

/// The start position that the client requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StartPosition {
    Earliest,
    Now,
    At(Position),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StreamFormat {
    Events,
    Lines,
}

/// Opens a stream of decisions.
pub(super) async fn stream(
    State(state): State<ApiState>,
    query: Result<Query<StreamQuery>, QueryRejection>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    let Query(query) = query.map_err(|error| Problem::bad_request(error.body_text()))?;
    let engine = state.agent.require_engine()?;
    let start = start_position(query.from.as_deref(), &headers)?;
    let format = stream_format(&headers);
    let slot = state.stream()?;
    let incarnation = engine.replica.progress().borrow().incarnation.clone();
    let Some(incarnation) = incarnation else {
        return Err(Problem::unavailable("this agent is not connected to the log yet; try again"));
    };
    let log = retained::log(&state.agent).unwrap_or_else(|| engine.log.clone());
    let (next, reader) = open(engine.log.as_ref(), log.as_ref(), &incarnation, start).await?;
    let agent = state.agent.clone();
    let stream = Stream {
        agent,
        engine,
        log,
        incarnation,
        reader,
        next,
        format,
        ready: VecDeque::new(),
        ended: false,
        _slot: slot,
    };
    // Send an initial event id, so that a client that reconnects before its first event misses nothing.
    let initial_id = if format == StreamFormat::Events && start == StartPosition::Now {
        next.0.checked_sub(1)
    } else {
        None
    };
    let initial_id = initial_id.map(|last| Ok(Bytes::from(format!("id: {last}\n\n"))));
    let chunks = futures::stream::unfold(stream, |mut stream| async {
        stream.next().await.map(|chunk| (chunk, stream))
    });
    let body = Body::from_stream(futures::stream::iter(initial_id).chain(chunks));
    let mut response = Response::new(body);
    let content_type = match format {
        StreamFormat::Events => "text/event-stream",
        StreamFormat::Lines => "application/x-ndjson",
    };
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

/// Parses the start position. `Last-Event-ID`, sent by a reconnecting `EventSource`, overrides `from`.
fn start_position(from: Option<&str>, headers: &HeaderMap) -> Result<StartPosition, Problem> {
    let last = headers.get("last-event-id").and_then(|v| v.to_str().ok()?.parse().ok());
    if let Some(last) = last {
        return Ok(StartPosition::At(Position(last).next()));
    }
    match from {
        None | Some("now") => Ok(StartPosition::Now),
        Some("earliest") => Ok(StartPosition::Earliest),
        Some(position) => {
            position.parse().map(|position| StartPosition::At(Position(position))).map_err(|_| {
                Problem::bad_request("the from parameter must be a position, \"earliest\" or \"now\"")
            })
        }
    }
}

fn stream_format(headers: &HeaderMap) -> StreamFormat {
    let accepts = |media: &str| {
        headers.get_all(header::ACCEPT).iter().any(|value| value.to_str().is_ok_and(|v| v.contains(media)))
    };
    if accepts("application/x-ndjson") { StreamFormat::Lines } else { StreamFormat::Events }
}

/// Checks that the log's epoch is unchanged. Positions are meaningless in another epoch, and this agent has
/// applied none of its entries.
async fn check_epoch(log: &dyn Log, incarnation: &Incarnation) -> Result<(), log::Error> {
    let current = log.incarnation().await?;
    if current == *incarnation {
        return Ok(());
    }
    Err(log::Error::Replaced(format!(
        "its incarnation is now {current}, but this agent follows {incarnation}"
    )))
}

/// Only an explicit position reaches into the `retained` log, so `earliest` does not depend on S3.
async fn open(
    log: &dyn Log,
    retained: &dyn Log,
    incarnation: &Incarnation,
    start: StartPosition,
) -> Result<(Position, Box<dyn Reader>), Problem> {
    let opening = async {
        check_epoch(log, incarnation).await?;
        let from = match start {
            StartPosition::Earliest => log.earliest().await?,
            StartPosition::Now => log.head().await?,
            StartPosition::At(position) => {
                let earliest = log.earliest().await?;
                let end = log.head().await?;
                if position < earliest {
                    // The gap may hold only entries that readers never see. The reader fails if it was
                    // trimmed.
                    retained.read(position).await?.next(OPEN_TIMEOUT / 2).await?;
                }
                if position > end {
                    return Err(log::Error::LostEnd { asked: position, end });
                }
                position
            }
        };
        Ok((from, retained.read(from).await?))
    };
    match timeout(OPEN_TIMEOUT, opening).await {
        Ok(reader) => Ok(reader?),
        Err(_) => Err(Problem::unavailable("opening the log timed out; try again")),
    }
}

struct Stream {
    agent: Agent,
    engine: Arc<Engine>,
    log: Arc<dyn Log>,
    incarnation: Incarnation,
    reader: Box<dyn Reader>,
    /// Position at which to open a new reader if the current one fails.
    next: Position,
    format: StreamFormat,
    ready: VecDeque<StoredEntry>,
    ended: bool,
    _slot: OwnedSemaphorePermit,
}

impl Stream {
    /// Returns the next chunk, or `None` at shutdown or after a fatal error.
    async fn next(&mut self) -> Option<Result<Bytes, std::convert::Infallible>> {
        loop {
            if self.ended {
                return None;
            }
            if let Some(stored) = self.ready.pop_front() {
                return Some(Ok(self.chunk(&stored)));
            }
            let shutdown = self.agent.shutdown().clone();
            let read = tokio::select! {
                biased;
                () = shutdown.wait_for(Phase::Stopped) => return None,
                read = self.reader.next(KEEP_ALIVE) => read,
            };
            match read {
                Ok(batch) => {
                    self.next = batch.next;
                    let is_empty = batch.entries.is_empty();
                    self.ready.extend(batch.entries);
                    if is_empty && self.format == StreamFormat::Events {
                        return Some(Ok(Bytes::from_static(b": alive\n\n")));
                    }
                }
                // The log is unavailable. Pause, then resume from the same position with a new reader.
                Err(error) if error.retryable() => {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    let log = self.log.clone();
                    let reopening = async {
                        check_epoch(log.as_ref(), &self.incarnation).await?;
                        log.read(self.next).await
                    };
                    match timeout(OPEN_TIMEOUT, reopening).await {
                        Ok(Ok(reader)) => self.reader = reader,
                        Ok(Err(error)) if !error.retryable() => return self.end(&error),
                        Ok(Err(_)) | Err(_) => {}
                    }
                }
                Err(error) => return self.end(&error),
            }
        }
    }

    /// Ends the stream with an `error` event. NDJSON has no error framing, so it just ends.
    fn end(&mut self, error: &log::Error) -> Option<Result<Bytes, std::convert::Infallible>> {
        tracing::warn!(%error, "decision stream failed");
        self.ended = true;
        let detail = error.to_string().replace(['\n', '\r'], " ");
        (self.format == StreamFormat::Events)
            .then(|| Ok(Bytes::from(format!("event: error\ndata: {detail}\n\n"))))
    }

    fn chunk(&self, stored: &StoredEntry) -> Bytes {
        let line = line(&stored.entry, &self.engine.name, &self.incarnation);
        match self.format {
            StreamFormat::Lines => Bytes::from(format!("{line}\n")),
            StreamFormat::Events => Bytes::from(format!("id: {}\ndata: {line}\n\n", stored.entry.position)),
        }
    }
}
