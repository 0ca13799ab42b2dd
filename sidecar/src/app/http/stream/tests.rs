//! Tests of stopping streams, on paused time.

use futures::{StreamExt, stream};
use tokio::sync::watch;

use super::*;

/// The first proposal wins.
#[derive(Debug, Default)]
struct Arbiter(watch::Sender<Option<Option<StreamStop>>>, Option<CallEnd>);

/// When a recorded call ends.
type CallEnd = Instant;

#[async_trait]
impl StreamArbiter for Arbiter {
    fn limits(&self) -> StreamLimits {
        StreamLimits::default()
    }

    fn last_wait(&self, _: Option<Position>) -> Option<Instant> {
        self.1.map(|end| end.min(Instant::now()))
    }

    async fn break_recorded_streams(&self, _: Position) -> Infallible {
        pending().await
    }

    async fn decision(&self, _: Position) -> Option<StreamStop> {
        self.0.subscribe().wait_for(Option::is_some).await.unwrap().flatten()
    }

    async fn propose(&self, _: Position, stop: StreamStop) {
        self.0.send_modify(|decision| _ = decision.get_or_insert(Some(stop)));
    }

    fn ended(&self, _: Position, _: StreamStop, _: u64) {}
}

fn event_stream() -> HeaderMap {
    HeaderMap::from_iter([(CONTENT_TYPE, "Text/Event-Stream; charset=utf-8".parse().unwrap())])
}

/// Reads chunks that arrive ten seconds apart. Returns the result and the seconds that it took.
async fn read_chunks(
    arbiter: &Arbiter,
    chunks: impl Iterator<Item = &'static str> + Send + 'static,
) -> (Result<Option<u64>, Error>, u64) {
    let chunks = stream::iter(chunks).then(|chunk| async move {
        sleep(Duration::from_secs(10)).await;
        Ok::<_, std::io::Error>(chunk)
    });
    let body = axum::body::Body::from_stream(chunks);
    let started = Instant::now();
    let result = read(&event_stream(), body, |_| {}, arbiter, Some(Position(1))).await;
    (result, started.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn comments_do_not_keep_a_stream_open_and_a_replay_does_not_wait_again() {
    let arbiter = Arbiter::default();
    let subscription = || ["data: 1\n\n", "data: 2\n\n"].into_iter().chain(std::iter::repeat(": ping\n\n"));
    assert_eq!(read_chunks(&arbiter, subscription()).await, (Ok(Some(2)), 140));
    assert_eq!(read_chunks(&arbiter, subscription()).await, (Ok(Some(2)), 21));
}

#[tokio::test(start_paused = true)]
async fn a_stream_is_not_idle_while_its_command_waits_for_a_recorded_call() {
    let arbiter = Arbiter(watch::Sender::default(), Some(Instant::now() + Duration::from_secs(300)));
    assert_eq!(read_chunks(&arbiter, std::iter::repeat(": ping\n\n")).await, (Ok(Some(0)), 420));
}

#[tokio::test(start_paused = true)]
async fn the_total_limit_stops_a_handler_only_once_it_has_made_no_call_for_the_idle_limit() {
    let calls_until =
        |seconds| Arbiter(watch::Sender::default(), Some(Instant::now() + Duration::from_secs(seconds)));
    let ticks = || std::iter::repeat("data: 1\n\n");
    assert_eq!(read_chunks(&calls_until(905), ticks().take(100)).await, (Ok(None), 1000));
    assert_eq!(read_chunks(&calls_until(905), ticks()).await, (Ok(Some(103)), 1030));
}

#[tokio::test(start_paused = true)]
async fn a_busy_stream_stops_at_the_total_limit_and_after_the_same_event_in_a_replay() {
    let arbiter = Arbiter::default();
    let ticker = || std::iter::repeat("data: 1\n\ndata: 2\n\n");
    let (live, seconds) = read_chunks(&arbiter, ticker()).await;
    assert_eq!(
        (&live, seconds),
        (&Ok(Some(119)), 600),
        "one event after those that it had read at the limit"
    );
    assert_eq!(read_chunks(&arbiter, ticker()).await.0, live);
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_another_replica_read_to_its_end_is_never_cut_off() {
    let arbiter = Arbiter(watch::Sender::new(Some(None)), None);
    assert_eq!(read_chunks(&arbiter, std::iter::repeat_n(": ping\n\n", 30)).await, (Ok(None), 300));
    assert!(read_chunks(&arbiter, std::iter::repeat(": ping\n\n")).await.0.is_err());
}

#[test]
fn events_are_counted_with_any_line_ending_and_chunk_size() {
    let text = b": c\r\n\r\nevent: a\r\ndata: 1\r\n\r\n\n\ndata: 2\r\rdata: 3\n: c\n\ndata: unfinished\n";
    for size in 1..text.len() {
        for (headers, expected) in [(event_stream(), 3), (HeaderMap::new(), 7)] {
            let mut counter = EventCounter::new(&headers);
            for chunk in text.chunks(size) {
                counter.feed(chunk, None);
            }
            assert_eq!(counter.events, expected, "chunks of {size}");
        }
    }
}
