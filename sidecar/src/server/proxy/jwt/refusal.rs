//! Why a token does not admit a request, and the client's response (RFC 6750).
//!
//! A response never shows the configuration. Even a valid signature proves little, because anybody can get a token from
//! a public issuer. The expected values go to the sidecar's log instead.

use axum::response::{IntoResponse, Response};
use decree_wire::shown::truncate;
use http::{StatusCode, header};

use crate::server::problem::Problem;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("send a token in one header, as Authorization: Bearer TOKEN")]
    Missing,
    #[error("the token {0}")]
    Invalid(&'static str),
    #[error("the token is not signed with any key that the sidecar can use; its log has the details")]
    UnknownKey { diagnosis: String },
    /// The signature is valid.
    #[error("the token has {found}; the sidecar's log says what it needs")]
    Claim { found: String, expected: String },
    #[error("the subject {:?} is not in replicate.authorize.jwt.subjects", truncate(.0))]
    Subject(String),
    #[error(
        "the request was not ordered, because the issuer's keys are unavailable; the sidecar's log says why"
    )]
    NoKeys,
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let problem = |status, name: &str, title| Problem::new(status, name, title, self.to_string());
        let challenge = |value: &'static str| {
            let problem = problem(StatusCode::UNAUTHORIZED, "invalid-token", "a valid token is required");
            ([(header::WWW_AUTHENTICATE, value)], problem).into_response()
        };
        match &self {
            Self::Missing => challenge("Bearer"),
            Self::Invalid(_) | Self::UnknownKey { .. } | Self::Claim { .. } => {
                challenge(r#"Bearer error="invalid_token""#)
            }
            Self::Subject(_) => {
                problem(StatusCode::FORBIDDEN, "subject-not-allowed", "the subject may not write")
                    .into_response()
            }
            Self::NoKeys => {
                problem(StatusCode::BAD_GATEWAY, "authorization-failed", "cannot authorize the request")
                    .into_response()
            }
        }
    }
}
