//! Tests of several agents' calls on one in-memory log, on paused time.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use decree_wire::command::Command;
use decree_wire::position::Incarnation;
use tokio::time::sleep;

use super::*;
use crate::log::NewEntry;
use crate::log::memory::MemoryLog;
use crate::protocol::calls::records::Responses;
use crate::protocol::calls::span::CallSpan;
use crate::protocol::note::{Content, EndedHandlers, HistoryRecord, Note};
use crate::replica::ports::calls::{CallRecords, DeliveryCalls, RecordedCalls, RunningHandler};

mod differences;
mod streams;

/// A log with one command, and an upstream whose responses are all different.
struct Fixture {
    log: MemoryLog,
    position: Position,
    keys: Mutex<Vec<String>>,
    status: AtomicUsize,
}

impl Fixture {
    async fn new() -> Self {
        // Log time then follows the paused clock.
        crate::util::ambient::simulate(1);
        let log = MemoryLog::new();
        let position = log.append(&NewEntry::Command(Command::default())).await.unwrap();
        Self { log, position, keys: Mutex::default(), status: 200.into() }
    }

    /// A new agent with the command in delivery.
    fn agent(&self, stored: Option<&Responses>) -> RecordedDelivery {
        let calls = Calls::new(Arc::new(self.log.clone()), "a-0".into(), "a".into(), BufferPool::default());
        let place = Place { incarnation: &Incarnation("i".into()), position: self.position, log_time: 0 };
        calls.begin(place, Recording { upstreams: &["llm".into()], stored, ..Recording::default() }).unwrap()
    }

    async fn call(&self, agent: &RecordedDelivery, body: &str, seconds: u64) -> Result<Bytes, Error> {
        let upstream = async |key| {
            self.keys.lock().push(key);
            let body = format!("{body} {}", self.calls()).into();
            sleep(Duration::from_secs(seconds)).await;
            RecordedResponse::whole(self.status.load(Ordering::Relaxed) as u16, vec![], body)
        };
        let request = RequestHash::of("llm", "POST", "/", body.as_bytes());
        agent.calls.call(&agent.command, request, None, upstream).await.map(|response| response.body)
    }

    fn calls(&self) -> usize {
        self.keys.lock().len()
    }

    async fn record_outcome(&self) {
        let statuses = vec![(self.position, 200)];
        let last = self.position;
        let content = Content::History(HistoryRecord { statuses, last, ..HistoryRecord::default() });
        self.log.append(&Note { agent: "a-0".into(), class: "a".into(), content }.entry()).await.unwrap();
    }
}

impl RecordedDelivery {
    /// Ends an attempt, and prepares the next. Returns the status of a call that has failed.
    async fn retry(&self, has_responded: bool) -> Option<u16> {
        let failure = self.end_attempt(has_responded).failure;
        self.prepare_attempt().await;
        failure.map(|failure| failure.status)
    }

    async fn attempt<T>(&self, attempt: impl Future<Output = T>) -> T {
        self.open();
        let result = attempt.await;
        self.close();
        result
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_call_is_made_once_and_a_replay_appends_nothing() {
    let fixture = Fixture::new().await;
    let agents = [(); 3].map(|()| fixture.agent(None));
    let responses = futures::future::join_all(agents.iter().map(|agent| fixture.call(agent, "q", 120))).await;
    assert_eq!(responses, vec![Ok("q 1".into()); 3]);
    let head = fixture.log.head().await;
    assert_eq!(fixture.call(&fixture.agent(None), "q", 0).await, Ok("q 1".into()));
    assert_eq!((fixture.calls(), fixture.log.head().await), (1, head));
}

#[tokio::test(start_paused = true)]
async fn one_agent_repeats_the_call_of_a_caller_that_is_gone_with_the_same_key() {
    let fixture = Fixture::new().await;
    let [gone, second, third] = [(); 3].map(|()| fixture.agent(None));
    timeout(Duration::from_secs(5), fixture.call(&gone, "q", 60)).await.unwrap_err();
    let responses = tokio::join!(fixture.call(&second, "q", 60), fixture.call(&third, "q", 60));
    assert_eq!(responses, (Ok("q 2".into()), Ok("q 2".into())));
    assert!(matches!(&fixture.keys.lock()[..], [first, second] if first == second));
}

#[tokio::test(start_paused = true)]
async fn an_outage_of_the_log_causes_no_takeover() {
    let fixture = Fixture::new().await;
    let [first, second] = [(); 2].map(|()| fixture.agent(None));
    let outage = async {
        sleep(Duration::from_secs(2)).await;
        fixture.log.set_unavailable(true);
        sleep(Duration::from_secs(40)).await;
        assert_eq!(
            second.attempt(async { second.calls.trouble(false) }).await.unwrap().reason,
            "WaitingForCall"
        );
        fixture.log.set_unavailable(false);
    };
    let (a, b, ()) = tokio::join!(fixture.call(&first, "q", 60), fixture.call(&second, "q", 60), outage);
    assert_eq!((a, b, fixture.calls()), (Ok("q 1".into()), Ok("q 1".into()), 1));
}

#[tokio::test(start_paused = true)]
async fn parallel_calls_are_matched_by_their_content_and_occurrence() {
    let fixture = Fixture::new().await;
    let first = fixture.agent(None);
    let second = fixture.agent(None);
    let (a, b, again) = tokio::join!(
        fixture.call(&first, "a", 2),
        fixture.call(&first, "b", 1),
        fixture.call(&first, "a", 0)
    );
    assert_ne!(a, again);
    assert_eq!(fixture.call(&second, "b", 0).await, b);
    assert_eq!([fixture.call(&second, "a", 0).await, fixture.call(&second, "a", 0).await], [a, again]);
    assert_eq!(fixture.keys.lock().iter().collect::<std::collections::HashSet<_>>().len(), 3);
    assert_eq!(fixture.calls(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_call_is_finished_for_the_others_after_its_delivery_has_ended() {
    let fixture = Fixture::new().await;
    let caller = fixture.agent(None);
    let other = fixture.agent(None);
    let ending = async {
        sleep(Duration::from_secs(1)).await;
        caller.command.ended.cancel();
        fixture.call(&other, "q", 0).await
    };
    assert_eq!(tokio::join!(fixture.call(&caller, "q", 30), ending), (Err(Error::Ended), Ok("q 1".into())));
}

#[tokio::test(start_paused = true)]
async fn a_call_without_a_record_is_not_made_once_the_outcome_is_in_the_log() {
    let fixture = Fixture::new().await;
    fixture.call(&fixture.agent(None), "q", 0).await.unwrap();
    fixture.record_outcome().await;
    let stored = Lookahead::new(Arc::new(fixture.log.clone()), "a".into(), BufferPool::default())
        .responses(fixture.position, CallSpan::Response)
        .await;
    for replay in [fixture.agent(None), fixture.agent(Some(&stored.unwrap()))] {
        assert_eq!(fixture.call(&replay, "q", 0).await, Ok("q 1".into()));
        assert_eq!(replay.command.take_missing(), None);
        assert_eq!(fixture.call(&replay, "other", 0).await, Err(Error::NotRecorded));
        let missing =
            "the call to upstream llm has changed since it was recorded, or is new, so it got status 502";
        assert_eq!(replay.command.take_missing(), Some((missing.into(), Error::NotRecorded)));
    }
    assert_eq!(fixture.calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_retried_command_repeats_only_the_calls_that_failed() {
    let fixture = Fixture::new().await;
    for agent in [fixture.agent(None), fixture.agent(None)] {
        let attempt = async |status| {
            fixture.status.store(200, Ordering::Relaxed);
            let first = fixture.call(&agent, "a", 0).await.unwrap();
            fixture.status.store(status, Ordering::Relaxed);
            [first, fixture.call(&agent, "b", 0).await.unwrap()]
        };
        assert_eq!(attempt(503).await, ["a 1", "b 2"]);
        agent.retry(false).await;
        assert_eq!(attempt(503).await, ["a 1", "b 2"], "after a delivery in doubt");
        agent.retry(true).await;
        assert_eq!(attempt(200).await, ["a 1", "b 3"]);
        agent.retry(true).await;
        assert_eq!(attempt(200).await, ["a 1", "b 3"]);
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_decision_in_the_log_a_replay_repeats_the_calls_that_the_original_repeated() {
    let fixture = Fixture::new().await;
    fixture.status.store(503, Ordering::Relaxed);
    // Up to 0.7.0, an agent repeated the failures that it had seen, and told no other.
    let original = fixture.agent(None);
    for body in ["left", "tool", "tool"] {
        fixture.call(&original, body, 0).await.unwrap();
    }
    fixture.record_outcome().await;
    let stored = original.calls.lookahead.responses(fixture.position, CallSpan::Response).await.unwrap();
    let head = fixture.log.head().await;
    for replay in [fixture.agent(None), fixture.agent(Some(&stored))] {
        let attempt = async || {
            let responses = [fixture.call(&replay, "left", 0).await, fixture.call(&replay, "tool", 0).await];
            (responses.map(Result::unwrap), replay.retry(true).await)
        };
        assert_eq!(attempt().await, (["left 1", "tool 2"].map(Bytes::from), Some(503)));
        assert_eq!(attempt().await, (["left 1", "tool 3"].map(Bytes::from), Some(503)));
        assert_eq!(attempt().await.1, None, "a further rejection must count");
    }
    assert_eq!(fixture.log.head().await, head);
}

#[tokio::test(start_paused = true)]
async fn only_a_commands_calls_to_a_recorded_upstream_are_recorded() {
    let fixture = Fixture::new().await;
    let agent = fixture.agent(None);
    let is_recorded =
        |upstream, mark: Option<&str>| agent.calls.command(upstream, mark.map(str::as_bytes)).is_some();
    let during = async {
        assert!(is_recorded("llm", None) && is_recorded("llm", Some(&fixture.position.0.to_string())));
        assert!(
            !is_recorded("llm", Some("none"))
                && !is_recorded("llm", Some("77"))
                && !is_recorded("other", None)
        );
    };
    agent.attempt(during).await;
    assert!(!is_recorded("llm", None));
}

#[tokio::test(start_paused = true)]
async fn a_call_whose_record_was_trimmed_is_not_made_again() {
    let fixture = Fixture::new().await;
    fixture.call(&fixture.agent(None), "q", 0).await.unwrap();
    fixture.log.trim(fixture.log.head().await.unwrap()).await.unwrap();
    assert_eq!((fixture.call(&fixture.agent(None), "q", 0).await, fixture.calls()), (Err(Error::Trimmed), 1));
}

#[tokio::test(start_paused = true)]
async fn the_number_of_calls_in_an_attempt_is_limited() {
    let fixture = Fixture::new().await;
    let agent = fixture.agent(Some(&Responses::new()));
    for _ in 0..command::MAX_CALLS {
        assert_eq!(fixture.call(&agent, "q", 0).await, Err(Error::NotRecorded));
    }
    assert_eq!(fixture.call(&agent, "q", 0).await, Err(Error::TooMany));
}

#[tokio::test(start_paused = true)]
async fn a_failed_call_is_retried_without_backoff_only_once_the_log_has_the_retry() {
    let fixture = Fixture::new().await;
    fixture.status.store(503, Ordering::Relaxed);
    for is_replay in [false, true] {
        let agent = fixture.agent(None);
        fixture.call(&agent, "q", 0).await.unwrap();
        let failure = agent.end_attempt(true).failure.unwrap();
        assert_eq!((failure.upstream.as_str(), failure.status), ("llm", 503));
        assert_eq!(timeout(Duration::from_secs(30), agent.retried(&failure)).await.is_ok(), is_replay);
        agent.prepare_attempt().await;
        assert_eq!(fixture.call(&agent, "q", 0).await, Ok("q 2".into()));
    }
}

#[tokio::test(start_paused = true)]
async fn finished_calls_explain_a_slow_response_and_a_pending_one_does_not() {
    let fixture = Fixture::new().await;
    let agent = fixture.agent(None);
    let unexplained = || agent.end_attempt(true).unexplained(Duration::from_millis(30_500)).as_secs();
    fixture.call(&agent, "slow", 20).await.unwrap();
    assert_eq!(unexplained(), 10);

    fixture.status.store(504, Ordering::Relaxed);
    fixture.call(&agent, "failing", 20).await.unwrap();
    assert_eq!(unexplained(), 0);
    agent.prepare_attempt().await;

    fixture.call(&agent, "failing", 20).await.unwrap();
    let mut repeated = pin!(fixture.call(&agent, "failing", 20));
    timeout(Duration::from_secs(10), &mut repeated).await.unwrap_err();
    assert_eq!(unexplained(), 30);
}

#[tokio::test(start_paused = true)]
async fn an_abort_is_confirmed_by_a_second_one_but_never_by_a_crash() {
    let fixture = Fixture::new().await;
    let confirm = async |status, has_survived| {
        fixture.agent(None).calls.confirm_abort(fixture.position, status, || has_survived).await
    };
    assert_eq!(tokio::join!(confirm(200, true), confirm(200, false)), (false, false));
    assert!(confirm(200, true).await, "after a rebuild");
    let head = fixture.log.head().await;
    assert_eq!(
        [confirm(200, true).await, confirm(500, true).await, confirm(200, false).await],
        [true, false, false]
    );
    assert_eq!(fixture.log.head().await, head, "a replay appends nothing");
}

/// A new agent with these commands in delivery, each with its own key.
fn keyed_agent(fixture: &Fixture, positions: &[Position]) -> Vec<RecordedDelivery> {
    let calls = Calls::new(Arc::new(fixture.log.clone()), "a-0".into(), "a".into(), BufferPool::default());
    positions.iter().map(|position| begin_keyed(&calls, *position)).collect()
}

fn begin_keyed(calls: &Arc<Calls>, position: Position) -> RecordedDelivery {
    let place = Place { incarnation: &Incarnation("i".into()), position, log_time: 0 };
    let upstreams = ["llm".to_owned()];
    let recording =
        Recording { upstreams: &upstreams, requires_mark: true, has_key: true, ..Recording::default() };
    calls.begin(place, recording).unwrap()
}

async fn append_commands(fixture: &Fixture, count: usize) -> Vec<Position> {
    let command = NewEntry::Command(Command::default());
    futures::future::try_join_all((0..count).map(|_| fixture.log.append(&command))).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn overlapping_commands_call_once_each_and_replay_in_any_order() {
    let fixture = Fixture::new().await;
    let positions = append_commands(&fixture, 16).await;
    let agents = [(); 3].map(|()| keyed_agent(&fixture, &positions));
    // The last command finishes first.
    let calls = agents.iter().flatten().map(|calls| fixture.call(calls, "q", 20 - calls.command.position.0));
    let responses = futures::future::try_join_all(calls).await.unwrap();
    assert!(responses.chunks(16).all(|chunk| chunk == &responses[..16]), "{responses:?}");
    let head = fixture.log.head().await;

    let replay = Arc::clone(&fixture.agent(None).calls);
    for index in (0..16).rev().chain(0..16) {
        let delivery = begin_keyed(&replay, positions[index]);
        assert_eq!(fixture.call(&delivery, "q", 0).await.unwrap(), responses[index]);
    }
    assert_eq!((fixture.calls(), fixture.log.head().await), (16, head));
}

#[tokio::test(start_paused = true)]
async fn overlapping_commands_need_marks_and_have_their_own_waits() {
    let fixture = Fixture::new().await;
    let agent = keyed_agent(&fixture, &append_commands(&fixture, 2).await);
    let calls = &agent[0].calls;
    let owner =
        |mark: Option<&str>| calls.command("llm", mark.map(str::as_bytes)).map(|calls| calls.position.0);
    let both = async {
        assert_eq!([None, Some("none"), Some("1"), Some("2")].map(owner), [None, None, Some(1), Some(2)]);
        fixture.call(&agent[1], "q", 1).await.unwrap();
        assert_eq!([1, 2].map(|at| calls.last_wait(Some(Position(at))).is_some()), [false, true]);
    };
    let first = async {
        agent[1].attempt(Box::pin(both)).await;
        assert_eq!([None, Some("1"), Some("2")].map(owner), [None, Some(1), None]);
        assert!(calls.requires_mark("llm") && !calls.requires_mark("other"));
    };
    agent[0].attempt(Box::pin(first)).await;
}

#[tokio::test(start_paused = true)]
async fn the_report_of_a_slow_call_says_whether_other_keys_wait_and_clears() {
    let fixture = Fixture::new().await;
    let agent = keyed_agent(&fixture, &[fixture.position]).remove(0);
    agent.open();
    let mut call = pin!(fixture.call(&agent, "q", 20));
    timeout(Duration::from_secs(10), &mut call).await.unwrap_err();
    assert!(agent.calls.trouble(false).unwrap().message.contains("with its key wait"));
    assert!(agent.calls.trouble(true).unwrap().message.contains("with other keys"));
    call.await.unwrap();
    assert_eq!(agent.calls.trouble(true), None);
}

#[tokio::test(start_paused = true)]
async fn a_trim_fails_only_the_calls_of_the_commands_before_it() {
    let fixture = Fixture::new().await;
    let positions = append_commands(&fixture, 3).await;
    let agent = keyed_agent(&fixture, &positions);
    fixture.log.trim(positions[2]).await.unwrap();
    assert_eq!(fixture.call(&agent[2], "q", 1).await, Ok("q 1".into()));
    assert_eq!(fixture.call(&agent[0], "q", 1).await, Err(Error::Trimmed));
}

#[tokio::test(start_paused = true)]
async fn every_agent_follows_the_renewals_of_a_call_but_not_those_of_a_retry_in_an_outage() {
    let fixture = Fixture::new().await;
    fixture.status.store(503, Ordering::Relaxed);
    let agents = [(); 2].map(|()| fixture.agent(None));
    for expected_age in [0..=1, 20..=21] {
        let (first, second) = tokio::join!(
            Box::pin(fixture.call(&agents[0], "q", 20)),
            Box::pin(fixture.call(&agents[1], "q", 20))
        );
        assert_eq!(first.unwrap(), second.unwrap());
        for agent in &agents {
            let age = agent.calls.renewals.last(fixture.position).unwrap().elapsed().as_secs();
            assert!(expected_age.contains(&age), "{age} s");
            agent.retry(true).await;
        }
    }
}

impl RunningHandler for AtomicBool {
    fn has_ended(&self) -> bool {
        self.load(Ordering::Relaxed)
    }
}

fn begin_handler(calls: &Arc<Calls>, position: Position) -> RecordedDelivery {
    let place = Place { incarnation: &Incarnation("i".into()), position, log_time: 0 };
    calls
        .begin(
            place,
            Recording { upstreams: &["llm".into()], span: CallSpan::Handler, ..Recording::default() },
        )
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_handler_calls_once_after_its_status_is_recorded_and_never_after_its_end() {
    let fixture = Fixture::new().await;
    let agent = || begin_handler(&fixture.agent(None).calls, fixture.position);
    fixture.record_outcome().await;
    assert_eq!(fixture.call(&agent(), "q", 15).await, Ok("q 1".into()));
    let content = Content::HandlersEnded(EndedHandlers::up_to(fixture.position));
    fixture.log.append(&Note { agent: "a-0".into(), class: "a".into(), content }.entry()).await.unwrap();

    let replay = agent();
    assert_eq!(fixture.call(&replay, "q", 0).await, Ok("q 1".into()));
    assert_eq!((fixture.call(&replay, "other", 0).await, fixture.calls()), (Err(Error::NotRecorded), 1));
}

#[tokio::test(start_paused = true)]
async fn a_watch_outlives_its_delivery_and_sees_renewals_missed_calls_and_the_end() {
    let fixture = Fixture::new().await;
    let [failed, healthy] = [(); 2].map(|()| begin_handler(&fixture.agent(None).calls, fixture.position));
    for agent in [&failed, &healthy] {
        fixture.call(agent, "q", 0).await.unwrap();
    }
    failed.end_attempt(true);
    let watch = failed.watch().unwrap();
    drop(failed);
    let read = async || {
        timeout(Duration::from_secs(5), watch.read_until_closed()).await.unwrap_err();
        watch.activity()
    };
    let quiet = read().await;
    assert!(!quiet.has_missed_call && !quiet.is_closed);
    assert_eq!(read().await, quiet);

    let during_call = async { [read().await, read().await] };
    let (response, [claimed, renewed]) = tokio::join!(fixture.call(&healthy, "q", 60), during_call);
    assert_eq!(response, Ok("q 2".into()));
    assert!(quiet.last_note < claimed.last_note && claimed.last_note < renewed.last_note);
    assert!(claimed.has_missed_call);

    let content = Content::HandlersEnded(EndedHandlers::up_to(fixture.position));
    fixture.log.append(&Note { agent: "a-1".into(), class: "a".into(), content }.entry()).await.unwrap();
    watch.read_until_closed().await;
    assert!(watch.activity().is_closed);
}

#[tokio::test(start_paused = true)]
async fn an_unmarked_call_belongs_to_a_held_command_as_soon_as_the_earlier_handler_ends() {
    let fixture = Fixture::new().await;
    let calls = Arc::clone(&fixture.agent(None).calls);
    let [earlier, held] = [1, 2].map(|position| begin_handler(&calls, Position(position)));
    let has_ended = Arc::new(AtomicBool::new(false));
    earlier.open();
    earlier.extend(has_ended.clone());
    held.open();
    let owner =
        |mark: Option<&str>| calls.command("llm", mark.map(str::as_bytes)).map(|calls| calls.position.0);
    assert_eq!([None, Some("1")].map(owner), [Some(1), Some(1)]);
    has_ended.store(true, Ordering::Relaxed);
    assert_eq!([None, Some("1")].map(owner), [Some(2), None]);
}
