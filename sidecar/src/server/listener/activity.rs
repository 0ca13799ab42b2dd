//! Tracks the activity of a connection, to distinguish idle and slow clients from active ones.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use tokio::time::Instant;

use crate::util::observed_stream::Observer;

/// Client timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Timeout for a request head, measured from its first byte.
    pub head: Duration,
    /// Timeout between requests. It exceeds the idle timeout of client pools (typically 60 s), so that the
    /// client closes first. A server that closes just as a request is sent causes a spurious failure.
    pub idle: Duration,
    /// Timeout without progress while reading a request body or writing a response.
    pub pause: Duration,
}

impl Timeouts {
    /// The timeouts that all listeners use.
    pub const USUAL: Self = Self {
        head: Duration::from_secs(10),
        idle: Duration::from_secs(120),
        pause: Duration::from_secs(30),
    };
}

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
}

/// The activity state of one connection.
#[derive(Debug)]
pub(super) struct Activity(Mutex<State>);

/// Guard that marks the connection busy until the response has been written.
#[derive(Debug)]
pub(super) struct BusyGuard(Arc<Activity>);

impl Observer for Arc<Activity> {
    fn came(&self, bytes: usize) {
        if bytes > 0 {
            self.read();
        }
    }

    fn wrote(&self, written: &Poll<io::Result<usize>>) {
        self.taken(written.is_ready());
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.enter(Phase::Idle);
    }
}

impl Activity {
    pub(super) fn new(now: Instant) -> Self {
        Self(Mutex::new(State { phase: Phase::Idle, since: now, stalled: None }))
    }

    /// Marks the connection busy once a request head is complete.
    pub(super) fn busy(pace: &Arc<Self>) -> BusyGuard {
        pace.enter(Phase::Busy);
        BusyGuard(Arc::clone(pace))
    }

    /// Records that bytes were received.
    fn read(&self) {
        let mut state = self.state();
        if state.phase == Phase::Idle {
            *state = State { phase: Phase::Head, since: Instant::now(), stalled: state.stalled };
        }
    }

    /// Records whether a write made progress.
    fn taken(&self, taken: bool) {
        let mut state = self.state();
        if taken {
            state.stalled = None;
        } else {
            state.stalled.get_or_insert_with(Instant::now);
        }
    }

    /// When the connection became idle. `None` while it handles a request or still has response bytes to
    /// write.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        let state = self.state();
        (state.phase != Phase::Busy && state.stalled.is_none()).then_some(state.since)
    }

    /// Returns the reason to close the connection if a timeout has expired.
    pub(super) fn late(&self, now: Instant, patience: Timeouts) -> Option<&'static str> {
        let state = self.state();
        let over = |since: Instant, limit| now.saturating_duration_since(since) > limit;
        if state.stalled.is_some_and(|since| over(since, patience.pause)) {
            return Some("the client stopped reading the response");
        }
        match state.phase {
            Phase::Idle => over(state.since, patience.idle).then_some("idle timeout"),
            Phase::Head => over(state.since, patience.head).then_some("timed out reading the request head"),
            Phase::Busy => None,
        }
    }

    fn enter(&self, phase: Phase) {
        let mut state = self.state();
        *state = State { phase, since: Instant::now(), stalled: state.stalled };
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Timeouts = Timeouts {
        head: Duration::from_secs(1),
        idle: Duration::from_secs(9),
        pause: Duration::from_secs(3),
    };

    fn late(pace: &Activity, seconds: u64) -> bool {
        pace.late(Instant::now() + Duration::from_secs(seconds), PATIENCE).is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn idle_a_dribbled_head_and_a_stalled_answer_have_limits_and_work_has_none() {
        let pace = Arc::new(Activity::new(Instant::now()));
        assert!(!late(&pace, 9) && late(&pace, 10));
        pace.read();
        assert!(!late(&pace, 1) && late(&pace, 2));
        tokio::time::advance(Duration::from_secs(1)).await;
        pace.read();
        assert!(late(&pace, 1), "another byte does not reset the head timeout");
        let busy = Activity::busy(&pace);
        assert!(!late(&pace, 1000));
        assert_eq!(pace.idle_since(), None);
        pace.taken(false);
        assert!(!late(&pace, 3) && late(&pace, 4));
        pace.taken(true);
        assert!(!late(&pace, 4));
        drop(busy);
        assert_eq!(pace.idle_since(), Some(Instant::now()));
        assert!(!late(&pace, 9) && late(&pace, 10));
    }
}
