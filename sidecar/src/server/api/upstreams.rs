//! `/v1/upstreams/{name}/...`: proxies any request to a configured upstream, through its circuit breaker.

use axum::extract::{Request, State};
use axum::response::Response;
use decree_wire::attributes::header::COMMAND;
use http::HeaderValue;

use super::state::ApiState;
use crate::server::hop_by_hop;
use crate::server::problem::Problem;

mod forward;
mod location;
mod record;
mod redirect;

use forward::Destination;
use location::PREFIX;

pub(super) async fn call(State(state): State<ApiState>, mut request: Request) -> Result<Response, Problem> {
    // Split the raw target, so that the upstream receives the caller's percent-encoding unchanged.
    let rest = request.uri().path_and_query().and_then(|target| target.as_str().strip_prefix(PREFIX));
    let rest = rest.unwrap_or_default();
    let (name, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let destination = Destination { agent: state.agent.clone(), name: name.into(), target: target.into() };
    hop_by_hop::strip(request.headers_mut());
    let mark = request.headers_mut().remove(COMMAND);

    let calls = state.agent.features().calls.get();
    let command =
        calls.and_then(|calls| calls.command(&destination.name, mark.as_ref().map(HeaderValue::as_bytes)));
    match calls.zip(command) {
        Some((calls, command)) => record::call(calls.clone(), command, destination, request).await,
        None => destination.send(request).await.map_err(|error| destination.problem(&error)),
    }
}
