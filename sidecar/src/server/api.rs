//! The local API for the application (port 7070 and a Unix socket): commands, decisions, barriers, counters,
//! sets, upstreams, subscriptions, snapshots, exports and status.

use axum::middleware::from_extractor_with_state;
use axum::routing::{any, get, post, put};
use axum::{Json, Router};
use http::StatusCode;

use crate::agent::Agent;
use crate::agent::status;
use crate::server::body::BodyBudget;
use crate::server::file_budget::FileBudget;
use crate::server::problem::Problem;

mod backup;
mod barrier;
mod cancel;
mod commands;
mod crdts;
mod decisions;
mod drain;
mod erase;
mod guard;
mod inspect;
mod retained;
mod snapshots;
mod state;
mod subscriptions;
mod upstreams;

use state::ApiState;

pub use drain::{Clients, Error as DrainError, request_drain};

/// Connection limit. Applies separately to the TCP port and the Unix socket.
pub const CONNECTIONS: usize = FileBudget::FULL.local_connections;

/// Returns the routers for localhost TCP and for the Unix socket.
///
/// Only the socket has the drain endpoint that the `preStop` hook calls. Over TCP, a browser or a
/// misconfigured proxy in the pod could reach it. It never needs a token, because it affects only this pod.
pub fn routers(agent: Agent, budget: BodyBudget) -> (Router, Router) {
    let guarded = routes().route_layer(from_extractor_with_state::<guard::Allowed, _>(agent.clone()));
    let state = ApiState::new(agent, budget);
    let socket = guarded.clone().route(drain::PATH, post(drain::drain)).with_state(state.clone());
    (guarded.with_state(state), socket)
}

fn routes() -> Router<ApiState> {
    Router::new()
        .route("/v1/commands", post(commands::propose))
        .route("/v1/commands/{*id}", get(commands::get_command))
        .route("/v1/cancel", post(cancel::cancel))
        .route("/v1/decisions", get(decisions::stream))
        .route("/v1/inspect/commands", get(inspect::commands))
        .route("/v1/inspect/story", get(inspect::story))
        .route("/v1/inspect/responses/{position}", get(inspect::response))
        .route("/v1/inspect/history", get(inspect::history))
        .route("/v1/subscriptions/{name}", get(subscriptions::list))
        .route("/v1/subscriptions/{name}/{action}", post(subscriptions::request))
        .route("/v1/barrier", post(barrier::wait))
        .route("/v1/snapshots", post(snapshots::request))
        .route("/v1/erase", post(erase::request))
        .route("/v1/export", post(backup::export))
        .route("/v1/import", put(backup::import))
        .route("/v1/counters/{name}", get(crdts::get_counter).post(crdts::increment))
        .route("/v1/sets/{name}", get(crdts::get_set))
        .route("/v1/sets/{name}/{*member}", put(crdts::insert).delete(crdts::remove))
        .route("/v1/upstreams/{*target}", any(upstreams::call))
        .route(
            "/v1/status",
            get(|state: axum::extract::State<ApiState>| async move { Json(status::status(&state.agent)) }),
        )
        .method_not_allowed_fallback(|| async {
            Problem::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "method-not-allowed",
                "method not allowed",
                "use one of the methods in the Allow header",
            )
        })
        .fallback(|| async {
            Problem::not_found(
                "available endpoints: /v1/commands, /v1/commands/{id}, /v1/cancel, /v1/decisions, /v1/barrier, \
                 /v1/counters/{name}, /v1/sets/{name}, /v1/upstreams/{name}, /v1/snapshots, /v1/erase, /v1/export, \
                 /v1/import, /v1/inspect/commands, /v1/inspect/story, /v1/inspect/responses/{position}, \
                 /v1/inspect/history, /v1/subscriptions/{name}, /v1/status",
            )
        })
}
