//! Enforces `spec.restrictLocalApi`.

use axum::extract::FromRequestParts;
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{StatusCode, header};

use crate::agent::Agent;
use crate::server::problem::Problem;

const NO_TOKEN: &str = "spec.restrictLocalApi is set. Use a current decree command, or send the engine's API token as a \
    bearer token. agents[].localApi can open commands and decisions to the application.";
const WRONG_TOKEN: &str =
    "this is not the engine's API token. A new one takes a few minutes to reach the sidecars.";

/// Proof that a request may use its route.
pub(super) struct Allowed;

impl FromRequestParts<Agent> for Allowed {
    type Rejection = Response;

    async fn from_request_parts(request: &mut Parts, agent: &Agent) -> Result<Self, Response> {
        let path = request.uri.path();
        // The first configuration could arrive with a restriction while the handler still reads the request.
        if path != "/v1/status" && agent.document().is_none() {
            agent.require_engine().map_err(Problem::into_response)?;
        }
        let authorization = request.headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
        if agent.features().api_access().is_none_or(|access| access.allows(path, authorization)) {
            return Ok(Self);
        }
        let detail = if authorization.is_some() { WRONG_TOKEN } else { NO_TOKEN };
        let problem =
            Problem::new(StatusCode::UNAUTHORIZED, "restricted", "this route needs a token", detail);
        Err(([(header::WWW_AUTHENTICATE, "Bearer")], problem).into_response())
    }
}
