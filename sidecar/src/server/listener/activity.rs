//! Tracks the activity of a connection, to distinguish idle and slow clients from active ones.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::util::observed_stream::Observer;

/// Client timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Timeout for a request head, measured from its first byte.
    pub head: Duration,
    /// Timeout between requests. It exceeds the idle timeout of client pools and load balancers (up to
    /// 600 s), so that the client closes first. A server that closes just as a request is sent causes a spurious failure.
    pub idle: Duration,
    /// Timeout without progress while reading a request body or writing a response.
    pub pause: Duration,
}

impl Timeouts {
    /// The timeouts that all listeners use.
    pub const DEFAULT: Self = Self {
        head: Duration::from_secs(10),
        idle: Duration::from_secs(650),
        pause: Duration::from_secs(30),
    };
}

/// A response extension that replaces [`Timeouts::pause`] while that response is written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WritePause(pub(crate) Duration);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing has been received since the last response.
    Idle,
    /// Part of a request head has been received.
    Head,
    /// A request is being handled.
    Busy,
}

#[derive(Debug)]
struct State {
    phase: Phase,
    since: Instant,
    /// When writes to the client started to block.
    stalled: Option<Instant>,
    /// Waits for the end of that stall.
    flush_waker: Option<Waker>,
    /// From the last response.
    write_pause: Option<WritePause>,
    /// The number of requests that the connection has received.
    requests: u64,
    /// The requests in flight on an HTTP/2 connection, each with the time since which its response has been waiting
    /// for flow control.
    streams: BTreeMap<u64, Option<Instant>>,
    is_http2: bool,
}

impl State {
    fn enter(&mut self, phase: Phase) {
        self.phase = phase;
        self.since = Instant::now();
    }
}

/// The activity state of one connection.
#[derive(Debug)]
pub(super) struct Activity(Mutex<State>);

/// Guard that marks the connection busy until the response has been written.
#[derive(Debug)]
pub(super) struct BusyGuard {
    activity: Arc<Activity>,
    /// The key in [`State::streams`]. `None` with HTTP/1.
    stream: Option<u64>,
}

impl BusyGuard {
    /// Records whether the response is waiting for the client to accept more. With HTTP/1, the socket shows that.
    pub(super) fn waits_for_client(&self, waits: bool) {
        if let Some(stream) = self.stream {
            self.activity.0.lock().streams.insert(stream, waits.then(Instant::now));
        }
    }

    pub(super) fn set_write_pause(&self, pause: Option<WritePause>) {
        self.activity.0.lock().write_pause = pause;
    }

    /// Ready unless writes to the client are blocked.
    pub(super) fn poll_flushed(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.activity.0.lock();
        if state.stalled.is_none() {
            return Poll::Ready(());
        }
        state.flush_waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Observer for Arc<Activity> {
    fn on_read(&mut self, bytes: usize) {
        if bytes > 0 {
            self.record_read();
        }
    }

    fn on_write(&self, written: &Poll<io::Result<usize>>) {
        self.record_write(written.is_ready());
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        let mut state = self.activity.0.lock();
        self.stream.and_then(|stream| state.streams.remove(&stream));
        if state.streams.is_empty() {
            state.enter(Phase::Idle);
        }
    }
}

impl Activity {
    pub(super) fn new(now: Instant) -> Self {
        let phase = Phase::Idle;
        let streams = BTreeMap::new();
        Self(Mutex::new(State {
            phase,
            since: now,
            stalled: None,
            flush_waker: None,
            write_pause: None,
            requests: 0,
            streams,
            is_http2: false,
        }))
    }

    /// Records that the client speaks HTTP/2. It also sends frames between requests, and those start no timeout.
    pub(super) fn switch_to_http2(&self) {
        let mut state = self.0.lock();
        state.is_http2 = true;
        state.enter(Phase::Idle);
    }

    /// Marks the connection busy once a request head is complete.
    pub(super) fn busy(activity: &Arc<Self>) -> BusyGuard {
        let mut state = activity.0.lock();
        state.enter(Phase::Busy);
        state.requests += 1;
        let stream = state.is_http2.then_some(state.requests);
        state.streams.extend(stream.map(|stream| (stream, None)));
        BusyGuard { activity: Arc::clone(activity), stream }
    }

    /// Records that bytes were received.
    fn record_read(&self) {
        let mut state = self.0.lock();
        if state.phase == Phase::Idle && !state.is_http2 {
            state.enter(Phase::Head);
        }
    }

    /// Records whether a write made progress.
    fn record_write(&self, progressed: bool) {
        let mut state = self.0.lock();
        if progressed {
            state.stalled = None;
            if let Some(waker) = state.flush_waker.take() {
                waker.wake();
            }
        } else {
            state.stalled.get_or_insert_with(Instant::now);
        }
    }

    /// When the connection became idle. `None` while it handles a request or still has response bytes to
    /// write.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        let state = self.0.lock();
        (state.phase != Phase::Busy && state.stalled.is_none()).then_some(state.since)
    }

    /// Returns the reason to close the connection if a timeout has expired.
    pub(super) fn timed_out(&self, now: Instant, timeouts: Timeouts) -> Option<&'static str> {
        let state = self.0.lock();
        let exceeds = |since: Instant, limit| now.saturating_duration_since(since) > limit;
        let pause = state.write_pause.map_or(timeouts.pause, |WritePause(pause)| pause);
        if state.streams.values().chain([&state.stalled]).flatten().any(|since| exceeds(*since, pause)) {
            return Some("the client stopped reading the response");
        }
        match state.phase {
            Phase::Idle => exceeds(state.since, timeouts.idle).then_some("idle timeout"),
            Phase::Head => {
                exceeds(state.since, timeouts.head).then_some("timed out reading the request head")
            }
            Phase::Busy => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUTS: Timeouts = Timeouts {
        head: Duration::from_secs(1),
        idle: Duration::from_secs(9),
        pause: Duration::from_secs(3),
    };

    fn timed_out(activity: &Activity, seconds: u64) -> bool {
        activity.timed_out(Instant::now() + Duration::from_secs(seconds), TIMEOUTS).is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn idle_slow_and_stalled_clients_time_out_but_busy_connections_do_not() {
        let activity = Arc::new(Activity::new(Instant::now()));
        assert!(!timed_out(&activity, 9) && timed_out(&activity, 10));
        activity.record_read();
        assert!(!timed_out(&activity, 1) && timed_out(&activity, 2));
        tokio::time::advance(Duration::from_secs(1)).await;
        activity.record_read();
        assert!(timed_out(&activity, 1), "another byte does not reset the head timeout");
        let busy = Activity::busy(&activity);
        assert!(!timed_out(&activity, 1000));
        assert_eq!(activity.idle_since(), None);
        activity.record_write(false);
        assert!(!timed_out(&activity, 3) && timed_out(&activity, 4));
        activity.record_write(true);
        assert!(!timed_out(&activity, 4));
        drop(busy);
        assert_eq!(activity.idle_since(), Some(Instant::now()));
        assert!(!timed_out(&activity, 9) && timed_out(&activity, 10));
    }

    #[tokio::test(start_paused = true)]
    async fn an_http2_connection_is_busy_until_its_last_stream_ends_or_one_is_not_read() {
        let activity = Arc::new(Activity::new(Instant::now()));
        activity.switch_to_http2();
        activity.record_read();
        assert!(!timed_out(&activity, 9), "a ping is not the start of a request");
        let first = Activity::busy(&activity);
        let second = Activity::busy(&activity);
        drop(first);
        assert!(activity.idle_since().is_none() && !timed_out(&activity, 1000));
        second.waits_for_client(true);
        assert!(!timed_out(&activity, 3) && timed_out(&activity, 4));
        drop(second);
        assert!(!timed_out(&activity, 9) && timed_out(&activity, 10));
    }
}
