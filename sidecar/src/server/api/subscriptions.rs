//! `/v1/subscriptions/`: lists a subscription's undelivered events, and takes requests to skip, resend or resume.

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use decree_wire::shown::truncate;
use decree_wire::subscription::{Action, Request};
use http::StatusCode;
use serde::Deserialize;

use super::state::ApiState;
use crate::agent::Agent;
use crate::features::subscriptions::requests::{Accepted, Error, Requests};
use crate::features::subscriptions::state::{SendFailure, Unconfirmed};
use crate::inspect::list_events;
use crate::protocol::subscriptions::ledger::ActiveSubscription;
use crate::server::problem::Problem;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Parameters {
    /// Numbers with commas between them, or `all`.
    #[serde(default)]
    events: String,
}

pub(super) async fn list(
    State(state): State<ApiState>,
    name: Result<Path<String>, PathRejection>,
) -> Result<Response, Problem> {
    let Path(name) = name.map_err(|error| Problem::bad_request(error.body_text()))?;
    let engine = state.agent.require_engine()?;
    let Found { active, failure, unconfirmed } = find(&state.agent, &name).await?;
    let _slot = state.inspection()?;
    let list = list_events(&*engine.log, &name, &active, failure).await;
    let mut list = list.map_err(|error| Problem::unavailable(error.to_string()))?;
    list.unconfirmed = unconfirmed.count;
    list.unconfirmed_problem = unconfirmed.problem;
    state.budget.reserve_response(Json(list).into_response()).await
}

pub(super) async fn request(
    State(state): State<ApiState>,
    path: Result<Path<(String, String)>, PathRejection>,
    parameters: Result<Query<Parameters>, QueryRejection>,
) -> Result<(StatusCode, Json<Accepted>), Problem> {
    let Path((name, verb)) = path.map_err(|error| Problem::bad_request(error.body_text()))?;
    let Query(Parameters { events }) = parameters.map_err(|error| Problem::bad_request(error.body_text()))?;
    let action = Action::parse(&verb, &events).ok_or_else(|| {
        Problem::bad_request(format!(
            "use skip?events=NUMBER, resend?events=all, resend?events= with up to {} numbers, or resume",
            Request::MAX_EVENTS
        ))
    })?;
    let agent = &state.agent;
    let engine = agent.require_engine()?;
    find(agent, &name).await?;
    let subscriptions = &agent.features().subscriptions;
    let requests = Requests { subscriptions, log: &*engine.log, agent: &agent.pod().name, name: &name };
    match requests.submit(action).await {
        Ok(accepted) => Ok((StatusCode::ACCEPTED, Json(accepted))),
        Err(Error::Refused(why)) => {
            Err(Problem::new(StatusCode::CONFLICT, "refused", "the request was refused", why))
        }
        Err(Error::Log(error)) => Err(Problem::unavailable(error.to_string())),
    }
}

/// A subscription's state at one moment, so that no event is counted twice.
struct Found {
    active: ActiveSubscription,
    failure: Option<SendFailure>,
    unconfirmed: Unconfirmed,
}

async fn find(agent: &Agent, name: &str) -> Result<Found, Problem> {
    let subscriptions = &agent.features().subscriptions;
    subscriptions.wait_for_session(name).await;
    let state = subscriptions.state();
    let Some(active) = state.ledger.get(name) else {
        return Err(Problem::not_found(format!("the log has no subscription {}", truncate(name))));
    };
    if !state.follows(name) {
        let class = &active.source;
        return Err(Problem::unavailable(format!(
            "ask an active agent of class {class} that can read the log"
        )));
    }
    Ok(Found {
        active: active.clone(),
        failure: state.send_failure(name, active),
        unconfirmed: state.unconfirmed(name, active),
    })
}
