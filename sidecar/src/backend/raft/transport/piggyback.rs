//! Piggybacks commit index updates on the `AppendEntries` stream to one follower.
//!
//! openraft sends an empty request to announce each new commit index. That is exactly when a client that was
//! waiting sends its next command, whose request would carry the same commit index. A request costs both ends
//! more than its contents do, so the empty one is delayed briefly and dropped if entries follow.
//!
//! A client may instead wait for a follower to apply the entry before it sends more. The delay then only adds
//! latency, so it is used only if entries followed quickly the previous time.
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

/// How long a commit index update waits for entries to piggyback on. The follower applies that much later.
const PIGGYBACK_DELAY: Duration = Duration::from_millis(1);

/// A response, with the log range of its request.
struct Exchange<E> {
    prev: Option<LogId>,
    last: Option<LogId>,
    answer: Result<AppendResponse, E>,
}

impl<E> Exchange<E> {
    /// Returns the stream result and whether the stream can continue.
    fn result(self) -> (Result<AppendResult, E>, bool) {
        let Self { prev, last, answer } = self;
        match answer {
            Ok(answer) => {
                let result = answer.into_stream_result(prev, last);
                let whole = result.as_ref().is_ok_and(|matching| *matching == last);
                (Ok(result), whole)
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
    ask: A,
    under_way: FuturesOrdered<BoxFuture<'s, Exchange<E>>>,
    /// Whether the last request sent carried entries.
    entries: bool,
    /// An empty request that is waiting for an earlier empty request to complete, or for entries to supersede
    /// it.
    held: Option<AppendRequest>,
    /// Whether entries quickly followed the previous empty request.
    soon: bool,
    /// Fires when the delayed request must be sent without entries.
    alone: Pin<Box<Sleep>>,
    /// Whether the in-flight empty request was followed by another that ends at the same entry.
    doubled: bool,
}

/// Sends the requests and yields the responses in request order, ending after the first one that is not a
/// full success. One response may cover several requests.
pub(super) fn answers<'s, A, F, E>(
    requests: impl Stream<Item = AppendRequest> + Send + Unpin + 's,
    ask: A,
) -> impl Stream<Item = Result<AppendResult, E>> + Send + 's
where
    A: Fn(AppendRequest) -> F + Send + 's,
    F: Future<Output = Result<AppendResponse, E>> + Send + 's,
    E: Send + 's,
{
    let under_way = FuturesOrdered::new();
    let (held, alone) = (None, Box::pin(sleep(PIGGYBACK_DELAY)));
    let all = Piggyback {
        requests,
        ended: false,
        ask,
        under_way,
        entries: false,
        held,
        soon: false,
        alone,
        doubled: false,
    };
    stream::unfold(Some(all), |all| async move {
        let mut all = all?;
        let (result, goes_on) = all.next().await?.result();
        Some((result, goes_on.then_some(all)))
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
            let rests = self.under_way.is_empty();
            if rests && (self.ended || !self.soon) {
                match self.held.take() {
                    Some(held) => {
                        self.send(held);
                        continue;
                    }
                    None if self.ended => return None,
                    None => {}
                }
            }
            let free = rests || self.under_way.len() == 1 && !self.entries;
            tokio::select! {
                biased;
                Some(answered) = self.under_way.next() => {
                    // openraft matches responses to requests by their last log ID. It would take this
                    // response for the later request's, and wrongly treat a read barrier between the two as
                    // confirmed by a quorum. Drop it, because the next response covers both.
                    let doubled = std::mem::take(&mut self.doubled);
                    if !(doubled && matches!(answered.answer, Ok(AppendResponse::Success))) {
                        return Some(answered);
                    }
                }
                request = self.requests.next(), if free && !self.ended => match request {
                    Some(request) if request.entries.is_empty() => self.hold(request),
                    Some(request) => {
                        self.soon |= !rests;
                        self.held = None;
                        self.send(request);
                    }
                    None => self.ended = true,
                },
                () = &mut self.alone, if rests && self.held.is_some() => self.soon = false,
            }
        }
    }

    fn hold(&mut self, request: AppendRequest) {
        self.doubled = !self.under_way.is_empty();
        if self.held.replace(request).is_none() {
            self.alone.as_mut().reset(Instant::now() + PIGGYBACK_DELAY);
        }
    }

    fn send(&mut self, request: AppendRequest) {
        self.entries = !request.entries.is_empty();
        let prev = request.prev_log_id;
        let last = request.entries.last().map_or(prev, |entry| Some(entry.log_id));
        let answer = (self.ask)(request);
        self.under_way.push_back(async move { Exchange { prev, last, answer: answer.await } }.boxed());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};
    use std::task::Poll;

    use futures::channel::{mpsc, oneshot};
    use futures::poll;
    use futures::stream::BoxStream;
    use openraft::EntryPayload;
    use tokio::time::timeout;

    use super::*;
    use crate::backend::raft::types::{CommittedLeaderId, Entry, Vote};

    type Answer = Result<AppendResponse, &'static str>;

    /// A fake follower that holds one response sender per pending request.
    #[derive(Clone, Default)]
    struct Member(Arc<Mutex<Vec<oneshot::Sender<Answer>>>>);

    impl Member {
        fn asked(&self) -> usize {
            self.0.lock().unwrap().len()
        }

        fn answer(&self, answer: Answer) {
            self.0.lock().unwrap().remove(0).send(answer).unwrap();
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

    fn begun(
        all: &[AppendRequest],
    ) -> (Member, mpsc::UnboundedSender<AppendRequest>, BoxStream<'static, Result<AppendResult, &'static str>>)
    {
        let (sender, requests) = mpsc::unbounded();
        all.iter().for_each(|request| sender.unbounded_send(request.clone()).unwrap());
        let member = Member::default();
        let asked = member.clone();
        let answers = answers(requests, move |_| {
            let (answer, answered) = oneshot::channel();
            asked.0.lock().unwrap().push(answer);
            async { answered.await.unwrap_or(Err("nobody answers")) }
        });
        (member, sender, answers.boxed())
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_committed_waits_for_entries_where_some_followed_soon_the_last_time() {
        let (member, sender, mut answers) = begun(&[request(5, 0), request(5, 2)]);
        assert!(poll!(answers.next()).is_pending());
        assert_eq!(member.asked(), 2, "at once, and the entries while it is not answered");
        member.answer(Ok(AppendResponse::Success));
        member.answer(Ok(AppendResponse::Success));
        assert_eq!(answers.next().await, Some(Ok(Ok(id(5)))));
        assert_eq!(answers.next().await, Some(Ok(Ok(id(7)))));
        sender.unbounded_send(request(7, 0)).unwrap();
        assert!(poll!(answers.next()).is_pending());
        assert_eq!(member.asked(), 0);
        sender.unbounded_send(request(7, 1)).unwrap();
        assert!(poll!(answers.next()).is_pending());
        assert_eq!(member.asked(), 1);
        member.answer(Ok(AppendResponse::Success));
        assert_eq!(answers.next().await, Some(Ok(Ok(id(8)))), "for both");
        for waits in [true, false] {
            sender.unbounded_send(request(8, 0)).unwrap();
            assert!(poll!(answers.next()).is_pending());
            assert_eq!(member.asked() == 0, waits);
            assert!(timeout(PIGGYBACK_DELAY * 2, answers.next()).await.is_err());
            assert_eq!(member.asked(), 1);
            member.answer(Ok(AppendResponse::Success));
            assert_eq!(answers.next().await, Some(Ok(Ok(id(8)))));
        }
    }

    #[tokio::test]
    async fn entries_go_while_a_commit_is_not_answered_and_answers_come_in_order() {
        let (member, _sender, mut answers) = begun(&[request(5, 0), request(5, 2), request(7, 1)]);
        assert!(poll!(answers.next()).is_pending());
        assert_eq!(member.asked(), 2, "the third has entries, and so has the one before it");
        let first = member.0.lock().unwrap().remove(0);
        member.answer(Ok(AppendResponse::Success));
        assert!(poll!(answers.next()).is_pending(), "the first is not answered");
        first.send(Ok(AppendResponse::Success)).unwrap();
        assert_eq!(answers.next().await, Some(Ok(Ok(id(5)))));
        assert_eq!(answers.next().await, Some(Ok(Ok(id(7)))));
        assert!(poll!(answers.next()).is_pending());
        assert_eq!(member.asked(), 1, "now the third");
    }

    #[tokio::test]
    async fn entries_do_not_overtake_entries_nor_is_a_commit_sent_behind_them() {
        for second in [request(7, 1), request(7, 0)] {
            let (member, _sender, mut answers) = begun(&[request(5, 2), second]);
            assert!(poll!(answers.next()).is_pending());
            assert_eq!(member.asked(), 1);
        }
    }

    #[tokio::test]
    async fn an_answer_to_a_commit_does_not_pass_for_one_to_the_next_which_ends_at_the_same_entry() {
        for entries in [0, 1] {
            let (member, sender, mut answers) = begun(&[request(5, 0), request(5, 0)]);
            assert!(poll!(answers.next()).is_pending());
            assert_eq!(member.asked(), 1);
            if entries > 0 {
                sender.unbounded_send(request(5, entries)).unwrap();
                assert!(poll!(answers.next()).is_pending());
            }
            member.answer(Ok(AppendResponse::Success));
            assert!(poll!(answers.next()).is_pending());
            assert_eq!(member.asked(), 1, "the second, alone or with entries");
            member.answer(Ok(AppendResponse::Success));
            assert_eq!(answers.next().await, Some(Ok(Ok(id(5 + entries)))));
        }
    }

    #[tokio::test]
    async fn nothing_is_said_behind_what_is_not_as_it_should_be() {
        for answer in [Ok(AppendResponse::Conflict), Ok(AppendResponse::PartialSuccess(id(4))), Err("lost")] {
            let (member, _sender, mut answers) = begun(&[request(5, 0), request(5, 2)]);
            assert!(poll!(answers.next()).is_pending());
            member.answer(answer);
            assert!(answers.next().await.is_some());
            assert_eq!(answers.next().await, None);
        }
    }

    #[tokio::test]
    async fn it_ends_with_the_last_answer() {
        let (member, sender, mut answers) = begun(&[request(5, 0), request(5, 1)]);
        drop(sender);
        assert!(poll!(answers.next()).is_pending());
        member.answer(Ok(AppendResponse::Success));
        member.answer(Ok(AppendResponse::Success));
        assert_eq!(answers.next().await, Some(Ok(Ok(id(5)))));
        assert_eq!(answers.next().await, Some(Ok(Ok(id(6)))));
        assert_eq!(poll!(answers.next()), Poll::Ready(None));
    }
}
