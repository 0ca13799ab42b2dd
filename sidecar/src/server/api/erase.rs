//! `POST /v1/erase`: begins to erase everything that was deleted before the request.

use axum::Json;
use axum::extract::State;
use decree_wire::level::LogCapability;
use http::StatusCode;
use serde_json::{Value, json};

use super::state::ApiState;
use crate::server::problem::Problem;

pub(super) async fn request(State(state): State<ApiState>) -> Result<(StatusCode, Json<Value>), Problem> {
    let refused = |why: String| Problem::new(StatusCode::CONFLICT, "refused", "the request was refused", why);
    let engine = state.agent.require_engine()?;
    let snapshots = &state.agent.features().snapshots;
    let policy = snapshots.settings().and_then(|settings| settings.erasure);
    let policy =
        policy.ok_or_else(|| refused("erasure is off; set spec.snapshots.eraseAfter first".into()))?;
    if let Some(obstacle) = policy.obstacle() {
        return Err(refused(obstacle));
    }
    if !engine.replica.log().has(LogCapability::Erasures) {
        return Err(refused(format!(
            "the log needs protocol level {}",
            LogCapability::Erasures.first_level()
        )));
    }
    let position = snapshots.erase_now().await.map_err(|error| Problem::unavailable(error.to_string()))?;
    Ok((StatusCode::ACCEPTED, Json(json!({"position": position}))))
}
