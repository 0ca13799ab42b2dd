//! Bounded waits for a condition.

use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Polls until `condition` holds, and panics after about ten seconds.
pub(crate) async fn until(what: &str, condition: impl Fn() -> bool) {
    assert!(eventually(Duration::from_secs(10), async || condition()).await, "timed out: {what}");
}

/// Whether `condition` holds within `limit`. The time that `condition` itself takes does not count.
#[must_use]
pub(crate) async fn eventually(limit: Duration, mut condition: impl AsyncFnMut() -> bool) -> bool {
    for _ in 0..limit.as_millis() / POLL_INTERVAL.as_millis() {
        if condition().await {
            return true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    false
}
