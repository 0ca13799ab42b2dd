//! Bounded waits for a condition. The `listeners` tests share this file.

use std::time::Duration;

use tokio::time::Instant;

/// Guards against a hang, and allows for a busy machine. It is below a minute, the interval at which the sidecar
/// rechecks certificates and snapshots, so those checks cannot hide a missed notification.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(55);
/// Most blocking waits send a request to another process in each poll.
const BLOCKING_INTERVAL: Duration = Duration::from_millis(50);
const ASYNC_INTERVAL: Duration = Duration::from_millis(10);

/// Polls until `condition` holds, and panics on timeout.
#[track_caller]
pub(crate) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    until_some(what, || condition().then_some(()));
}

/// Polls until `find` returns a value, and panics on timeout.
#[track_caller]
pub(crate) fn until_some<T>(what: &str, mut find: impl FnMut() -> Option<T>) -> T {
    let deadline = Deadline::start();
    loop {
        if let Some(found) = find() {
            return found;
        }
        deadline.blocking_tick(what);
    }
}

/// Like [`until`], for async tests.
pub(crate) async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Deadline::start();
    while !condition().await {
        deadline.tick(what).await;
    }
}

/// Bounds a loop that needs its own timeout, interval or failure message. It follows paused time.
pub(crate) struct Deadline {
    end: Instant,
    interval: Option<Duration>,
}

impl Deadline {
    /// Expires after [`WAIT_TIMEOUT`].
    pub(crate) fn start() -> Self {
        Self::after(WAIT_TIMEOUT)
    }

    pub(crate) fn after(timeout: Duration) -> Self {
        Self { end: Instant::now() + timeout, interval: None }
    }

    pub(crate) fn with_interval(self, interval: Duration) -> Self {
        Self { interval: Some(interval), ..self }
    }

    pub(crate) fn has_passed(&self) -> bool {
        Instant::now() >= self.end
    }

    /// Panics if the deadline has passed.
    #[track_caller]
    pub(crate) fn check(&self, what: &str) {
        assert!(!self.has_passed(), "timed out: {what}");
    }

    /// Checks the deadline, and then sleeps until the next poll.
    pub(crate) async fn tick(&self, what: &str) {
        self.check(what);
        tokio::time::sleep(self.interval.unwrap_or(ASYNC_INTERVAL)).await;
    }

    /// Like [`Self::tick`], but blocks the thread.
    #[track_caller]
    pub(crate) fn blocking_tick(&self, what: &str) {
        self.check(what);
        std::thread::sleep(self.interval.unwrap_or(BLOCKING_INTERVAL));
    }
}
