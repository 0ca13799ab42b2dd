//! Error responses of the member management endpoints. The status code tells the operator whether the request
//! may have taken effect.

use axum::response::{IntoResponse, Response};
use decree_wire::group::MemberId;
use http::StatusCode;

use crate::backend::raft::membership;
use crate::log;

/// The status code and message for a request that failed or whose outcome is unknown.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Refused(pub(super) StatusCode, pub(super) String);

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

impl Refused {
    /// The request is invalid or outdated, and had no effect.
    pub(super) fn conflict(why: impl Into<String>) -> Self {
        Self(StatusCode::CONFLICT, why.into())
    }

    /// The request cannot be served yet, and had no effect.
    pub(super) fn unavailable(why: impl Into<String>) -> Self {
        Self(StatusCode::SERVICE_UNAVAILABLE, why.into())
    }

    /// The request must be sent to the leader.
    pub(super) fn not_leader(leader: Option<u64>) -> Self {
        let leader = leader.map_or_else(|| "unknown".into(), |id| format!("member {}", MemberId(id)));
        Self(
            StatusCode::MISDIRECTED_REQUEST,
            format!("this member is not the leader; the leader is {leader}"),
        )
    }
}

impl From<membership::Error> for Refused {
    fn from(error: membership::Error) -> Self {
        match error {
            membership::Error::NotLeader(leader) => Self::not_leader(leader),
            membership::Error::Refused(why) => Self::conflict(why),
            membership::Error::LacksSnapshots(_) => Self::unavailable(error.to_string()),
            membership::Error::Unknown(_) => Self(StatusCode::GATEWAY_TIMEOUT, error.to_string()),
        }
    }
}

impl From<log::Error> for Refused {
    fn from(error: log::Error) -> Self {
        let status = match &error {
            log::Error::Unreachable(_) | log::Error::Full => StatusCode::SERVICE_UNAVAILABLE,
            log::Error::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
            log::Error::Replaced(_)
            | log::Error::Trimmed { .. }
            | log::Error::LostEnd { .. }
            | log::Error::Missing(_) => StatusCode::CONFLICT,
            log::Error::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            log::Error::Invalid(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self(status, error.to_string())
    }
}
