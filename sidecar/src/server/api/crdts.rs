//! `/v1/counters/{name}` and `/v1/sets/{name}[/{member}]`.

use axum::Json;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::response::{IntoResponse, Response};
use decree_wire::crdt::{self, Kind, MAX_MEMBER, MAX_NAME, ObjectId};
use http::StatusCode;
use serde::{Deserialize, Serialize};

use super::state::ApiState;
use crate::features::counters::{Error, Reply, Update, Value};
use crate::server::problem::Problem;

/// Path parameters, with a rejection that becomes a problem document.
type Parameters<T> = Result<Path<T>, PathRejection>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Increment {
    add: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Reading {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    members: Option<Vec<String>>,
    stale: bool,
    age_ms: Option<u128>,
}

pub(super) async fn increment(
    State(state): State<ApiState>,
    name: Parameters<String>,
    request: Request,
) -> Result<Response, Problem> {
    let body = state.budget.read(request.into_body()).await?;
    let Increment { add } = serde_json::from_slice(&body.bytes).map_err(|_| {
        Problem::bad_request(
            r#"send {"add": N} with a whole number N of at least 0; a counter cannot decrease"#,
        )
    })?;
    execute(&state, Kind::Counter, parameters(name)?, Some(Update::Increment(add))).await
}

pub(super) async fn get_counter(
    State(state): State<ApiState>,
    name: Parameters<String>,
) -> Result<Response, Problem> {
    execute(&state, Kind::Counter, parameters(name)?, None).await
}

pub(super) async fn get_set(
    State(state): State<ApiState>,
    name: Parameters<String>,
) -> Result<Response, Problem> {
    let response = execute(&state, Kind::Set, parameters(name)?, None).await?;
    state.budget.reserve_response(response).await
}

pub(super) async fn insert(
    State(state): State<ApiState>,
    path: Parameters<(String, String)>,
) -> Result<Response, Problem> {
    let (name, member) = member(path)?;
    execute(&state, Kind::Set, name, Some(Update::Insert(member))).await
}

pub(super) async fn remove(
    State(state): State<ApiState>,
    path: Parameters<(String, String)>,
) -> Result<Response, Problem> {
    let (name, member) = member(path)?;
    execute(&state, Kind::Set, name, Some(Update::Remove(member))).await
}

fn parameters<T>(path: Parameters<T>) -> Result<T, Problem> {
    path.map(|Path(values)| values)
        .map_err(|_| Problem::bad_request("the path must be percent-encoded UTF-8"))
}

fn member(path: Parameters<(String, String)>) -> Result<(String, String), Problem> {
    let (name, member) = parameters(path)?;
    if member.len() > MAX_MEMBER {
        return Err(Problem::bad_request(format!(
            "a member is limited to {MAX_MEMBER} bytes; use a hash of it"
        )));
    }
    Ok((name, member))
}

async fn execute(
    state: &ApiState,
    kind: Kind,
    name: String,
    update: Option<Update>,
) -> Result<Response, Problem> {
    if !crdt::is_valid_name(&name) {
        return Err(Problem::bad_request(format!("a name must be 1 to {MAX_NAME} letters, digits or ._:-")));
    }
    let id = ObjectId { kind, name: name.clone() };
    let is_update = update.is_some();
    let features = state.agent.features();
    let write = is_update.then(|| features.write_gate.enter()).transpose();
    let _write = write.map_err(|trouble| Problem::from_trouble(&trouble))?;
    let Reply { value, is_shared, age } = features.crdts.execute(id, update).await?;
    let is_deferred = is_update && !is_shared;
    let (value, members) = match value {
        Some(Value::Count(count)) => (Some(count), None),
        Some(Value::Members(members)) => (None, Some(members)),
        None if is_deferred => return Ok(StatusCode::ACCEPTED.into_response()),
        None => return Ok(StatusCode::NO_CONTENT.into_response()),
    };
    let reading = Reading { name, value, members, stale: !is_shared, age_ms: age.map(|age| age.as_millis()) };
    Ok((if is_deferred { StatusCode::ACCEPTED } else { StatusCode::OK }, Json(reading)).into_response())
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let detail = error.to_string();
        match error {
            Error::Disabled => Self::not_found(detail),
            Error::Busy => Self::over_quota(detail),
            Error::Disk(_) => Self::unavailable(detail),
            Error::Limit(_) => {
                Self::new(StatusCode::CONFLICT, "limit-reached", "a size limit is reached", detail)
            }
            Error::Timeout => {
                Self::new(StatusCode::GATEWAY_TIMEOUT, "not-stored-in-time", "not stored in time", detail)
            }
        }
    }
}
