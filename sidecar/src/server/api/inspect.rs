//! `GET /v1/inspect/`: the list of commands, one command's story, and this agent's responses.

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use decree_wire::document::Mode;
use decree_wire::position::Position;

use super::retained;
use super::state::ApiState;
use crate::agent::Agent;
use crate::inspect::live::LiveAgent;
use crate::inspect::{self, Error, Lookup};
use crate::replica::JournalReader;
use crate::server::problem::Problem;

pub(super) async fn commands(
    State(state): State<ApiState>,
    query: Result<Query<inspect::Query>, QueryRejection>,
) -> Result<Response, Problem> {
    let Query(query) = query.map_err(|error| Problem::bad_request(error.body_text()))?;
    let agent = live(&state.agent)?;
    let _slot = state.inspection()?;
    let page = agent.scan(&state.throttle, move |scan| inspect::list(scan, &query)).await?;
    state.budget.reserve_response(Json(page).into_response()).await
}

pub(super) async fn story(
    State(state): State<ApiState>,
    lookup: Result<Query<Lookup>, QueryRejection>,
) -> Result<Response, Problem> {
    let Query(lookup) = lookup.map_err(|error| Problem::bad_request(error.body_text()))?;
    let agent = live(&state.agent)?;
    let _slot = state.inspection()?;
    let story = agent.scan(&state.throttle, move |scan| inspect::explain(scan, &lookup)).await?;
    state.budget.reserve_response(Json(story).into_response()).await
}

pub(super) async fn response(
    State(state): State<ApiState>,
    position: Result<Path<u64>, PathRejection>,
) -> Result<Response, Problem> {
    let Path(position) = position.map_err(|error| Problem::bad_request(error.body_text()))?;
    let agent = live(&state.agent)?;
    let _slot = state.inspection()?;
    let response = agent.response(Position(position)).await?;
    state.budget.reserve_response(Json(response).into_response()).await
}

pub(super) async fn history(State(state): State<ApiState>) -> Result<Response, Problem> {
    let _slot = state.inspection()?;
    let answered = state.agent.require_engine()?.replica.history().answered();
    state.budget.reserve_response(Json(answered).into_response()).await
}

fn live(agent: &Agent) -> Result<LiveAgent, Problem> {
    let engine = agent.require_engine()?;
    let document = agent.document();
    let classes = document.iter().flat_map(|document| &document.classes);
    let replicating = classes.filter(|class| matches!(class.mode, Mode::Replicate { .. }));
    Ok(LiveAgent {
        engine: engine.name.clone(),
        class: agent.class().map_err(Problem::unavailable)?.name,
        replicating: replicating.map(|class| class.name.clone()).collect(),
        skips: document.as_ref().map(|document| document.skips.clone()).unwrap_or_default(),
        activation: agent.features().handover.with_view(|view| view.revisions.active.clone()),
        log: engine.log.clone(),
        retained_log: retained::log(agent),
        journal: JournalReader(engine.replica.clone()),
        snapshots: agent.features().snapshots.clone(),
        buffers: agent.buffers().clone(),
    })
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        match error {
            Error::Invalid(detail) => Self::bad_request(detail),
            Error::NotFound(detail) => Self::not_found(detail),
            Error::Unavailable(detail) => Self::unavailable(detail),
        }
    }
}
