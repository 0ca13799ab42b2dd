//! Piggybacks commit index updates on the `AppendEntries` stream to one follower.
//!
//! openraft sends an empty request to announce each new commit index. That is exactly when a client that was
//! waiting sends its next command, whose request would carry the same commit index. A request costs both ends
//! more than its contents do, so the empty one is delayed briefly and dropped if entries follow.
//!
//! A client may instead wait for a follower to apply the entry before it sends more. The delay then only adds
//! latency, so it is used only while the `Predictor` expects entries.
//!
//! Entries may be sent while an empty request is in flight. They are never sent while other entries are in
//! flight, because the requests could be reordered.

use std::pin::Pin;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, FuturesOrdered};
use futures::{FutureExt, Stream, StreamExt};
use tokio::time::{Instant, Sleep, sleep};

use crate::backend::raft::types::{AppendRequest, AppendResponse, AppendResult, LogId};

mod predictor;

use predictor::Predictor;

/// How long a commit index update waits for entries to piggyback on. The follower applies that much later.
const PIGGYBACK_DELAY: Duration = Duration::from_millis(2);

/// A response, with the log range of its request.
struct Exchange<E> {
    prev: Option<LogId>,
    last: Option<LogId>,
    response: Result<AppendResponse, E>,
}

impl<E> Exchange<E> {
    /// Returns the stream result and whether the stream can continue.
    fn result(self) -> (Result<AppendResult, E>, bool) {
        let Self { prev, last, response } = self;
        match response {
            Ok(response) => {
                let result = response.into_stream_result(prev, last);
                let is_complete = result.as_ref().is_ok_and(|matching| *matching == last);
                (Ok(result), is_complete)
            }
            Err(failed) => (Err(failed), false),
        }
    }
}

/// The state of one replication stream.
struct Piggyback<'s, S, A, E> {
    requests: S,
    /// Whether `requests` is exhausted.
    ended: bool,
    call: A,
    in_flight: FuturesOrdered<BoxFuture<'s, Exchange<E>>>,
    /// Whether the last request sent carried entries.
    sent_entries: bool,
    /// An empty request that is waiting for an earlier empty request to complete, or for entries to supersede
    /// it.
    delayed: Option<AppendRequest>,
    /// When the last empty request arrived, unless entries have followed it.
    updated_at: Option<Instant>,
    predictor: Predictor,
    /// Fires when the delayed request must be sent without entries.
    delay: Pin<Box<Sleep>>,
    /// Whether the in-flight empty request was followed by another that ends at the same entry.
    superseded: bool,
}

/// Sends the requests and yields the responses in request order, ending after the first one that is not a
/// full success. One response may cover several requests.
pub(super) fn responses<'s, A, F, E>(
    requests: impl Stream<Item = AppendRequest> + Send + Unpin + 's,
    call: A,
) -> impl Stream<Item = Result<AppendResult, E>> + Send + 's
where
    A: Fn(AppendRequest) -> F + Send + 's,
    F: Future<Output = Result<AppendResponse, E>> + Send + 's,
    E: Send + 's,
{
    let state = Piggyback {
        requests,
        ended: false,
        call,
        in_flight: FuturesOrdered::new(),
        sent_entries: false,
        delayed: None,
        updated_at: None,
        predictor: Predictor::default(),
        delay: Box::pin(sleep(PIGGYBACK_DELAY)),
        superseded: false,
    };
    stream::unfold(Some(state), |state| async move {
        let mut state = state?;
        let (result, continues) = state.next().await?.result();
        Some((result, continues.then_some(state)))
    })
}

impl<'s, S, A, F, E> Piggyback<'s, S, A, E>
where
    S: Stream<Item = AppendRequest> + Unpin,
    A: Fn(AppendRequest) -> F,
    F: Future<Output = Result<AppendResponse, E>> + Send + 's,
    E: 's,
{
    async fn next(&mut self) -> Option<Exchange<E>> {
        loop {
            let is_idle = self.in_flight.is_empty();
            if is_idle && (self.ended || !self.predictor.expects_entries()) {
                match self.delayed.take() {
                    Some(delayed) => {
                        self.send(delayed);
                        continue;
                    }
                    None if self.ended => return None,
                    None => {}
                }
            }
            let free = is_idle || self.in_flight.len() == 1 && !self.sent_entries;
            tokio::select! {
                biased;
                Some(exchange) = self.in_flight.next() => {
                    // openraft matches responses to requests by their last log ID. It would take this
                    // response for the later request's, and wrongly treat a read barrier between the two as
                    // confirmed by a quorum. Drop it, because the next response covers both.
                    let superseded = std::mem::take(&mut self.superseded);
                    if !(superseded && matches!(exchange.response, Ok(AppendResponse::Success))) {
                        return Some(exchange);
                    }
                }
                request = self.requests.next(), if free && !self.ended => match request {
                    Some(request) if request.entries.is_empty() => self.delay_request(request),
                    Some(request) => self.send_entries(request),
                    None => self.ended = true,
                },
                () = &mut self.delay, if is_idle && self.delayed.is_some() => self.predictor.delay_expired(),
            }
        }
    }

    fn delay_request(&mut self, request: AppendRequest) {
        self.superseded = !self.in_flight.is_empty();
        self.updated_at = Some(Instant::now());
        if self.delayed.replace(request).is_none() && self.predictor.expects_entries() {
            self.delay.as_mut().reset(Instant::now() + PIGGYBACK_DELAY);
        }
    }

    /// The request supersedes a delayed one, because it carries the same commit index or a later one.
    fn send_entries(&mut self, request: AppendRequest) {
        let is_soon = self.updated_at.take().is_some_and(|at| at.elapsed() <= PIGGYBACK_DELAY);
        let is_update_pending = self.delayed.take().is_some() || !self.in_flight.is_empty();
        if is_soon || is_update_pending {
            self.predictor.entries_followed();
        }
        self.send(request);
    }

    fn send(&mut self, request: AppendRequest) {
        self.sent_entries = !request.entries.is_empty();
        let prev = request.prev_log_id;
        let last = request.entries.last().map_or(prev, |entry| Some(entry.log_id));
        let response = (self.call)(request);
        self.in_flight.push_back(async move { Exchange { prev, last, response: response.await } }.boxed());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Poll;

    use futures::channel::{mpsc, oneshot};
    use futures::poll;
    use futures::stream::BoxStream;
    use openraft::EntryPayload;
    use parking_lot::Mutex;
    use tokio::time::timeout;

    use super::*;
    use crate::backend::raft::types::{CommittedLeaderId, Entry, Vote};

    type Response = Result<AppendResponse, &'static str>;

    /// A fake follower that holds one response sender per pending request.
    #[derive(Clone, Default)]
    struct Follower(Arc<Mutex<Vec<oneshot::Sender<Response>>>>);

    impl Follower {
        fn pending(&self) -> usize {
            self.0.lock().len()
        }

        fn respond(&self, response: Response) {
            self.0.lock().remove(0).send(response).unwrap();
        }
    }

    fn id(index: u64) -> Option<LogId> {
        Some(LogId::new(CommittedLeaderId::new(1), index))
    }

    /// Builds a request with `entries` entries after index `prev`.
    fn request(prev: u64, entries: u64) -> AppendRequest {
        let entry = |index| Entry { log_id: id(index).unwrap(), payload: EntryPayload::Blank };
        AppendRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: id(prev),
            entries: (prev + 1..=prev + entries).map(entry).collect(),
            leader_commit: id(prev),
        }
    }

    fn start(
        initial: &[AppendRequest],
    ) -> (
        Follower,
        mpsc::UnboundedSender<AppendRequest>,
        BoxStream<'static, Result<AppendResult, &'static str>>,
    ) {
        let (sender, requests) = mpsc::unbounded();
        for request in initial {
            sender.unbounded_send(request.clone()).unwrap();
        }
        let follower = Follower::default();
        let shared = follower.clone();
        let responses = responses(requests, move |_| {
            let (respond, response) = oneshot::channel();
            shared.0.lock().push(respond);
            async { response.await.unwrap_or(Err("no response")) }
        });
        (follower, sender, responses.boxed())
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_update_is_delayed_only_if_entries_followed_the_previous_one() {
        let (follower, sender, mut responses) = start(&[request(5, 0), request(5, 2)]);
        assert!(poll!(responses.next()).is_pending());
        assert_eq!(
            follower.pending(),
            2,
            "the update is sent at once, and the entries while it is in flight"
        );
        follower.respond(Ok(AppendResponse::Success));
        follower.respond(Ok(AppendResponse::Success));
        assert_eq!(responses.next().await, Some(Ok(Ok(id(5)))));
        assert_eq!(responses.next().await, Some(Ok(Ok(id(7)))));
        sender.unbounded_send(request(7, 0)).unwrap();
        assert!(poll!(responses.next()).is_pending());
        assert_eq!(follower.pending(), 0);
        sender.unbounded_send(request(7, 1)).unwrap();
        assert!(poll!(responses.next()).is_pending());
        assert_eq!(follower.pending(), 1);
        follower.respond(Ok(AppendResponse::Success));
        assert_eq!(responses.next().await, Some(Ok(Ok(id(8)))), "one response covers both");
        for is_delayed in [true, false] {
            sender.unbounded_send(request(8, 0)).unwrap();
            assert!(poll!(responses.next()).is_pending());
            assert_eq!(follower.pending() == 0, is_delayed);
            assert!(timeout(PIGGYBACK_DELAY * 2, responses.next()).await.is_err());
            assert_eq!(follower.pending(), 1);
            follower.respond(Ok(AppendResponse::Success));
            assert_eq!(responses.next().await, Some(Ok(Ok(id(8)))));
        }
    }

    #[tokio::test]
    async fn entries_are_sent_during_a_commit_update_and_responses_stay_in_order() {
        let (follower, _sender, mut responses) = start(&[request(5, 0), request(5, 2), request(7, 1)]);
        assert!(poll!(responses.next()).is_pending());
        assert_eq!(follower.pending(), 2, "the third has entries, and so has the one before it");
        let first = follower.0.lock().remove(0);
        follower.respond(Ok(AppendResponse::Success));
        assert!(poll!(responses.next()).is_pending(), "the first request has no response yet");
        first.send(Ok(AppendResponse::Success)).unwrap();
        assert_eq!(responses.next().await, Some(Ok(Ok(id(5)))));
        assert_eq!(responses.next().await, Some(Ok(Ok(id(7)))));
        assert!(poll!(responses.next()).is_pending());
        assert_eq!(follower.pending(), 1, "the third request is sent");
    }

    #[tokio::test]
    async fn nothing_is_sent_while_entries_are_in_flight() {
        for second in [request(7, 1), request(7, 0)] {
            let (follower, _sender, mut responses) = start(&[request(5, 2), second]);
            assert!(poll!(responses.next()).is_pending());
            assert_eq!(follower.pending(), 1);
        }
    }

    #[tokio::test]
    async fn a_response_is_dropped_if_the_next_request_ends_at_the_same_entry() {
        for entries in [0, 1] {
            let (follower, sender, mut responses) = start(&[request(5, 0), request(5, 0)]);
            assert!(poll!(responses.next()).is_pending());
            assert_eq!(follower.pending(), 1);
            if entries > 0 {
                sender.unbounded_send(request(5, entries)).unwrap();
                assert!(poll!(responses.next()).is_pending());
            }
            follower.respond(Ok(AppendResponse::Success));
            assert!(poll!(responses.next()).is_pending());
            assert_eq!(follower.pending(), 1, "the second request is sent, alone or with entries");
            follower.respond(Ok(AppendResponse::Success));
            assert_eq!(responses.next().await, Some(Ok(Ok(id(5 + entries)))));
        }
    }

    #[tokio::test]
    async fn the_stream_ends_after_a_conflict_partial_success_or_error() {
        for response in [Ok(AppendResponse::Conflict), Ok(AppendResponse::PartialSuccess(id(4))), Err("lost")]
        {
            let (follower, _sender, mut responses) = start(&[request(5, 0), request(5, 2)]);
            assert!(poll!(responses.next()).is_pending());
            follower.respond(response);
            assert!(responses.next().await.is_some());
            assert_eq!(responses.next().await, None);
        }
    }

    #[tokio::test]
    async fn the_stream_ends_after_the_last_response() {
        let (follower, sender, mut responses) = start(&[request(5, 0), request(5, 1)]);
        drop(sender);
        assert!(poll!(responses.next()).is_pending());
        follower.respond(Ok(AppendResponse::Success));
        follower.respond(Ok(AppendResponse::Success));
        assert_eq!(responses.next().await, Some(Ok(Ok(id(5)))));
        assert_eq!(responses.next().await, Some(Ok(Ok(id(6)))));
        assert_eq!(poll!(responses.next()), Poll::Ready(None));
    }

    #[tokio::test(start_paused = true)]
    async fn entries_shortly_after_a_finished_update_delay_the_next_one() {
        for (pause, is_delayed) in [(PIGGYBACK_DELAY / 2, true), (PIGGYBACK_DELAY * 2, false)] {
            let (follower, sender, mut responses) = start(&[]);
            for entries in [0, 1] {
                sender.unbounded_send(request(5, entries)).unwrap();
                assert!(poll!(responses.next()).is_pending());
                follower.respond(Ok(AppendResponse::Success));
                assert_eq!(responses.next().await, Some(Ok(Ok(id(5 + entries)))));
                tokio::time::advance(pause).await;
            }
            sender.unbounded_send(request(6, 0)).unwrap();
            assert!(poll!(responses.next()).is_pending());
            assert_eq!(follower.pending() == 0, is_delayed);
        }
    }
}
