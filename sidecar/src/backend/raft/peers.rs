//! Peer transport: HTTP/2 over mutual TLS between the sidecars of one engine, and from the operator to them.
//! It is independent of the RPCs that it carries.
//!
//! ```text
//!   call ─▶ client ─▶ link (one connection per peer) ══ TLS, h2 ══▶ server ─▶ router
//!                       │                                             │
//!                       └──────────▶ identity ─ trust ◀───────────────┘ authenticates or rejects
//! ```
//!
//! A call is one request. A stream is a request below `/streams/` whose body and response carry many messages in order.

use std::time::Duration;

pub mod caller;
pub mod certificate_cache;
pub mod client;
pub(crate) mod framing;
pub mod identity;
pub mod issuance;
mod link;
mod observer;
pub mod rejection;
pub(crate) mod segments;
pub mod server;
mod tasks;
mod trust;
pub(crate) mod validity;
mod verifier;

/// Maximum body size in either direction. Fits the largest record plus its envelope.
pub const MAX_BODY_BYTES: usize = 24 << 20;

/// Timeout of a TLS handshake, on both sides. A peer that is short of CPU needs seconds, but a handshake that a network
/// fault has interrupted delays the next one by this long.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for reading and handling a request, or one message of a stream.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The prefix of the paths that carry streams.
const STREAMS: &str = "/streams/";

/// The path of forwarded proposals. The listener responds with 429 instead of buffering too many large ones.
pub(crate) const PROPOSE_PATH: &str = "/raft/v1/propose";
/// The size above which a proposal is large. Smaller ones are not refused, so that large ones cannot exclude them.
pub(crate) const LARGE_PROPOSAL_BYTES: usize = 64 << 10;

/// A peer's address and the pod expected there. The name is verified because pod IPs are reused.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Target {
    /// The pod's name.
    pub pod: String,
    /// `host:port`.
    pub address: String,
}

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} at {}", self.pod, self.address)
    }
}

/// A failed call to a peer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request was definitely not delivered.
    #[error("cannot reach {target}: {why}")]
    NotSent {
        /// The peer that was called.
        target: Target,
        /// The cause.
        why: String,
    },
    /// The peer may have received and executed the request.
    #[error("no response from {target}: {why}")]
    NoAnswer {
        /// The peer that was called.
        target: Target,
        /// The cause.
        why: String,
    },
    /// The peer returned an error status.
    #[error("{target} returned {status}: {text}")]
    Refused {
        /// The peer that was called.
        target: Target,
        /// The HTTP status.
        status: u16,
        /// The start of the response body.
        text: String,
    },
}

/// Formats an error with its chain of sources.
fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.ends_with(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}
