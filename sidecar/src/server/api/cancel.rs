//! `POST /v1/cancel`: cancels an unfinished command by its ID.

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::state::ApiState;
use crate::proposal::cancel::Error;
use crate::server::problem::Problem;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Parameters {
    id: String,
    source: Option<String>,
}

pub(super) async fn cancel(
    State(state): State<ApiState>,
    parameters: Result<Query<Parameters>, QueryRejection>,
) -> Result<(StatusCode, Json<Value>), Problem> {
    let Query(Parameters { id, source }) =
        parameters.map_err(|error| Problem::bad_request(error.body_text()))?;
    let engine = state.agent.require_engine()?;
    match engine.proposer.cancel(id, source).await {
        Ok(position) => Ok((StatusCode::ACCEPTED, Json(json!({"position": position})))),
        Err(error @ Error::NotFound) => Err(Problem::not_found(error.to_string())),
        Err(Error::Unavailable(why)) => Err(Problem::unavailable(why)),
        Err(error @ (Error::OldLevel | Error::NoCalls | Error::Finished(_))) => {
            Err(Problem::new(StatusCode::CONFLICT, "refused", "the request was refused", error.to_string()))
        }
    }
}
