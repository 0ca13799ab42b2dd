//! `POST /v1/snapshots`: asks for a snapshot that includes everything committed before the request.

use axum::Json;
use axum::extract::State;
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};

use super::state::ApiState;
use crate::proposal::Wait;
use crate::server::prefer;
use crate::server::problem::Problem;

pub(super) async fn request(
    State(state): State<ApiState>,
    headers: HeaderMap,
) -> Result<(StatusCode, Json<Value>), Problem> {
    let engine = state.agent.require_engine()?;
    let snapshots = &state.agent.features().snapshots;
    if snapshots.settings().is_none() {
        return Err(Problem::not_found("snapshots are off; set spec.snapshots in the engine"));
    }
    let (Wait::Applied(limit) | Wait::Ordered(limit)) = prefer::wait(&headers);
    // A long command with a key must not make the request time out.
    let committed = engine.barriers.position(limit).await?;
    let applied = engine.replica.snapshot_position().ok_or_else(|| {
        Problem::unavailable(
            "this agent cannot provide a snapshot now; check its status and the engine's conditions",
        )
    })?;
    let position = committed.max(applied);
    snapshots.want(position);
    Ok((StatusCode::ACCEPTED, Json(json!({"position": position}))))
}
