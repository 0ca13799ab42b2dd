//! `POST /v1/commands` and `GET /v1/commands/{id}`.

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, Request, State};
use axum::response::{IntoResponse, Response};
use decree_wire::position::Position;
use decree_wire::proposal::from_http;
use http::{HeaderMap, StatusCode, header};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tokio::time::timeout;

use super::state::ApiState;
use crate::agent::Engine;
use crate::agent::shutdown;
use crate::inspect::json;
use crate::proposal::{self, CommandState, MAX_PAYLOAD, Proxied};
use crate::replica::Resolution;
use crate::server::body::BodyLimit;
use crate::server::enrich::Enricher;
use crate::server::prefer;
use crate::server::problem::Problem;
use crate::server::response::respond;

/// Proposes the request body as a command and waits as the `Prefer` header specifies.
pub(super) async fn propose(State(state): State<ApiState>, request: Request) -> Result<Response, Problem> {
    state.agent.accepts(shutdown::ProposalListener::Local)?;
    let engine = state.agent.require_engine()?;
    let (parts, body) = request.into_parts();
    require_binary_mode(&parts.headers)?;
    let wait = prefer::wait(&parts.headers);
    let buffered = state.budget.read_up_to(BodyLimit::DEFAULT, body).await?;
    // Draining may have started while the body was read. This agent might never apply a command proposed now.
    state.agent.accepts(shutdown::ProposalListener::Local)?;
    let command = from_http(&parts.headers, buffered.bytes.clone())?;
    let capture_settings = state.agent.features().capture_settings();
    let mut enricher =
        Enricher::new(&state.agent, &state.budget, &capture_settings.enrich, &parts.headers, MAX_PAYLOAD);
    let enrich = enricher.as_mut().map(|enricher| enricher as _);
    let proxied = &mut Proxied {
        has_default_wait: prefer::has_default_wait(&parts.headers),
        uses_reserve: buffered.uses_reserve,
        ..Proxied::default()
    };
    let response =
        engine.proposer.propose_up_to::<Problem>(MAX_PAYLOAD, command, wait, proxied, enrich).await?;
    state.budget.reserve_response(respond(response)).await
}

/// Rejects structured-mode CloudEvents. Their id is in the body, so a retry would count as a new command.
fn require_binary_mode(headers: &HeaderMap) -> Result<(), Problem> {
    let events = b"application/cloudevents";
    let media = headers.get(header::CONTENT_TYPE).and_then(|media| media.as_bytes().get(..events.len()));
    if !media.is_some_and(|media| media.eq_ignore_ascii_case(events)) {
        return Ok(());
    }
    Err(Problem::new(
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        "not-binary-mode",
        "only binary-mode CloudEvents are supported",
        "send the event's attributes as ce- headers, and its data as the body",
    ))
}

#[derive(Deserialize)]
pub(super) struct LookupQuery {
    source: Option<String>,
}

/// Response body of a command lookup.
#[derive(Serialize)]
pub(super) struct CommandStatus {
    id: String,
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<Position>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<Map<String, Value>>,
}

/// Returns the state of a command as known to this agent.
pub(super) async fn get_command(
    State(state): State<ApiState>,
    id: Result<Path<String>, PathRejection>,
    query: Result<Query<LookupQuery>, QueryRejection>,
) -> Result<Response, Problem> {
    let Path(id) = id.map_err(|error| Problem::bad_request(error.body_text()))?;
    let Query(query) = query.map_err(|error| Problem::bad_request(error.body_text()))?;
    let engine = state.agent.require_engine()?;
    let found = match timeout(proposal::LOOKUP_TIMEOUT, look_up(&engine, id, query.source)).await {
        Ok(found) => found?,
        Err(_) => return Err(Problem::unavailable("the journal lookup timed out; try again")),
    };
    state.budget.reserve_response(Json(found).into_response()).await
}

async fn look_up(engine: &Engine, id: String, source: Option<String>) -> Result<CommandStatus, Problem> {
    let found = engine.proposer.command_state(id.clone(), source).await?;
    Ok(match found {
        CommandState::Unknown => CommandStatus { id, state: "unknown", position: None, outcome: None },
        CommandState::Ordered(position) => {
            let passed = engine.replica.progress().borrow().next > position;
            // Void commands are not in the deduplication window, so look them up by position.
            let void = passed && matches!(resolved(engine, position).await?, Resolution::Void(_));
            CommandStatus {
                id,
                state: if void { "void" } else { "ordered" },
                position: Some(position),
                outcome: None,
            }
        }
        CommandState::Applied(known) => CommandStatus {
            id,
            state: if known.skipped { "skipped" } else { "applied" },
            position: Some(known.position),
            outcome: known.outcome.as_ref().map(json::outcome),
        },
    })
}

/// Returns the result for a position that the replica has already passed, so it does not wait.
async fn resolved(engine: &Engine, position: Position) -> Result<Resolution, Problem> {
    Ok(engine.replica.resolved(position).await.map_err(proposal::Error::from)?)
}
