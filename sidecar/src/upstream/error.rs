//! Why a call to an upstream produced no response.

use std::time::Duration;

use crate::util::https;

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
    #[error("did not respond within the client's timeout of {0:?}")]
    Expired(Duration),
    #[error("failed: {0}")]
    Failed(String),
}

impl Error {
    /// A failed exchange. A failed TLS handshake names the setting that would fix it.
    pub(super) fn of_exchange(error: &(dyn std::error::Error + 'static)) -> Self {
        let cause = https::describe(error);
        let advice = if cause.contains("UnknownIssuer") {
            ". To trust the server, name its CA in the application's SSL_CERT_FILE, or in an upstream's tls.caSecret"
        } else if cause.contains("invalid peer certificate") {
            ". The sidecar verifies each server against SSL_CERT_FILE or an upstream's tls.caSecret, even if the \
             application does not. To leave the address to the application, add it to allowDirect"
        } else if cause.contains("received fatal alert") {
            ". If the server needs a client certificate, name that in an upstream's tls.clientSecret"
        } else {
            ""
        };
        Self::Failed(format!("{cause}{advice}"))
    }
}
