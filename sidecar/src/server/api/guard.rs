//! Enforces `spec.restrictLocalApi`.

use axum::extract::FromRequestParts;
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::uri::Authority;
use http::{StatusCode, header};

use crate::agent::Agent;
use crate::config::api_access::is_local_host;
use crate::server::problem::Problem;

const NO_TOKEN: &str = "use the decree command, or send the engine's API token as a bearer token. To open commands or \
    decisions to the application, add localApi: [Commands] or localApi: [Decisions] to its class.";
const MISSING_TOKEN: &str = "this sidecar has no API token. Without Kubernetes, write the same one to every member's \
    configuration directory, with openssl rand -hex 32 > local-api-token, and send it as a bearer token.";
const FOREIGN_HOST: &str = "a web page could have sent this request. Use localhost or 127.0.0.1 in the URL, or send the \
    engine's API token as a bearer token.";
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
        let Some(access) = agent.features().api_access() else { return Ok(Self) };
        let text = |name| request.headers.get(name).map(|value| value.to_str().unwrap_or_default());
        let authorization = text(header::AUTHORIZATION);
        if access.is_open(path) {
            let host = request.uri.authority().map(Authority::as_str).or(text(header::HOST));
            if host.is_none_or(is_local_host) || authorization.is_some_and(|value| access.accepts(value)) {
                return Ok(Self);
            }
            let problem =
                Problem::new(StatusCode::FORBIDDEN, "foreign-host", "the Host is not local", FOREIGN_HOST);
            return Err(problem.into_response());
        }
        let detail = match authorization {
            _ if !access.has_token() => MISSING_TOKEN,
            Some(value) if access.accepts(value) => return Ok(Self),
            Some(_) => WRONG_TOKEN,
            None => NO_TOKEN,
        };
        let problem =
            Problem::new(StatusCode::UNAUTHORIZED, "restricted", "this route needs a token", detail);
        Err(([(header::WWW_AUTHENTICATE, "Bearer")], problem).into_response())
    }
}
