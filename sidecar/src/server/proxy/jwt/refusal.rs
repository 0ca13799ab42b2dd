//! Why a token does not admit a request, and the client's response (RFC 6750).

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
    #[error("the token is not signed with any key of the configured issuer")]
    UnknownKey,
    #[error("the subject {:?} is not in replicate.authorize.jwt.subjects", truncate(.0))]
    Subject(String),
    #[error("the request was not ordered, because the keys for replicate.authorize.jwt are unavailable: {0}")]
    NoKeys(String),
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
            Self::Invalid(_) | Self::UnknownKey => challenge(r#"Bearer error="invalid_token""#),
            Self::Subject(_) => {
                problem(StatusCode::FORBIDDEN, "subject-not-allowed", "the subject may not write")
                    .into_response()
            }
            Self::NoKeys(_) => {
                problem(StatusCode::BAD_GATEWAY, "authorization-failed", "cannot authorize the request")
                    .into_response()
            }
        }
    }
}
