//! `/v1/upstreams/{name}/...`: proxies any request to a configured upstream, through its circuit breaker.

use axum::extract::{Request, State};
use axum::response::Response;
use decree_wire::attributes::header::COMMAND;
use decree_wire::hook::ORIGIN_HEADER;
use decree_wire::position::Position;
use decree_wire::shown::truncate;
use http::{HeaderValue, StatusCode};

use super::state::ApiState;
use crate::protocol::calls::marked_position;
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
    let origin = request.headers().get(ORIGIN_HEADER);
    let destination = Destination {
        agent: state.agent.clone(),
        name: name.into(),
        target: target.into(),
        origin: origin.map(|origin| String::from_utf8_lossy(origin.as_bytes()).into_owned()),
    };
    hop_by_hop::strip(request.headers_mut());
    let mark = request.headers_mut().remove(COMMAND);

    let calls = state.agent.features().calls.get();
    let command =
        calls.and_then(|calls| calls.command(&destination.name, mark.as_ref().map(HeaderValue::as_bytes)));
    if command.is_none()
        && let Some(position) = mark.as_ref().and_then(|mark| marked_position(mark.as_bytes()))
        && calls.is_some_and(|calls| calls.report_late(&destination.name, position))
    {
        return Err(after_handler(&destination.name, position));
    }
    let requires_mark = |name: &str| {
        calls.is_some_and(|calls| calls.requires_mark(name))
            || state.agent.engine().is_some_and(|engine| engine.replica.log().requires_call_mark(name))
    };
    match calls.zip(command) {
        Some((calls, command)) => Ok(record::call(calls.clone(), command, destination, request).await),
        None if mark.is_none() && requires_mark(&destination.name) => Err(not_marked(&destination.name)),
        None => destination.send(request).await.map_err(|error| destination.problem(&error)),
    }
}

fn after_handler(upstream: &str, command: Position) -> Problem {
    let detail = format!(
        "the handler of the command at position {command} has ended, so its call to upstream {} cannot be recorded; \
         await the call in the handler",
        truncate(upstream)
    );
    Problem::new(StatusCode::CONFLICT, "call-after-handler", "the call's command has ended", detail)
}

fn not_marked(upstream: &str) -> Problem {
    let detail = format!(
        "the class has concurrency, so a call to the recorded upstream {} needs the header decree-command; use an \
         HTTP client that the hook covers, or set the header to the command's position, or to none outside a command",
        truncate(upstream)
    );
    Problem::new(StatusCode::BAD_REQUEST, "call-not-marked", "the call does not name its command", detail)
}
