//! Streamed responses, batches and the order of claims.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use decree_wire::command::Command;
use decree_wire::delivery::Place;
use decree_wire::position::{Incarnation, Position};
use futures::future::join_all;
use futures::{StreamExt, stream};
use tokio::time::{Instant, sleep, timeout};

use crate::features::calls::{Calls, Error, RecordedDelivery, StreamFeed, UpstreamResponse, UpstreamStream};
use crate::log::memory::MemoryLog;
use crate::log::{Log, NewEntry};
use crate::protocol::call_request::RequestHash;
use crate::protocol::calls::Recording;
use crate::protocol::calls::message::RecordedResponse;
use crate::protocol::calls::records::Responses;
use crate::protocol::calls::span::CallSpan;
use crate::protocol::calls::stream::{StreamEnd, StreamHead, Unit};
use crate::protocol::calls::transcript::{Transcript, Turn};
use crate::protocol::note::{Content, EndedHandlers, Note};
use crate::replica::ports::calls::{CallRecords, DeliveryCalls};
use crate::util::buffer::BufferPool;

/// How the model responds. Each line has the number of the call and its own.
#[derive(Clone, Copy, Default)]
struct Model {
    lines: usize,
    pause_ms: u64,
    padding: usize,
    /// After the lines, it sends half of another and fails.
    breaks: bool,
}

/// What an application has read.
#[derive(Clone, Debug, Default, PartialEq)]
struct Received {
    lines: Vec<Bytes>,
    is_complete: bool,
}

struct Class {
    log: MemoryLog,
    upstream_calls: AtomicUsize,
}

impl Class {
    fn new() -> Self {
        // Log time then follows the paused clock.
        crate::util::ambient::simulate(1);
        Self { log: MemoryLog::new(), upstream_calls: AtomicUsize::new(0) }
    }

    fn agent(&self) -> Arc<Calls> {
        Calls::new(Arc::new(self.log.clone()), "a-0".into(), "a".into(), BufferPool::default())
    }

    async fn command(&self) -> Position {
        self.log.append(&NewEntry::Command(Command::default())).await.unwrap()
    }

    async fn entries(&self) -> u64 {
        self.log.head().await.unwrap().0
    }

    fn upstream_calls(&self) -> usize {
        self.upstream_calls.load(Ordering::Relaxed)
    }

    async fn end_handlers(&self, last: Position) {
        let content = Content::HandlersEnded(EndedHandlers::up_to(last));
        self.log.append(&Note { agent: "a-0".into(), class: "a".into(), content }.entry()).await.unwrap();
    }

    async fn call(
        &self,
        delivery: &RecordedDelivery,
        model: Model,
        feed: Option<StreamFeed>,
    ) -> Result<RecordedResponse, Error> {
        let upstream =
            async |_key: String| respond(self.upstream_calls.fetch_add(1, Ordering::Relaxed), model);
        let request = RequestHash::of("llm", "POST", "/", b"");
        Box::pin(delivery.calls.call(&delivery.command, request, feed, upstream)).await
    }

    /// Also returns when each line arrived.
    async fn timed_read(&self, delivery: &RecordedDelivery, model: Model) -> (Received, Vec<Duration>) {
        let started = Instant::now();
        let (feed, reader) = StreamFeed::new(&BufferPool::default());
        let reading = async {
            let mut received = Received::default();
            let mut times = Vec::new();
            if let Some((_, mut units)) = reader.begin().await {
                while let Some(line) = units.next().await {
                    received.lines.push(line);
                    times.push(started.elapsed());
                }
                received.is_complete = units.is_complete();
            }
            (received, times)
        };
        tokio::join!(self.call(delivery, model, Some(feed)), reading).1
    }

    async fn read(&self, delivery: &RecordedDelivery, model: Model) -> Received {
        Box::pin(self.timed_read(delivery, model)).await.0
    }

    /// Checks that a replay from the log and one from a snapshot get `expected`, and append nothing.
    async fn assert_replays(&self, command: Position, expected: &Received) {
        let entries = self.entries().await;
        let stored = self.agent().lookahead.responses(command, CallSpan::Handler).await.unwrap();
        for stored in [None, Some(&stored)] {
            let replay = begin_with(&self.agent(), command, stored, false);
            assert_eq!(self.read(&replay, Model::default()).await, *expected);
        }
        assert_eq!(self.entries().await, entries);
    }
}

fn line(call: usize, index: usize, padding: usize) -> Bytes {
    format!("{call} {index}{}\n", ".".repeat(padding)).into()
}

fn lines(call: usize, count: usize, is_complete: bool) -> Received {
    Received { lines: (0..count).map(|index| line(call, index, 0)).collect(), is_complete }
}

fn respond(call: usize, Model { lines, pause_ms, padding, breaks }: Model) -> UpstreamResponse {
    let mut chunks: Vec<_> = (0..lines).map(|index| Ok(line(call, index, padding))).collect();
    if breaks {
        chunks.extend([Ok("half".into()), Err(RecordedResponse::whole(504, vec![], Bytes::new()))]);
    }
    let chunks = stream::iter(chunks).then(move |chunk| async move {
        sleep(Duration::from_millis(pause_ms)).await;
        chunk
    });
    let head = StreamHead { status: 200, headers: vec![], unit: Unit::Line };
    UpstreamResponse::Stream(UpstreamStream::new(head, chunks.boxed(), &BufferPool::default()))
}

fn model(lines: usize, pause_ms: u64) -> Model {
    Model { lines, pause_ms, ..Model::default() }
}

fn begin(calls: &Arc<Calls>, position: Position) -> RecordedDelivery {
    begin_with(calls, position, None, false)
}

fn begin_with(
    calls: &Arc<Calls>,
    position: Position,
    stored: Option<&Responses>,
    is_proposed_by_class: bool,
) -> RecordedDelivery {
    let place = Place { incarnation: &Incarnation("i".into()), position, log_time: 0 };
    let upstreams = ["llm".to_owned()];
    let recording = Recording {
        upstreams: &upstreams,
        streamed: &upstreams,
        batches_notes: true,
        requires_mark: true,
        has_key: true,
        span: CallSpan::Handler,
        is_proposed_by_class,
        stored,
        ..Recording::default()
    };
    calls.begin(place, recording).unwrap()
}

#[tokio::test(start_paused = true)]
async fn every_agent_gets_the_first_line_at_once_and_the_others_within_a_batch() {
    let class = Class::new();
    let command = class.command().await;
    let agents = [(); 3].map(|()| begin(&class.agent(), command));
    for (received, times) in
        join_all(agents.iter().map(|agent| class.timed_read(agent, model(100, 10)))).await
    {
        assert_eq!(received, lines(0, 100, true));
        assert!(times[0] < Duration::from_millis(15), "{times:?}");
        let longest_gap = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
        assert!(longest_gap <= Duration::from_millis(12), "{times:?}");
    }
    class.end_handlers(command).await;
    class.assert_replays(command, &lines(0, 100, true)).await;
    assert_eq!(class.upstream_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_number_of_entries_follows_time_and_not_lines_or_calls() {
    // Both take 10 seconds. The first needs 250 batches in a second, and the second one renewal.
    for (model, batches) in [(model(10_000, 1), 2520), (model(1, 10_000), 11)] {
        let class = Class::new();
        let agent = class.agent();
        let mut deliveries = Vec::new();
        for _ in 0..16 {
            deliveries.push(begin(&agent, class.command().await));
        }
        let received = join_all(deliveries.iter().map(|delivery| class.read(delivery, model))).await;
        assert!(received.iter().all(|received| received.is_complete && received.lines.len() == model.lines));
        // Each call has a command and a claim, and may need an entry for its first piece and for its last.
        let entries = class.entries().await;
        assert!(entries <= 16 * 4 + batches, "{entries} entries");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_caller_breaks_its_stream_after_the_same_line_everywhere_and_the_retry_calls_again() {
    let class = Class::new();
    let command = class.command().await;
    let [lost, second, third] = [(); 3].map(|()| begin(&class.agent(), command));
    timeout(Duration::from_millis(3500), class.read(&lost, model(10, 1000))).await.unwrap_err();
    let read = async || tokio::join!(class.read(&second, model(2, 0)), class.read(&third, model(2, 0)));
    assert_eq!(read().await, (lines(0, 3, false), lines(0, 3, false)));
    assert_eq!(class.upstream_calls(), 1);
    for agent in [&second, &third] {
        assert_eq!(agent.retry(true).await, Some(502));
    }
    assert_eq!(read().await, (lines(1, 2, true), lines(1, 2, true)));
    class.end_handlers(command).await;
    class.assert_replays(command, &lines(0, 3, false)).await;
}

#[tokio::test(start_paused = true)]
async fn the_streams_of_lost_callers_are_challenged_together_although_their_commands_run_in_turn() {
    let class = Class::new();
    let lost = class.agent();
    let commands = join_all((0..64).map(|_| class.command())).await;
    let deliveries: Vec<_> = commands.iter().map(|command| begin(&lost, *command)).collect();
    let reading = join_all(deliveries.iter().map(|delivery| class.read(delivery, model(10, 1000))));
    timeout(Duration::from_millis(1500), reading).await.unwrap_err();

    let restarted = class.agent();
    let started = Instant::now();
    for command in commands {
        let received = class.read(&begin(&restarted, command), Model::default()).await;
        assert!(received.lines.len() == 1 && !received.is_complete, "{received:?}");
    }
    assert_eq!((started.elapsed().as_secs(), class.upstream_calls()), (6, 64));
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_breaks_after_the_application_has_left_it_is_repeated_in_no_replay() {
    let class = Class::new();
    let command = class.command().await;
    let tool = async |delivery: &RecordedDelivery, status| {
        let upstream = async |_| RecordedResponse::whole(status, Vec::new(), Bytes::new());
        let request = RequestHash::of("llm", "POST", "/tool", b"");
        Box::pin(delivery.calls.call(&delivery.command, request, None, upstream)).await.unwrap().status
    };
    let live = begin(&class.agent(), command);
    let attempts = async {
        assert_eq!((tool(&live, 500).await, live.retry(true).await), (500, Some(500)));
        assert_eq!(tool(&live, 200).await, 200);
    };
    let (received, ()) =
        tokio::join!(biased; class.read(&live, Model { breaks: true, ..model(2, 5000) }), attempts);

    // The command is not closed yet, so this agent could still make a call.
    let replay = begin(&class.agent(), command);
    for status in [500, 200] {
        assert_eq!(class.read(&replay, Model::default()).await, received);
        assert_eq!(tool(&replay, 0).await, status);
        replay.retry(status == 500).await;
    }
    assert_eq!(class.upstream_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_call_is_taken_over_before_its_first_piece() {
    let class = Class::new();
    let command = class.command().await;
    let [lost, other] = [(); 2].map(|()| begin(&class.agent(), command));
    timeout(Duration::from_secs(2), class.read(&lost, model(1, 5000))).await.unwrap_err();
    assert_eq!(class.read(&other, model(2, 0)).await, lines(1, 2, true));
}

#[tokio::test(start_paused = true)]
async fn neither_long_pauses_nor_an_outage_of_the_log_break_a_stream() {
    let class = Class::new();
    let command = class.command().await;
    let [first, second] = [(); 2].map(|()| begin(&class.agent(), command));
    class.log.duplicate_appends();
    let outage = async {
        sleep(Duration::from_secs(25)).await;
        assert_eq!(second.last_wait(), Some(Instant::now()));
        assert!(second.calls.renewals.last(command).unwrap().elapsed() < Duration::from_secs(2));
        class.log.set_unavailable(true);
        sleep(Duration::from_secs(40)).await;
        class.log.set_unavailable(false);
    };
    let slow = model(5, 20_000);
    let (first, second, ()) = tokio::join!(class.read(&first, slow), class.read(&second, slow), outage);
    assert_eq!((first, second), (lines(0, 5, true), lines(0, 5, true)));
}

#[tokio::test(start_paused = true)]
async fn an_upstream_that_breaks_off_leaves_whole_lines_or_else_an_ordinary_failure() {
    let class = Class::new();
    let delivery = begin(&class.agent(), class.command().await);
    assert_eq!(class.read(&delivery, Model { breaks: true, ..model(2, 10) }).await, lines(0, 2, false));
    assert_eq!(delivery.retry(true).await, Some(502));
    let response = class.call(&delivery, Model { breaks: true, ..model(0, 10) }, None).await.unwrap();
    assert_eq!((response.status, response.stream), (504, None));
}

#[tokio::test(start_paused = true)]
async fn a_line_that_needs_several_entries_arrives_whole() {
    let class = Class::new();
    let delivery = begin(&class.agent(), class.command().await);
    let padding = 500_000;
    let received = class.read(&delivery, Model { padding, ..model(2, 0) }).await;
    assert!(received.is_complete && received.lines == [line(0, 0, padding), line(0, 1, padding)]);
}

#[tokio::test(start_paused = true)]
async fn a_response_that_begins_after_its_handler_is_reported_and_from_generator_8_withheld() {
    for (records_all, has_feed) in [(true, true), (true, false), (false, true), (false, false)] {
        let class = Class::new();
        let command = class.command().await;
        let place = Place { incarnation: &Incarnation("i".into()), position: command, log_time: 0 };
        let upstreams = &["llm".to_owned()];
        let span = CallSpan::Handler;
        let recording =
            Recording { upstreams, streamed: upstreams, span, records_all, ..Recording::default() };
        // The second delivery is a replay.
        for _ in 0..2 {
            let delivery = class.agent().begin(place, recording).unwrap();
            delivery.extend(Arc::new(AtomicBool::new(true)));
            if has_feed {
                let expected = if records_all { Received::default() } else { lines(0, 3, true) };
                assert_eq!(class.read(&delivery, model(3, 10)).await, expected);
            } else {
                let error = class.call(&delivery, model(3, 10), None).await.err();
                assert_eq!(error, records_all.then_some(Error::Ended));
            }
            delivery.end_attempt(true);
            assert_eq!(delivery.calls.late_call().unwrap().reason, "LateCall");
        }
        assert_eq!(class.upstream_calls(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_outlasts_its_handler_goes_on_for_the_others_until_the_log_closes_it() {
    let class = Class::new();
    let command = class.command().await;
    let [caller, other] = [(); 2].map(|()| begin(&class.agent(), command));
    let (feed, reader) = StreamFeed::new(&BufferPool::default());
    let application = async {
        assert!(caller.command.has_unanswered_call());
        let (_, mut units) = reader.begin().await.unwrap();
        units.next().await.unwrap();
        drop(units);
        caller.end_attempt(true);
        assert_eq!(caller.calls.late_call(), None);
        caller.command.ended.cancel();
        let closing = async {
            sleep(Duration::from_millis(500)).await;
            // This application reads on after its handler.
            other.command.ended.cancel();
            sleep(Duration::from_secs(2)).await;
            assert!(caller.calls.has_streams());
            class.end_handlers(command).await;
        };
        tokio::join!(class.read(&other, Model::default()), closing).0
    };
    let (result, received) =
        tokio::join!(biased; class.call(&caller, model(100, 1000), Some(feed)), application);
    assert_eq!((result, &received), (Err(Error::Ended), &lines(0, 3, false)));
    assert!(!caller.calls.has_streams());
    class.assert_replays(command, &received).await;

    let replay = begin(&class.agent(), command);
    class.read(&replay, Model::default()).await;
    assert_eq!(replay.end_attempt(true).failure, None);
    assert_eq!(class.call(&replay, Model::default(), None).await, Err(Error::NotRecorded));
}

async fn transcribe(class: &Class, command: Position) -> Turn {
    let mut transcript = Transcript::new("a".into(), command, CallSpan::Handler, BufferPool::default());
    let mut reader = class.log.read(command.next()).await.unwrap();
    for stored in reader.next(Duration::ZERO).await.unwrap().entries {
        transcript.observe(&stored.entry);
    }
    transcript.finish()
}

#[tokio::test(start_paused = true)]
async fn a_transcript_shows_a_running_stream_a_retry_and_a_cancellation() {
    let class = Class::new();
    let command = class.command().await;
    let [lost, other] = [(); 2].map(|()| begin(&class.agent(), command));
    timeout(Duration::from_millis(1500), class.read(&lost, model(10, 1000))).await.unwrap_err();
    let running = transcribe(&class, command).await.calls.remove(0);
    let so_far = RecordedResponse::decode(&running.response.unwrap(), &BufferPool::default()).unwrap();
    assert_eq!((&so_far.body[..], running.finished), (&b"0 0\n"[..], None));

    class.read(&other, model(2, 0)).await;
    assert_eq!(other.retry(true).await, Some(502));
    class.read(&other, model(2, 0)).await;
    let turn = transcribe(&class, command).await;
    assert_eq!((turn.calls.len(), turn.retried_at.len(), turn.canceled_at), (2, 1, None));

    let note =
        Note { agent: "administrator".into(), class: "a".into(), content: Content::Cancel(vec![command]) };
    class.log.append(&note.entry()).await.unwrap();
    assert!(transcribe(&class, command).await.canceled_at >= Some(turn.retried_at[0]));
}

#[tokio::test(start_paused = true)]
async fn a_transcript_shows_a_stream_as_one_call() {
    let class = Class::new();
    let command = class.command().await;
    class.read(&begin(&class.agent(), command), model(3, 100)).await;
    let calls = transcribe(&class, command).await.calls;
    let [call] = &calls[..] else { panic!("{calls:?}") };
    let response = RecordedResponse::decode(call.response.as_ref().unwrap(), &BufferPool::default()).unwrap();
    assert_eq!((&response.body[..], response.end()), (&b"0 0\n0 1\n0 2\n"[..], StreamEnd::Complete));
}

/// Lets `agents` make one call of a new command, whose request `taker` has taken. Returns the index of the agent that
/// made it, the number of entries after the command, and the milliseconds until it did.
async fn elect(class: &Class, agents: &[Arc<Calls>], taker: Option<usize>) -> (usize, u64, u128) {
    let command = class.command().await;
    if let Some(agent) = taker.and_then(|taker| agents.get(taker)) {
        agent.own_commands().record(command);
    }
    let started = Instant::now();
    let calls = agents.iter().enumerate().map(async |(index, agent)| {
        let delivery = begin_with(agent, command, None, taker.is_some());
        let upstream = async |_key: String| RecordedResponse::whole(200, vec![], vec![index as u8].into());
        let request = RequestHash::of("llm", "POST", "/", b"");
        agent.call(&delivery.command, request, None, upstream).await.unwrap().body[0]
    });
    let winner = join_all(calls).await[0];
    (winner.into(), class.entries().await - command.next().0, started.elapsed().as_millis())
}

#[tokio::test(start_paused = true)]
async fn the_agent_that_took_the_request_or_else_the_last_winner_claims_alone_and_at_once() {
    let class = Class::new();
    let agents: Vec<_> = (0..30).map(|_| class.agent()).collect();
    for (taker, winner) in [(Some(7), 7), (Some(29), 29), (None, 29), (Some(3), 3), (None, 3)] {
        assert_eq!(elect(&class, &agents, taker).await, (winner, 2, 0), "taken by {taker:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_is_gone_delays_one_call() {
    let class = Class::new();
    let agents: Vec<_> = (0..5).map(|_| class.agent()).collect();
    elect(&class, &agents, Some(4)).await;
    let (winner, _, delay) = elect(&class, &agents[..4], None).await;
    assert!((300..=800).contains(&delay), "{delay} ms");
    assert_eq!(elect(&class, &agents[..4], None).await, (winner, 2, 0));
    assert_eq!(elect(&class, &agents[..4], Some(4)).await, (winner, 2, 150));
}

#[tokio::test(start_paused = true)]
async fn a_stopping_agent_makes_a_call_only_if_no_other_does() {
    let class = Class::new();
    let agents = [class.agent(), class.agent()];
    elect(&class, &agents, Some(0)).await;
    agents[0].stop_claiming();
    assert_eq!(elect(&class, &agents, Some(0)).await.0, 1);
    assert_eq!(elect(&class, &agents[..1], Some(0)).await, (0, 2, 2000));
}
