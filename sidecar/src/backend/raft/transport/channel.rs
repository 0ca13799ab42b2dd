//! Carries the appends of one replication session: on an ordered stream once one is open, and otherwise as separate
//! requests.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt, StreamExt};
use tokio::time::{Instant, timeout_at};

use super::endpoint::Endpoint;
use super::rpc::{AppendResponse, Error, RpcRequest, RpcResponse, RpcStream};
use crate::backend::raft::types::AppendRequest;

/// Interval between attempts to open a stream.
const OPEN_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Channel<'c> {
    endpoint: &'c Endpoint,
    /// Timeout for a separate request without entries.
    empty_timeout: Duration,
    /// The separate requests in flight. There are none while `stream` is set.
    requests: FuturesOrdered<BoxFuture<'c, Result<AppendResponse, Error>>>,
    stream: Option<Box<dyn RpcStream>>,
    /// When to try to open a stream. `None` before the first append.
    next_open: Option<Instant>,
}

impl<'c> Channel<'c> {
    pub(super) fn new(endpoint: &'c Endpoint, empty_timeout: Duration) -> Self {
        Self { endpoint, empty_timeout, requests: FuturesOrdered::new(), stream: None, next_open: None }
    }

    /// Whether appends arrive in the order in which they are sent.
    pub(super) fn is_ordered(&self) -> bool {
        self.stream.is_some()
    }

    /// Whether the appends in flight should finish before the next one, so that [`Self::prepare`] can open a stream.
    pub(super) fn should_drain(&self) -> bool {
        match &self.stream {
            Some(stream) => !stream.is_current(),
            None => self.next_open.is_some_and(|time| time <= Instant::now()),
        }
    }

    /// Opens or replaces the stream if that is due. Nothing may be in flight.
    pub(super) async fn prepare(&mut self) {
        if self.next_open.is_none() {
            // Opening takes a round trip, and the session of a heartbeat or a probe has only one append.
            self.next_open = Some(Instant::now());
        } else if self.should_drain() {
            self.stream = None;
            self.stream = self.endpoint.open_stream().await;
            self.next_open = Some(Instant::now() + OPEN_INTERVAL);
        }
    }

    pub(super) fn send(&mut self, request: AppendRequest) -> Result<(), Error> {
        match &mut self.stream {
            Some(stream) => stream.send(self.endpoint.envelope(RpcRequest::Append(request))),
            None => {
                self.requests.push_back(self.endpoint.append(request, self.empty_timeout).boxed());
                Ok(())
            }
        }
    }

    /// Waits for the response to the oldest append in flight, which has been the oldest `since` then. Cancel safe.
    pub(super) async fn response(&mut self, since: Instant) -> Result<AppendResponse, Error> {
        let Some(stream) = &mut self.stream else {
            return self
                .requests
                .next()
                .await
                .unwrap_or_else(|| Err(Error::NotSent("no append is in flight".into())));
        };
        match timeout_at(since + self.endpoint.append_timeout, stream.receive()).await {
            Ok(Ok(RpcResponse::Append(response))) => Ok(response),
            Ok(Ok(other)) => Err(Error::unexpected(&other)),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(Error::NoAnswer("the append timed out".into())),
        }
    }
}
