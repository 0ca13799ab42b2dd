//! `/v1/upstreams/{name}/...`: records a command's call, and proxies any other request to a configured upstream.

use axum::extract::{Request, State};
use axum::response::Response;
use decree_wire::attributes::header::COMMAND;
use decree_wire::hook::ANY_UPSTREAM;
use decree_wire::position::Position;
use decree_wire::shown::truncate;
use http::{HeaderValue, StatusCode};

use super::state::ApiState;
use crate::protocol::calls::marked_position;
use crate::server::hop_by_hop;
use crate::server::problem::Problem;
use crate::upstream::Error;

mod exempt;
mod forward;
mod location;
mod meter;
mod record;
mod redirect;
mod source;

use forward::Destination;
use location::PREFIX;

pub(super) async fn call(State(state): State<ApiState>, mut request: Request) -> Result<Response, Problem> {
    // Split the raw target, so that the upstream receives the caller's percent-encoding unchanged.
    let rest = request.uri().path_and_query().and_then(|target| target.as_str().strip_prefix(PREFIX));
    let rest = rest.unwrap_or_default();
    let (name, target) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
    let name = name.to_owned();
    let target = target.to_owned();
    let mut destination = Destination::new(state.agent.clone(), &name, &target, request.headers_mut());
    hop_by_hop::strip(request.headers_mut());
    let mark = request.headers_mut().remove(COMMAND);
    let position = mark.as_ref().and_then(|mark| marked_position(mark.as_bytes()));
    // A hook sends only commands' calls there.
    if name == ANY_UPSTREAM && (position.is_none() || destination.task.is_none()) {
        return Ok(destination.error_response(&Error::Unknown));
    }

    let calls = state.agent.features().calls.get();
    let command = calls.and_then(|calls| calls.command(&name, mark.as_ref().map(HeaderValue::as_bytes)));
    if let Some((calls, command)) = calls.zip(command) {
        destination.options.is_from_command = true;
        return Ok(record::call(calls.clone(), command, destination, request).await);
    }
    if let Some(position) = position {
        return call_late(position, destination, request).await;
    }
    let requires_mark = calls.is_some_and(|calls| calls.requires_mark(&name))
        || state.agent.engine().is_some_and(|engine| engine.replica.log().requires_call_mark(&name));
    if mark.is_none() && requires_mark {
        return Err(not_marked(&name));
    }
    Ok(destination.forward(request).await)
}

/// Handles a call with the mark of `command`, which is not in delivery or does not record that upstream.
async fn call_late(
    command: Position,
    mut destination: Destination,
    request: Request,
) -> Result<Response, Problem> {
    let calls = destination.agent.features().calls.get().cloned();
    if destination.task.is_none() {
        if calls.is_some_and(|calls| calls.report_late(&destination.name, command)) {
            return Err(after_handler(&destination, command));
        }
        return Ok(destination.forward(request).await);
    }
    if destination.origin.is_none() && !calls.as_ref().is_some_and(|calls| calls.records(&destination.name)) {
        return Ok(destination.forward(request).await);
    }
    let (parts, body) = request.into_parts();
    let body = record::read_request(body, destination.agent.buffers()).await?;
    let call = record::describe(&destination, &destination.target, &parts, &body);
    let is_read = call.is_read();
    destination.is_exempt = exempt::is_exempt(call, destination.is_declared());
    if !is_read && !destination.is_exempt {
        if let Some(calls) = calls {
            calls.report_late_call(&destination.service(), command, destination.is_detached);
        }
        if !destination.is_detached {
            return Err(after_handler(&destination, command));
        }
    }
    Ok(destination.forward(Request::from_parts(parts, body.into())).await)
}

fn after_handler(destination: &Destination, command: Position) -> Problem {
    let detail = format!(
        "the handler of the command at position {command} has ended, so its call to {} cannot be recorded; await the \
         call in the handler",
        destination.service()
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
