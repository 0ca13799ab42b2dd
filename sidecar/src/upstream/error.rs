//! Why a call to an upstream produced no response.

use std::time::Duration;

/// Each message continues the phrase "upstream NAME".
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("is not configured; add it to spec.upstreams of the engine")]
    Unknown,
    #[error("cannot be called with this request: {0}")]
    BadRequest(&'static str),
    #[error("has been failing, so its circuit breaker rejected the call; try again later")]
    Open { retry_after: Duration },
    #[error("already has {0} calls in flight from this agent; try again in a moment")]
    Busy(usize),
    #[error("did not respond within {0:?}")]
    Timeout(Duration),
    #[error("failed: {0}")]
    Failed(String),
}
