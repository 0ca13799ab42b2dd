//! Receives the requests that a retired agent forwards.
//!
//! Any client can send their header, so it grants nothing. The request is authorized and compared with the original of
//! its ID like any other.

use std::time::Duration;

use axum::extract::Request;
use decree_wire::position::Position;
use decree_wire::rollout::Role;
use http::{HeaderValue, StatusCode};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::agent::{Agent, readiness};
use crate::server::problem::Problem;

/// In a request, a [`Relayed`] as JSON. In a response, it tells the sender to try another agent.
pub(super) const HEADER: &str = "decree-forwarded";
/// How long a request waits for this agent to read as much of the log as the sender has.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What the sender says about a forwarded request. The receiver keeps it as a request extension.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Relayed {
    /// See [`class_of`]. The address of a deleted pod may belong to another engine by now.
    pub(super) class: String,
    pub(super) activation: u32,
    /// The position at which the request is in the log already.
    pub(super) committed: Option<Position>,
}

impl Relayed {
    pub(super) fn encode(&self) -> Option<HeaderValue> {
        serde_json::to_vec(self).ok()?.try_into().ok()
    }
}

/// The agent's namespace, engine and class.
pub(super) fn class_of(agent: &Agent) -> Option<String> {
    let class = agent.features().handover.with_view(|view| view.own.class.clone())?;
    Some(format!("{}/{class}", agent.engine()?.name))
}

/// Whether another agent could serve a request that this sidecar has refused with `status`.
pub(super) fn should_retry(status: StatusCode, is_in_service: bool) -> bool {
    let is_unavailable = matches!(status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT);
    status == StatusCode::MISDIRECTED_REQUEST || is_unavailable && !is_in_service
}

/// Checks that a request with this `header` is for this agent's class, and gives the agent time to become active.
pub(super) async fn admit(agent: &Agent, header: HeaderValue, request: &mut Request) -> Result<(), Problem> {
    let relayed = serde_json::from_slice::<Relayed>(header.as_bytes()).ok();
    let mut relayed =
        relayed.filter(|relayed| Some(&relayed.class) == class_of(agent).as_ref()).ok_or_else(|| {
            Problem::new(
                StatusCode::MISDIRECTED_REQUEST,
                "misdirected",
                "the request is for another class",
                format!("only sidecars send the {HEADER} header; remove it"),
            )
        })?;
    let engine = agent.require_engine()?;
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    loop {
        let seen = agent
            .features()
            .handover
            .with_view(|view| (view.revisions.active.number, view.role(), view.next));
        let (activation, role, next) = seen.unwrap_or_default();
        let is_starting =
            role == Role::Active && engine.replica.with_progress(readiness::serving_blocker).is_some();
        let is_current = activation >= relayed.activation && relayed.committed < Some(next) && !is_starting;
        if is_current || Instant::now() >= deadline {
            // No request may wait for an entry that does not exist.
            relayed.committed = relayed.committed.filter(|position| *position < next);
            request.extensions_mut().insert(relayed);
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}
