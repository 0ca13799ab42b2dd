//! Tests when appends are sent, against a fake follower on paused time.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;
use futures::channel::{mpsc, oneshot};
use futures::poll;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::time::{advance, timeout};

use super::*;
use crate::backend::raft::transport::endpoint::Endpoint;
use crate::backend::raft::transport::piggyback::PIGGYBACK_DELAY;
use crate::backend::raft::transport::rpc::{RaftTransport, RpcEnvelope, RpcResponse, RpcStream};
use crate::backend::raft::types::{CommittedLeaderId, Entry, Member, MemberId, Proposal, Vote};

const ROUND_TRIP: Duration = Duration::from_millis(160);
const APPEND_TIMEOUT: Duration = Duration::from_secs(10);

type Response = Result<AppendResponse, Error>;
type Session =
    (Follower, mpsc::UnboundedSender<AppendRequest>, BoxStream<'static, Result<AppendResult, Error>>);

/// A fake follower, whose responses the test sends.
#[derive(Clone, Debug, Default)]
struct Follower(Arc<Mutex<FollowerState>>);

#[derive(Debug, Default)]
struct FollowerState {
    pending: VecDeque<oneshot::Sender<Response>>,
    has_streams: bool,
    opened: usize,
    /// The streams up to this number are on a replaced connection.
    replaced: usize,
}

impl Follower {
    fn pending(&self) -> usize {
        self.0.lock().pending.len()
    }

    fn oldest(&self) -> oneshot::Sender<Response> {
        self.0.lock().pending.pop_front().unwrap()
    }

    fn respond(&self, response: Response) {
        self.oldest().send(response).unwrap();
    }

    fn accept(&self) -> oneshot::Receiver<Response> {
        let (respond, response) = oneshot::channel();
        self.0.lock().pending.push_back(respond);
        response
    }
}

#[async_trait]
impl RaftTransport for Follower {
    async fn ask(&self, _: &Member, _: RpcEnvelope, _: Duration) -> Result<RpcResponse, Error> {
        self.accept().await.unwrap().map(RpcResponse::Append)
    }

    async fn open_stream(&self, _: MemberId, _: &Member, _: Duration) -> Option<Box<dyn RpcStream>> {
        let mut state = self.0.lock();
        state.opened += 1;
        let stream = FakeStream { follower: self.clone(), number: state.opened, responses: VecDeque::new() };
        state.has_streams.then(|| Box::new(stream) as _)
    }
}

#[derive(Debug)]
struct FakeStream {
    follower: Follower,
    number: usize,
    responses: VecDeque<oneshot::Receiver<Response>>,
}

#[async_trait]
impl RpcStream for FakeStream {
    fn send(&mut self, _: RpcEnvelope) -> Result<(), Error> {
        self.responses.push_back(self.follower.accept());
        Ok(())
    }

    async fn receive(&mut self) -> Result<RpcResponse, Error> {
        let response = (&mut self.responses[0]).await.unwrap();
        self.responses.pop_front();
        response.map(RpcResponse::Append)
    }

    fn is_current(&self) -> bool {
        self.number > self.follower.0.lock().replaced
    }
}

fn lost() -> Error {
    Error::NoAnswer("lost".into())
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

/// Starts a session, and replicates up to index 5 in two appends that each take `round_trip`. The second one tries to
/// open a stream.
async fn start(has_streams: bool, round_trip: Duration, queued: &[AppendRequest]) -> Session {
    start_within(CatchUpBudget::default(), has_streams, round_trip, queued).await
}

async fn start_within(
    budget: CatchUpBudget,
    has_streams: bool,
    round_trip: Duration,
    queued: &[AppendRequest],
) -> Session {
    let follower = Follower::default();
    follower.0.lock().has_streams = has_streams;
    let endpoint = Box::leak(Box::new(Endpoint {
        incarnation: "i".into(),
        from: 1,
        to: 2,
        member: Member::default(),
        transport: Arc::new(follower.clone()),
        append_timeout: APPEND_TIMEOUT,
    }));
    let (sender, requests) = mpsc::unbounded();
    let mut responses = responses(requests, Channel::new(endpoint, APPEND_TIMEOUT), budget).boxed();
    for (prev, opened) in [(3, 0), (4, 1)] {
        sender.unbounded_send(request(prev, 1)).unwrap();
        assert!(poll!(responses.next()).is_pending());
        assert_eq!(follower.0.lock().opened, opened);
        advance(round_trip).await;
        follower.respond(Ok(AppendResponse::Success));
        assert_eq!(responses.next().await, Some(Ok(Ok(id(prev + 1)))));
    }
    for request in queued {
        sender.unbounded_send(request.clone()).unwrap();
    }
    (follower, sender, responses)
}

async fn without_stream(queued: &[AppendRequest]) -> Session {
    start(false, ROUND_TRIP, queued).await
}

#[tokio::test(start_paused = true)]
async fn entries_and_updates_follow_entries_on_a_stream_and_every_response_is_reported() {
    let (follower, _sender, mut responses) =
        start(true, ROUND_TRIP, &[request(5, 2), request(7, 1), request(8, 0)]).await;
    assert!(timeout(ROUND_TRIP / 4, responses.next()).await.is_err());
    assert_eq!(follower.pending(), 3);
    for last in [7, 8, 8] {
        follower.respond(Ok(AppendResponse::Success));
        assert_eq!(responses.next().await, Some(Ok(Ok(id(last)))));
    }
}

#[tokio::test(start_paused = true)]
async fn entries_for_a_nearby_follower_wait_for_the_previous_response() {
    let (follower, _sender, mut responses) =
        start(true, Duration::ZERO, &[request(5, 2), request(7, 1)]).await;
    assert!(timeout(ROUND_TRIP, responses.next()).await.is_err());
    assert_eq!(follower.pending(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_stops_reading_gets_one_window_and_then_times_out() {
    for (bytes, window) in [(1, pacer::MAX_IN_FLIGHT), (MAX_BYTES / 4, 4), (2 * MAX_BYTES, 1)] {
        let record = bytes::Bytes::from(vec![0; bytes]);
        let mut queued: Vec<_> = (5..200).map(|prev| request(prev, 1)).collect();
        for request in &mut queued {
            request.entries[0].payload =
                EntryPayload::Normal(Proposal { log_time: 0, record: record.clone() });
        }
        let (follower, _sender, mut responses) = start(true, ROUND_TRIP, &queued).await;
        assert_eq!(responses.next().await, Some(Err(Error::NoAnswer("the append timed out".into()))));
        assert_eq!(follower.pending(), window);
        assert_eq!(responses.next().await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_on_a_replaced_connection_is_drained_and_then_replaced() {
    let (follower, sender, mut responses) = start(true, ROUND_TRIP, &[request(5, 1)]).await;
    assert!(poll!(responses.next()).is_pending());
    follower.0.lock().replaced = 1;
    sender.unbounded_send(request(6, 1)).unwrap();
    sender.unbounded_send(request(7, 1)).unwrap();
    assert!(timeout(ROUND_TRIP, responses.next()).await.is_err());
    assert_eq!(follower.pending(), 2, "only the request that was already awaited is still sent");
    for last in [6, 7] {
        follower.respond(Ok(AppendResponse::Success));
        assert_eq!(responses.next().await, Some(Ok(Ok(id(last)))));
    }
    assert!(poll!(responses.next()).is_pending());
    assert_eq!(follower.pending(), 1);
    assert_eq!(follower.0.lock().opened, 2);
}

#[tokio::test(start_paused = true)]
async fn a_conflict_of_the_only_append_on_a_stream_is_a_network_error() {
    let (follower, _sender, mut responses) = start(true, ROUND_TRIP, &[request(5, 1)]).await;
    assert!(timeout(ROUND_TRIP, responses.next()).await.is_err());
    follower.respond(Ok(AppendResponse::Conflict));
    assert!(matches!(responses.next().await, Some(Err(Error::NoAnswer(_)))));
}

#[tokio::test(start_paused = true)]
async fn a_conflict_after_an_acknowledged_append_is_a_network_error() {
    let (follower, _sender, mut responses) = start(true, ROUND_TRIP, &[request(5, 1), request(6, 1)]).await;
    assert!(timeout(ROUND_TRIP, responses.next()).await.is_err());
    follower.respond(Ok(AppendResponse::Success));
    follower.respond(Ok(AppendResponse::Conflict));
    assert_eq!(responses.next().await, Some(Ok(Ok(id(6)))));
    assert!(matches!(responses.next().await, Some(Err(Error::NoAnswer(_)))));
}

#[tokio::test(start_paused = true)]
async fn a_commit_update_is_delayed_only_if_entries_followed_the_previous_one() {
    let (follower, sender, mut responses) = without_stream(&[request(5, 0), request(5, 2)]).await;
    assert!(poll!(responses.next()).is_pending());
    assert_eq!(follower.pending(), 2, "the update is sent at once, and the entries while it is in flight");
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

#[tokio::test(start_paused = true)]
async fn entries_are_sent_during_a_commit_update_and_responses_stay_in_order() {
    let (follower, _sender, mut responses) =
        without_stream(&[request(5, 0), request(5, 2), request(7, 1)]).await;
    assert!(poll!(responses.next()).is_pending());
    assert_eq!(follower.pending(), 2, "the third has entries, and so has the one before it");
    let first = follower.oldest();
    follower.respond(Ok(AppendResponse::Success));
    assert!(poll!(responses.next()).is_pending(), "the first request has no response yet");
    first.send(Ok(AppendResponse::Success)).unwrap();
    assert_eq!(responses.next().await, Some(Ok(Ok(id(5)))));
    assert_eq!(responses.next().await, Some(Ok(Ok(id(7)))));
    assert!(poll!(responses.next()).is_pending());
    assert_eq!(follower.pending(), 1, "the third request is sent");
}

#[tokio::test(start_paused = true)]
async fn without_a_stream_nothing_is_sent_while_entries_are_in_flight() {
    for second in [request(7, 1), request(7, 0)] {
        let (follower, _sender, mut responses) = without_stream(&[request(5, 2), second]).await;
        assert!(poll!(responses.next()).is_pending());
        assert_eq!(follower.pending(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn the_session_ends_after_a_conflict_partial_success_or_error() {
    for response in [Ok(AppendResponse::Conflict), Ok(AppendResponse::PartialSuccess(id(4))), Err(lost())] {
        let (follower, _sender, mut responses) = without_stream(&[request(5, 0), request(5, 2)]).await;
        assert!(poll!(responses.next()).is_pending());
        follower.respond(response);
        assert!(responses.next().await.is_some());
        assert_eq!(responses.next().await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn the_session_ends_after_the_last_response() {
    let (follower, sender, mut responses) = without_stream(&[request(5, 0), request(5, 1)]).await;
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
        let (follower, sender, mut responses) = without_stream(&[]).await;
        for entries in [0, 1] {
            sender.unbounded_send(request(5, entries)).unwrap();
            assert!(poll!(responses.next()).is_pending());
            follower.respond(Ok(AppendResponse::Success));
            assert_eq!(responses.next().await, Some(Ok(Ok(id(5 + entries)))));
            advance(pause).await;
        }
        sender.unbounded_send(request(6, 0)).unwrap();
        assert!(poll!(responses.next()).is_pending());
        assert_eq!(follower.pending() == 0, is_delayed);
    }
}

#[tokio::test(start_paused = true)]
async fn lagging_followers_take_turns_and_delay_no_follower_that_keeps_up() {
    const FOLLOWERS: usize = 20;
    const TURNS: usize = catch_up::BUDGET_MIB as usize;
    let budget = CatchUpBudget::default();
    let lagging = [5, 6].map(|prev| AppendRequest { leader_commit: id(100), ..request(prev, 1) });
    let mut sessions = Vec::new();
    for _ in 0..FOLLOWERS {
        sessions.push(start_within(budget.clone(), true, ROUND_TRIP, &lagging).await);
    }
    sessions.push(start_within(budget, true, ROUND_TRIP, &[request(5, 1), request(6, 1)]).await);
    // Runs all sessions for a while, and counts the followers that have been sent their second batch.
    async fn served(sessions: &mut [Session], time: Duration) -> usize {
        let all = sessions.iter_mut().map(|(_, _, responses)| responses.next());
        assert!(timeout(time, futures::future::select_all(all)).await.is_err());
        sessions.iter().filter(|(follower, ..)| follower.pending() == 2).count()
    }
    assert_eq!(served(&mut sessions, ROUND_TRIP).await, TURNS + 1);
    assert_eq!(sessions[FOLLOWERS].0.pending(), 2, "this follower keeps up");

    let first = sessions.iter().position(|(follower, ..)| follower.pending() == 2).unwrap();
    let (follower, _sender, mut responses) = sessions.remove(first);
    for last in [6, 7] {
        follower.respond(Ok(AppendResponse::Success));
        assert_eq!(responses.next().await, Some(Ok(Ok(id(last)))));
    }
    assert_eq!(served(&mut sessions, ROUND_TRIP).await, TURNS + 1, "a response passes the turn on");
    assert_eq!(served(&mut sessions, 2 * catch_up::HOLD_TIMEOUT).await, FOLLOWERS, "so does a stall");
}
