//! Maps errors to HTTP problem details (RFC 9457). Each detail tells the client what to do.

use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use decree_wire::attributes::header as names;
use decree_wire::heartbeat::{Trouble, reason};
use decree_wire::position::Position;
use http::{HeaderValue, StatusCode, header};
use serde::Serialize;

use crate::agent::{Agent, Engine};
use crate::log;
use crate::proposal::{self, Failure, barrier};
use crate::server::response::encode_id;

/// Prefix of every problem `type` URI.
const TYPE: &str = "urn:decree:problem:";

/// An error response in problem details format.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem(Box<Members>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Members {
    #[serde(rename = "type")]
    kind: String,
    title: &'static str,
    #[serde(serialize_with = "number")]
    status: StatusCode,
    detail: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<Position>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    #[serde(skip)]
    retry_after: Option<u32>,
    /// The SDKs of model providers retry a 409 unless a header forbids it.
    #[serde(skip)]
    forbids_retry: bool,
}

fn number<S: serde::Serializer>(status: &StatusCode, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u16(status.as_u16())
}

impl Problem {
    pub(crate) fn status(&self) -> StatusCode {
        self.0.status
    }

    /// Creates a problem whose `type` URI ends in `name`.
    pub fn new(status: StatusCode, name: &str, title: &'static str, detail: impl Into<String>) -> Self {
        let kind = format!("{TYPE}{name}");
        let detail = detail.into();
        Self(Box::new(Members {
            kind,
            title,
            status,
            detail,
            id: None,
            position: None,
            reason: None,
            retry_after: None,
            forbids_retry: false,
        }))
    }

    /// 503: a temporary failure.
    pub fn unavailable(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", "this agent is unavailable", detail)
            .retry_after(1)
    }

    /// 503 with the reason and message of a problem that the agent reports.
    pub(crate) fn from_trouble(trouble: &Trouble) -> Self {
        Self::unavailable(trouble.message.clone()).with_reason(&trouble.reason).retry_after(5)
    }

    /// 429: a quota or a concurrency or memory limit was reached.
    pub(crate) fn over_quota(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "over-quota", "too many requests", detail).retry_after(1)
    }

    /// 413: the body exceeds the size limit.
    pub(crate) fn too_large(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", "the command is too large", detail)
    }

    /// 404: no such endpoint.
    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not-found", "not found", detail)
    }

    /// 400: the request is malformed.
    pub(crate) fn bad_request(detail: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad-request", "invalid request", detail)
    }

    fn retry_after(mut self, seconds: u32) -> Self {
        self.0.retry_after = Some(seconds);
        self
    }

    /// Sets `Retry-After` to `wait`, rounded up to at least one second.
    pub(crate) fn retry_in(self, wait: Duration) -> Self {
        self.retry_after(u32::try_from(wait.as_millis().div_ceil(1000)).unwrap_or(u32::MAX).max(1))
    }

    /// Attaches the id and position of the affected command.
    #[must_use]
    pub(crate) fn with_command(mut self, id: Option<String>, position: Option<Position>) -> Self {
        self.0.id = id;
        self.0.position = position;
        self
    }

    fn with_reason(mut self, reason: &str) -> Self {
        self.0.reason = Some(reason.to_owned());
        self
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let members = *self.0;
        // Serializing strings and numbers cannot fail.
        let body = serde_json::to_vec(&members).unwrap_or_default();
        let mut response = (members.status, body).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
        if let Some(seconds) = members.retry_after {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        if members.forbids_retry {
            headers.insert("x-should-retry", HeaderValue::from_static("false"));
        }
        if let Some(position) = members.position {
            headers.insert(names::POSITION, HeaderValue::from(position.0));
        }
        if let Some(id) = members.id.as_deref().and_then(encode_id) {
            headers.insert(names::ID, id);
        }
        response
    }
}

impl From<decree_wire::proposal::Error> for Problem {
    fn from(error: decree_wire::proposal::Error) -> Self {
        Self::bad_request(error.to_string())
    }
}

impl From<proposal::Error> for Problem {
    fn from(error: proposal::Error) -> Self {
        use proposal::Error as E;
        let detail = error.to_string();
        match error {
            E::Busy { .. } => Self::over_quota(detail),
            E::OverQuota { retry_after, .. } => Self::over_quota(detail).retry_in(retry_after),
            E::TooLarge(_) => Self::too_large(detail),
            E::Draining => Self::unavailable(detail),
            // Retrying at this agent cannot succeed, so this is not a 503.
            E::NotFollowing(trouble) if trouble.reason == reason::VERSION_BEHIND => {
                Self::new(StatusCode::CONFLICT, "version-behind", "the log requires a newer version", detail)
                    .with_reason(&trouble.reason)
            }
            E::NotFollowing(trouble) => Self::from_trouble(&trouble),
            E::Reused { id, of } => {
                Self::new(StatusCode::CONFLICT, "id-reused", "another command has this id", detail)
                    .with_command(Some(id), Some(of))
            }
            E::OtherCaller { id, of } => {
                let title = "the command was applied for another caller";
                let mut problem = Self::new(StatusCode::CONFLICT, "other-caller", title, detail);
                problem.0.forbids_retry = true;
                problem.with_command(Some(id), Some(of))
            }
            E::Gone { id, of } => {
                Self::new(StatusCode::GONE, "outcome-gone", "the outcome is no longer available", detail)
                    .with_command(Some(id), Some(of))
            }
            E::Void { id, position, .. } => Self::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "void",
                "the command is void for this class",
                detail,
            )
            .with_command(Some(id), Some(position)),
            E::Skipped { id, of } => {
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, "skipped", "the command was skipped", detail)
                    .with_command(Some(id), Some(of))
            }
            E::NotOrdered { id, .. } => {
                Self::new(StatusCode::GATEWAY_TIMEOUT, "not-ordered-in-time", "not committed in time", detail)
                    .with_command(Some(id), None)
            }
            E::NotApplied { id, position, .. } => {
                Self::new(StatusCode::GATEWAY_TIMEOUT, "not-applied-in-time", "not applied in time", detail)
                    .with_command(Some(id), Some(position))
            }
            E::Log { source, .. } => Self::unavailable(detail).with_reason(source.reason()),
            E::Replica(_) => Self::unavailable(detail),
        }
    }
}

impl From<Failure<Self>> for Problem {
    fn from(failure: Failure<Self>) -> Self {
        match failure {
            Failure::Proposal(error) => error.into(),
            Failure::Enrichment(problem) => problem,
        }
    }
}

impl From<barrier::Error> for Problem {
    fn from(error: barrier::Error) -> Self {
        use barrier::Error as E;
        let detail = error.to_string();
        match error {
            E::Busy => Self::over_quota(detail),
            E::Late => Self::new(
                StatusCode::GATEWAY_TIMEOUT,
                "not-applied-in-time",
                "the read barrier timed out",
                detail,
            ),
            E::Halted(trouble) => Self::from_trouble(&trouble),
            E::Ended => Self::unavailable(detail),
            E::Log(source) => Self::unavailable(detail).with_reason(source.reason()),
        }
    }
}

/// Maps errors that occur while reading the log for a client.
impl From<log::Error> for Problem {
    fn from(error: log::Error) -> Self {
        let detail = error.to_string();
        let problem = match &error {
            log::Error::Trimmed { .. } => Self::new(
                StatusCode::GONE,
                "trimmed",
                "the position was trimmed from the log",
                format!("{detail}; use from=earliest"),
            ),
            log::Error::LostEnd { .. } => Self::new(
                StatusCode::RANGE_NOT_SATISFIABLE,
                "behind-the-end",
                "the position is past the end of the log",
                format!("{detail}; use from=now"),
            ),
            log::Error::TooLarge(_) => Self::too_large(detail),
            log::Error::Full => Self::over_quota(detail),
            log::Error::Unreachable(_)
            | log::Error::Unknown(_)
            | log::Error::Replaced(_)
            | log::Error::Missing(_)
            | log::Error::Invalid(_) => Self::unavailable(detail),
        };
        problem.with_reason(error.reason())
    }
}

impl Agent {
    /// The engine, for use in a request handler.
    ///
    /// # Errors
    /// Returns a 503 problem that says what the agent is waiting for.
    pub(crate) fn require_engine(&self) -> Result<Arc<Engine>, Problem> {
        self.engine().ok_or_else(|| match self.troubles().into_iter().next() {
            Some(trouble) => Problem::from_trouble(&trouble),
            None => Problem::unavailable("the replica is starting; try again"),
        })
    }
}
