//! `POST /v1/barrier`: returns 204 once this agent has applied everything committed before the request.
//!
//! The sidecar does not see the read that follows, so commands with keys keep overlapping during it.

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use decree_wire::attributes::header as names;
use http::{HeaderMap, HeaderValue, StatusCode};

use super::state::ApiState;
use crate::proposal::Wait;
use crate::server::prefer;
use crate::server::problem::Problem;

pub(super) async fn wait(State(state): State<ApiState>, headers: HeaderMap) -> Result<Response, Problem> {
    let engine = state.agent.require_engine()?;
    let (Wait::Applied(limit) | Wait::Ordered(limit)) = prefer::wait(&headers);
    let position = engine.barriers.wait_for_application(&headers, limit).await?;
    // The application may have restarted and lost the entries that were just applied.
    engine.replica.application_known().map_err(|trouble| Problem::from_trouble(&trouble))?;
    Ok((StatusCode::NO_CONTENT, [(names::POSITION, HeaderValue::from(position.0))]).into_response())
}
