//! Health endpoints (port 7071): `/livez`, `/readyz`, `/metrics`, `/status`, `/drained` and the application's
//! liveness probe. They respond even before the configuration and the log are available.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use http::{StatusCode, header};
use serde::Serialize;

use decree_wire::heartbeat::Trouble;

use crate::agent::status::{self, Status};
use crate::agent::{Agent, log_time};
use crate::backend::raft::member::LocalMember;
use crate::server::problem::Problem;
use crate::telemetry::metrics::{health, register_in_flight, register_keyless, register_subscriptions};

mod drain_wait;
mod startup_probe;

pub use startup_probe::wait_alive;

/// Connection limit of the health port.
pub const CONNECTIONS: usize = 64;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The state of the routes that the kubelet requests for the application's container.
#[derive(Clone)]
struct ContainerState {
    agent: Agent,
    /// Whether the latest liveness probe failed.
    probe_failed: Arc<AtomicBool>,
}

/// Builds the router for the health port.
pub fn router(agent: Agent) -> Router {
    let container = ContainerState { agent: agent.clone(), probe_failed: Arc::default() };
    Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(readyz))
        .route(decree_wire::probe::PATH, get(application).with_state(container.clone()))
        .route("/drained", get(drained).with_state(container))
        .route("/metrics", get(metrics))
        .route("/status", get(get_status))
        .fallback(|| async { Problem::not_found("available endpoints: /livez, /readyz, /metrics, /status") })
        .with_state(agent)
}

/// Serves the kubelet's liveness probe for the application container.
async fn application(State(container): State<ContainerState>) -> Response {
    let alive = container.agent.application_alive();
    container.probe_failed.store(alive.is_err(), Ordering::Relaxed);
    match alive {
        Ok(()) => "ok\n".into_response(),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, why + "\n").into_response(),
    }
}

/// Serves the application's `preStop` hook, which keeps it running for a final snapshot. It starts no drain, because
/// other pods can reach this port.
async fn drained(State(container): State<ContainerState>) -> &'static str {
    let ContainerState { agent, probe_failed } = container;
    let expects_restart = probe_failed.load(Ordering::Relaxed) || agent.application_exited();
    drain_wait::wait(agent.shutdown(), expects_restart).await
}

#[derive(Serialize)]
struct Readiness {
    ready: bool,
    reasons: Vec<Trouble>,
}

async fn readyz(State(agent): State<Agent>) -> Response {
    let mut reasons = agent.unready();
    if !agent.relays_until_resync() {
        reasons.extend(agent.withdrawn());
    }
    let ready = reasons.is_empty();
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(Readiness { ready, reasons })).into_response()
}

async fn metrics(State(agent): State<Agent>) -> impl IntoResponse {
    let engine = agent.document().map(|document| document.engine.to_string()).unwrap_or_default();
    let class = agent.class().map(|class| class.name).unwrap_or_default();
    let group = agent.member().and_then(LocalMember::log).map(|log| log.view());
    let text =
        agent.metrics().encode(&engine, &class, agent.progress().as_ref(), group.as_ref(), |registry| {
            if let Some(engine) = agent.engine() {
                register_in_flight(registry, &engine.replica);
                register_keyless(registry, &engine.replica);
                let is_overloaded = engine.proposer.overload_warning().is_some();
                agent.metrics().queue().register(registry, engine.proposer.queued(), is_overloaded);
                let is_disputed = engine.replica.history().is_disputed();
                health::register_replica(registry, is_disputed, log_time::lead_ms(&engine.replica));
            }
            if let Some(member) = agent.member() {
                health::register_member(registry, member);
            }
            health::register_buffers(registry, agent.buffers());
            health::register_troubles(registry, agent.troubles());
            agent.features().crdts.register_metrics(registry);
            agent.features().events.register_metrics(registry);
            register_subscriptions(registry, &agent.features().subscription_reports());
            agent.features().snapshots.register_metrics(registry);
            agent.features().upstreams.register_metrics(registry);
            agent.features().handover.register_metrics(registry);
            agent.features().traffic.register_metrics(registry);
        });
    ([(header::CONTENT_TYPE, OPENMETRICS)], text)
}

async fn get_status(State(agent): State<Agent>) -> Json<Status> {
    Json(status::status(&agent))
}
